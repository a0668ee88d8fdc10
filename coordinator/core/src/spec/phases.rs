//! Selects the new services that `apply --phase` leaves for later.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::Name;
use muster_model::spec::{GATEWAY_KIND, PlatformSpec, ServiceSpec};
use muster_model::view::{PlanSection, PlanView};
use muster_spec::Phase;

use crate::kinds::kind;
use crate::model::{identity, program, roles};
use crate::spec::wiring::is_engine;

const MONITORING_NETWORK: &str = "monnet";

/// The services of `whole` that do not exist in `present`, belong to a later phase, and are not needed by any other.
pub(crate) fn deferred(
    whole: &PlatformSpec,
    present: Option<&PlatformSpec>,
    phase: Phase,
) -> BTreeMap<Name, Phase> {
    let exists = |name: &Name| present.is_some_and(|present| present.services.contains_key(name));
    let written = whole.services.iter().filter(|(name, _)| !whole.companions.contains_key(*name));
    let mut later: BTreeMap<Name, Phase> = written
        .map(|(name, spec)| (name.clone(), phase_of(name, spec)))
        .filter(|(name, own)| *own > phase && !exists(name))
        .collect();
    loop {
        let kept = whole.services.iter().filter(|(name, _)| !later.contains_key(written_as(whole, name)));
        let needed: BTreeSet<Name> = kept.flat_map(|(_, spec)| needs(whole, spec)).collect();
        let before = later.len();
        for name in &needed {
            later.remove(written_as(whole, name));
        }
        if later.len() == before {
            return later;
        }
    }
}

/// Adds the section by which a client also knows that its `--phase` was understood.
pub(crate) fn note(view: &mut PlanView, deferred: &BTreeMap<Name, Phase>) {
    for (phase, _) in Phase::ALL {
        let names: Vec<&str> =
            deferred.iter().filter(|(_, own)| **own == phase).map(|(name, _)| name.as_str()).collect();
        if !names.is_empty() {
            view.note(PlanSection::LATER_PHASES, format!("{phase}: {}", names.join(", ")));
        }
    }
    if deferred.is_empty() {
        view.note(PlanSection::LATER_PHASES, "nothing");
    }
}

/// The service in the file that brings this one.
fn written_as<'a>(whole: &'a PlatformSpec, name: &'a Name) -> &'a Name {
    let owners = std::iter::successors(Some(name), |name| whole.companions.get(*name));
    owners.take(whole.companions.len() + 1).last().unwrap_or(name)
}

fn phase_of(name: &Name, spec: &ServiceSpec) -> Phase {
    let monitors = || {
        let networks =
            kind(spec.kind.as_str()).map(|kind| kind.layout(name, spec).networks).unwrap_or_default();
        program::is_catalog(spec) && networks.iter().any(|network| network.as_str() == MONITORING_NETWORK)
    };
    match roles::of(spec) {
        Some(roles::OIDC | roles::LOGIN) => Phase::Identity,
        _ if spec.kind.as_str() == GATEWAY_KIND => Phase::Gateway,
        _ if is_engine(spec) => Phase::Data,
        _ if monitors() => Phase::Observability,
        _ => Phase::Apps,
    }
}

/// The services without which this one would be invalid. A catalog program adapts to a role that is missing.
fn needs(whole: &PlatformSpec, spec: &ServiceSpec) -> Vec<Name> {
    let Some(kind) = kind(spec.kind.as_str()) else { return Vec::new() };
    let has_role = |name: &Name| whole.services.get(name).and_then(roles::of).is_some();
    let mut names = kind.reads(spec);
    names.retain(|name| !(program::is_catalog(spec) && has_role(name)));
    names.extend(
        kind.prerequisites(spec)
            .into_iter()
            .flat_map(|all| all.depends_on.iter().map(|one| one.service.clone())),
    );
    names.extend(spec.routes.iter().filter_map(|route| Some(route.forward_auth.as_ref()?.service.clone())));
    if spec.settings.contains_key(identity::KEY) || spec.routes.iter().any(|route| route.login.is_some()) {
        names.extend(roles::holder(whole, roles::OIDC).map(|holder| holder.name.clone()));
    }
    names
}

#[cfg(test)]
mod tests {
    use muster_spec::catalog::Supplied;

    use super::*;
    use crate::spec::spec_file::{Options, parse, parse_with};

    const FILE: &str = "\
muster: 1
platform: demo
services:
  edge: { kind: gateway }
  auth: { kind: keycloak, host: auth.example.com }
  web: { kind: app, image: 'a:1', networks: [proxy, dbnet], uses: [orders] }
  orders: { kind: postgres }
  cache: { kind: redis }
  metrics: { kind: prometheus }
  nodes: { kind: node-exporter }
";

    fn applied(phase: Phase, present: Option<&PlatformSpec>) -> String {
        let supplied = Supplied { phase: Some(phase), ..Supplied::default() };
        let options = Options { present, supplied: Some(&supplied), ..Options::default() };
        let spec = parse_with(FILE, &options).unwrap().spec;
        spec.services.keys().map(Name::as_str).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_phase_includes_earlier_ones_and_what_its_services_use() {
        let all = "auth auth-db cache edge metrics nodes orders web";
        assert_eq!(
            Phase::ALL.map(|(phase, _)| applied(phase, None)),
            [
                "edge",
                "auth auth-db edge",
                "auth auth-db edge orders web",
                "auth auth-db cache edge orders web",
                all
            ]
        );
        assert_eq!(
            applied(Phase::Gateway, Some(&parse(FILE).unwrap().spec)),
            all,
            "nothing that exists is left out"
        );
    }
}
