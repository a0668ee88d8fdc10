//! Parses a spec file into the canonical form in which it is compared and stored.

use std::sync::LazyLock;

use muster_model::view::Diagnostic;
use muster_spec::{KindSchemas, Parsed};

use crate::kinds;

static SCHEMAS: LazyLock<KindSchemas> = LazyLock::new(|| {
    kinds::ALL.iter().filter_map(|kind| Some((kind.name(), kind.configurable()?.schema()))).collect()
});

/// The spec of a file, with every value in its canonical spelling. The kinds' settings are not validated yet.
///
/// # Errors
/// The errors that can be found without the kinds' rules, in the order of the file.
pub fn parse(yaml: &str) -> Result<Parsed, Vec<Diagnostic>> {
    let mut parsed = muster_spec::parse_with_kinds(yaml, &SCHEMAS)?;
    for service in parsed.spec.services.values_mut() {
        if let Some(kind) = kinds::kind(service.kind.as_str()).and_then(|kind| kind.configurable()) {
            kind.canonicalize(service);
        }
    }
    crate::model::claims::merge(&mut parsed.spec);
    Ok(parsed)
}
