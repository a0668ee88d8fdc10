//! The corrections that each service of a spec has accepted (ADR 41).

use muster_model::spec::PlatformSpec;

use crate::kinds;

/// Gives each service the corrections that it has accepted in `present`. With `accept`, adds those of its kind and its
/// children's kinds.
pub fn complete(spec: &mut PlatformSpec, present: Option<&PlatformSpec>, accept: bool) {
    for (name, service) in &mut spec.services {
        let stored = present.and_then(|present| present.services.get(name));
        service.corrections = stored.map(|stored| stored.corrections.clone()).unwrap_or_default();
        if let Some(stored) = stored.filter(|_| accept) {
            let children = kinds::children(name, stored);
            let all = children.iter().map(|child| &child.spec).chain([stored]).flat_map(kinds::corrections);
            service.corrections.extend(all.map(|correction| correction.code.to_owned()));
        }
    }
}
