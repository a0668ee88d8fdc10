//! Offers corrections in plans, and records in the spec those that the owner accepts (ADR 41).

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_model::ids::Name;
use muster_model::plan::Rendered;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::{PlanView, Topic};

use super::engine_review::cost;
use crate::kinds;
use crate::state::format::{FORMAT_4, FORMAT_5};
use crate::state::{Member, State};

const OFFER: Topic =
    ("corrections", "Corrections for existing members; take them with `muster apply FILE --upgrade-members`");

/// The `standby.every` that is stored for an automatic failover. A stored spec without one has the minute of Muster 0.3.
const AUTOMATIC_EVERY: &str = "1s";

fn lacks_interval(service: &ServiceSpec) -> bool {
    service.settings.get("standby").is_some_and(|it| it["failover"] == "automatic" && it["every"].is_null())
}

/// Gives an interval to each automatic standby without one. One that had none in `present` gets it only with `accept`.
pub(super) fn complete_standbys(spec: &mut PlatformSpec, present: Option<&PlatformSpec>, accept: bool) {
    let stored = present.into_iter().flat_map(|present| &present.services).filter(|_| !accept);
    let mut kept: BTreeSet<Name> =
        stored.filter(|(_, it)| lacks_interval(it)).map(|(name, _)| name.clone()).collect();
    // Volumes that one service mounts fail over together, so their owners need the same interval.
    let sharing = spec.services.iter().filter(|_| !kept.is_empty()).filter_map(|(name, service)| {
        let owners = kinds::kind(service.kind.as_str())?.volume_owners(service);
        Some(BTreeSet::from_iter(owners.into_iter().chain([name.clone()])))
    });
    let mut sharing: Vec<_> = sharing.collect();
    while let Some(at) = sharing.iter().position(|names| !names.is_disjoint(&kept)) {
        kept.extend(sharing.swap_remove(at));
    }
    for (_, service) in
        spec.services.iter_mut().filter(|(name, it)| lacks_interval(it) && !kept.contains(*name))
    {
        if let Some(standby) = service.settings.get_mut("standby") {
            standby["every"] = AUTOMATIC_EVERY.into();
        }
    }
}

fn lacks_ipv6(service: &ServiceSpec) -> bool {
    kinds::gateway::routes::is_gateway(service) && !service.settings.contains_key("ipv6")
}

/// Enables IPv6 for each gateway that does not set it. One that was stored without the setting gets it only with `accept`.
pub(super) fn complete_gateways(spec: &mut PlatformSpec, present: Option<&PlatformSpec>, accept: bool) {
    for (name, service) in spec.services.iter_mut().filter(|(_, it)| lacks_ipv6(it)) {
        if accept || !present.and_then(|present| present.services.get(name)).is_some_and(lacks_ipv6) {
            service.settings.insert("ipv6".to_owned(), true.into());
        }
    }
}

/// Gives each service the corrections that it has accepted in `present`. With `accept`, adds those of its kind and its
/// children's kinds.
pub(super) fn complete(spec: &mut PlatformSpec, present: Option<&PlatformSpec>, accept: bool) {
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

/// Lists the corrections that members still lack in `after`, the state with `spec` applied, and the restarts that they cost.
/// `trial` computes that state for another spec.
pub(super) fn offer(
    (state, after): (&State, &State),
    spec: &PlatformSpec,
    trial: impl FnOnce(&Arc<PlatformSpec>) -> State,
    view: &mut PlanView,
) {
    for (name, _) in spec.services.iter().filter(|(_, it)| state.format >= FORMAT_5 && lacks_interval(it)) {
        let summary = "its standby is updated every second instead of every minute, without a restart";
        view.note(OFFER, format!("{name}: * {summary}; or write `standby.every: {AUTOMATIC_EVERY}`"));
    }
    for (name, _) in spec.services.iter().filter(|(_, it)| state.format >= FORMAT_5 && lacks_ipv6(it)) {
        let summary = "its ports are opened on its hosts' IPv6 addresses, without a restart";
        view.note(OFFER, format!("{name}: * {summary}; or write `ipv6: true` or `ipv6: false`"));
    }
    let mut lacking = Vec::new();
    for (name, service) in &after.services {
        for correction in kinds::corrections(&service.spec) {
            let members = after.members.of(name).filter_map(|(id, member)| Some((id, planned(member)?)));
            let without = members.filter(|(_, rendered)| !(correction.is_in)(rendered));
            lacking.extend(without.map(|(id, _)| (after.root(name), id, correction)));
        }
    }
    if lacking.is_empty() || state.format < FORMAT_4 {
        return;
    }
    let mut accepted = spec.clone();
    complete(&mut accepted, state.spec().map(Arc::as_ref), true);
    let taken = trial(&Arc::new(accepted));
    lacking
        .retain(|(_, id, correction)| taken.members.get(id).and_then(planned).is_some_and(correction.is_in));
    let offered: BTreeSet<(&Name, &str)> = lacking.iter().map(|(name, _, it)| (*name, it.summary)).collect();
    let mut previous = None;
    for (name, summary) in offered {
        if previous.replace(name) != Some(name) {
            view.note(OFFER, format!("{name}: `--upgrade-members` {}", cost(after, &taken, name)));
        }
        view.note(OFFER, format!("{name}: * {summary}"));
    }
}

/// The rendering that a member has once its service is updated.
fn planned(member: &Member) -> Option<&Rendered> {
    Some(&member.pending.as_ref().or(member.rendering.as_ref())?.rendered)
}
