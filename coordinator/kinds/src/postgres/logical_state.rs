//! The state of the declared logical slots: on the primary, and their copies on the replicas.

use muster_model::reason::Reason;
use muster_state::model::observed::Observed;

use super::observe::LEADER;
use super::replication::Report;
use super::settings::Settings;
use super::{decide, reason};
use crate::kind::{MemberFacts, ServiceFacts, parts};

/// Starts the name of the fact with a slot's state.
const STATE: &str = "slot:";
/// Starts the name of the fact with the server's error for a slot.
const ERROR: &str = "slot-error:";
/// The facts that list slots, separated by blanks.
const IDLE: &str = "slots-idle";
const UNDECLARED: &str = "slots-undeclared";
/// The state of a slot that a consumer can use, now or after a promotion.
const READY: &str = "ready";

/// Records what the member's monitor reports.
pub fn record(seen: &mut Observed, report: &Report) {
    let named = |prefix: &str, (name, text): (&String, &String)| (format!("{prefix}{name}"), text.clone());
    seen.facts.extend(report.slots.iter().map(|slot| named(STATE, slot)));
    seen.facts.extend(report.errors.iter().map(|error| named(ERROR, error)));
    for (fact, names) in [(IDLE, &report.idle), (UNDECLARED, &report.undeclared)] {
        seen.facts.extend((!names.is_empty()).then(|| (fact.to_owned(), names.join(" "))));
    }
}

fn fact<'a>(member: &'a MemberFacts, name: &str) -> Option<&'a str> {
    member.seen.as_ref()?.facts.get(name).map(String::as_str)
}

fn state<'a>(member: &'a MemberFacts, slot: &str) -> Option<&'a str> {
    fact(member, &format!("{STATE}{slot}"))
}

/// Whether a member has every slot that the primary has, so that a switchover to it loses none.
pub fn may_promote(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    member: &MemberFacts,
) -> Result<(), Reason> {
    let Some(leader) = decide::leader(service) else { return Ok(()) };
    // A primary that reports nothing about a slot may still have it, unless it has not been given the spec yet.
    let on_primary = |slot: &str| state(leader, slot).map_or(leader.current, |state| state == READY);
    let mut slots = settings.logical.slots.iter().map(|slot| slot.name.as_str());
    match slots.find(|slot| on_primary(slot) && state(member, slot) != Some(READY)) {
        Some(slot) => Err(reason::slot_not_copied(slot, service.name, member.slot)),
        None => Ok(()),
    }
}

/// One warning for each declared slot that is unusable, and for each replica that lacks one.
pub fn warnings(service: &ServiceFacts<'_>, settings: &Settings) -> Vec<Reason> {
    let Some(leader) = decide::leader(service) else { return Vec::new() };
    let mut warnings = Vec::new();
    for slot in &settings.logical.slots {
        let name = slot.name.as_str();
        match state(leader, name) {
            Some(READY) => {
                let replicas =
                    service.members.iter().filter(|m| parts::is_ready(m) && !parts::has_role(m, LEADER));
                let lacking = replicas.filter(|member| state(member, name) != Some(READY));
                warnings
                    .extend(lacking.map(|member| reason::slot_not_copied(name, service.name, member.slot)));
            }
            Some("invalidated") => warnings.push(reason::slot_invalidated(name)),
            Some("missing") => warnings.push(reason::slot_missing(name)),
            Some("failed") => {
                warnings.push(reason::slot_failed(
                    name,
                    fact(leader, &format!("{ERROR}{name}")).unwrap_or_default(),
                ));
            }
            _ => warnings.push(reason::slot_pending(name)),
        }
    }
    warnings
}

/// Lines for the status page: each slot's consumer, and the slots that are not declared.
pub fn detail(service: &ServiceFacts<'_>, settings: &Settings) -> Vec<String> {
    let Some(leader) = decide::leader(service) else { return Vec::new() };
    let listed = |name: &str| fact(leader, name).unwrap_or_default().split_whitespace();
    let ready = settings.logical.slots.iter().filter(|slot| state(leader, &slot.name) == Some(READY));
    let declared = ready.map(|slot| match listed(IDLE).any(|idle| idle == slot.name) {
        true => format!("replication slot {}: no consumer is connected, and WAL is kept for it", slot.name),
        false => format!("replication slot {}: a consumer is connected", slot.name),
    });
    let undeclared = listed(UNDECLARED).filter(|_| service.slots > 1).map(|slot| {
        format!("replication slot {slot}: not declared in `slots`, so it is lost at a failover or switchover")
    });
    declared.chain(undeclared).collect()
}
