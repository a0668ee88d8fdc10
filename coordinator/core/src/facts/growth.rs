//! When a service may begin or abandon a [growth](crate::kind::growth), and which spec its clients see meanwhile.

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;

use super::{kind_of, service_facts};
use crate::kind::{Problem, growth};
use crate::state::{Member, State};

/// The member of a service that is rendered for `mode: single`, if its kind can grow.
fn single_member<'a>(state: &'a State, name: &Name) -> Option<&'a Member> {
    let kind = kind_of(state.services.get(name)?)?;
    let (_, member) =
        state.members.of(name).find(|(_, member)| member.is_planned() && member.slot.index == 1)?;
    (kind.variant(&member.rendering.as_ref()?.rendered) == growth::SINGLE).then_some(member)
}

/// The slots of a service now, and with this spec.
fn slots(state: &State, name: &Name, to: &ServiceSpec) -> Option<(u32, u32)> {
    let row = state.services.get(name).filter(|row| row.spec.kind == to.kind)?;
    let kind = kind_of(row).filter(|kind| kind.can_grow())?;
    Some((kind.layout(name, &row.spec).slots, kind.layout(name, to).slots))
}

/// Why a service cannot begin to grow to this spec now. `None` also if the spec is no growth.
#[must_use]
pub fn refusal(state: &State, name: &Name, to: &ServiceSpec) -> Option<Problem> {
    slots(state, name, to).filter(|(now, then)| *now == 1 && *then > 1)?;
    let (_, member) = state.members.of(name).find(|(_, member)| member.is_planned())?;
    if !state.pins_images() {
        let message = "growing from `mode: single` needs Muster 0.2.0 or later on every coordinator and on at least one host";
        return Some(Problem::new(
            "mode",
            message,
            "`muster upgrade` lists those that still need an upgrade",
        ));
    }
    let serves = state.services.get(name)?.formed
        && state.hosts.get(&member.host).is_some_and(|host| host.works())
        && member.seen().is_some_and(|seen| seen.ready);
    (!serves).then(|| {
        let message = format!("service `{name}` cannot grow while its only member is not ready");
        Problem::new(
            "mode",
            message,
            format!("keep `mode: single` until `muster status {name}` shows it as healthy"),
        )
    })
}

/// The spec against which a change to `to` is checked: `present`, but with the mode of `to` where that abandons a growth in
/// time, while the founder is the only member.
#[must_use]
pub fn baseline_spec(state: &State, name: &Name, mut present: ServiceSpec, to: &ServiceSpec) -> ServiceSpec {
    let goes_back = slots(state, name, to).is_some_and(|(now, then)| now > 1 && then == 1);
    let is_growing =
        || service_facts(state, name, state.at).is_some_and(|facts| growth::founder(&facts).is_some());
    if let Some(mode) = to.settings.get("mode").filter(|_| goes_back && is_growing()) {
        present.settings.insert("mode".to_owned(), mode.clone());
    }
    present
}

/// Why a rollback to this spec cannot change the mode, in either direction.
#[must_use]
pub fn rollback_refusal(state: &State, name: &Name, to: &ServiceSpec) -> Option<Problem> {
    let row = state.services.get(name)?;
    let kind = kind_of(row).filter(|kind| kind.can_grow())?;
    let present = baseline_spec(state, name, (*row.spec).clone(), to);
    let refused =
        kind.may_become(name, &present, to).err().filter(|problem| row.formed && problem.path == "mode");
    refused.or_else(|| refusal(state, name, to))
}

/// The spec that says where a service's names lead. They lead to the founder itself until it leaves `mode: single`.
#[must_use]
pub fn addressed_spec<'a>(state: &'a State, name: &Name) -> Option<&'a ServiceSpec> {
    let row = state.services.get(name)?;
    let is_growing = slots(state, name, &row.spec).is_some_and(|(now, _)| now > 1);
    let earlier = || row.spec_at(single_member(state, name)?.rendering.as_ref()?.revision);
    Some(is_growing.then(earlier).flatten().unwrap_or(&row.spec))
}

/// Lets a dry run place all members of the growing services, so that a plan shows and checks the final layout.
pub fn skip_in_dry_run(copy: &mut State) {
    let is_growing = |name: &&Name| {
        service_facts(copy, name, copy.at).is_some_and(|facts| growth::founder(&facts).is_some())
    };
    let growing: Vec<Name> = copy.services.keys().filter(is_growing).cloned().collect();
    for name in growing {
        if let Some(row) = copy.services.get_mut(&name) {
            row.records.insert(growth::RECORD.to_owned(), growth::DRY_RUN.to_owned());
        }
    }
}
