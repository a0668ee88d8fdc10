//! Replaces the only member of an etcd that serves a single-member database. Losing its keys loses no data, because no
//! other member could become the primary, but the database does not start without an etcd. It also creates the first
//! member after an operator has confirmed the loss of all (`postgres/lock_store.rs`).
//!
//! The new member starts empty. Patroni only uses the etcd addresses that it started with, so the database is restarted.

use muster_model::ids::MemberId;
use muster_model::reason::Reason;
use muster_state::model::procedure::Procedure;

use super::observe::is_synced;
use super::{join, reason};
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};

pub const NAME: &str = "etcd-made-anew";

/// The replacement of the only member, which has no cluster to join.
pub fn successor<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a MemberFacts> {
    let [only] = service.members.as_slice() else { return None };
    join::is_unlisted(service, only).then_some(only)
}

/// Whether only one etcd member is placed, however many slots there are, and at most one database member has had data.
pub fn is_alone(service: &ServiceFacts<'_>) -> bool {
    service.members.len() == 1 && !has_replicas(service)
}

fn has_replicas(service: &ServiceFacts<'_>) -> bool {
    service.owner_members.iter().filter(|owner| owner.had_data).count() > 1
}

/// The database members that have not confirmed their stop.
fn running(service: &ServiceFacts<'_>) -> Vec<MemberId> {
    let running = service.owner_members.iter().filter(|owner| owner.host_up && !owner.stopped);
    running.map(|owner| owner.member).collect()
}

/// Whether the new member waits for the database to stop. Safety: a replica that restarted now would become a second primary.
pub fn awaits_stop(service: &ServiceFacts<'_>) -> bool {
    successor(service).is_some() && has_replicas(service) && !running(service).is_empty()
}

/// Allows the replacement if the member is not serving, and the database's hosts are up so that it can be restarted.
pub fn may_replace(service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
    if service.members.iter().any(|m| m.member == member && is_synced(m)) {
        let why = if service.slots == 1 { reason::single_member } else { reason::others_not_placed };
        return Err(why(service.name));
    }
    owner_hosts_up(service)
}

fn owner_hosts_up(service: &ServiceFacts<'_>) -> Result<(), Reason> {
    let away = service.owner_members.iter().find(|owner| !owner.host_up && !has_replicas(service));
    away.map_or(Ok(()), |owner| Err(reason::database_host_down(&owner.host_name)))
}

/// Due once the replacement is placed, until the database has been stopped for its restart.
pub fn due(service: &ServiceFacts<'_>) -> Option<Procedure> {
    let new = successor(service).filter(|new| service.formed && new.host_up)?;
    owner_hosts_up(service).ok()?;
    Some(Procedure {
        name: NAME.to_owned(),
        why: format!(
            "{}/{} on {} is a new, empty member; restarting the database to use it",
            service.name, new.slot, new.host_name
        ),
        can_wait: false,
        arguments: Default::default(),
    })
}

/// Restarts the database once the new member serves. The member is recorded between the stop and the start: if the procedure
/// is interrupted after that, the database starts automatically.
pub fn proceed(service: &ServiceFacts<'_>) -> ProcedureStep {
    if let Err(why) = owner_hosts_up(service) {
        return ProcedureStep::Failed(why);
    }
    let Some(new) = successor(service) else {
        // Several members start in their kind's order, once the operation has ended.
        let stopped = service.owner_members.iter().filter(|owner| !owner.started && !has_replicas(service));
        return match Vec::from_iter(stopped.map(|owner| owner.member)) {
            stopped if stopped.is_empty() => ProcedureStep::Done(reason::database_restarted()),
            stopped => ProcedureStep::Start(stopped),
        };
    };
    if !new.host_up {
        return ProcedureStep::Failed(parts::why_not_ready(service, new));
    }
    if !is_synced(new) && !awaits_stop(service) {
        return ProcedureStep::Wait(parts::why_not_ready(service, new));
    }
    match running(service) {
        running if running.is_empty() => join::record_listed(new),
        running => ProcedureStep::Stop(running),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Etcd;
    use super::*;
    use crate::golden::{self, name};
    use crate::kind::Lifecycle;

    /// The spec was changed to `mode: ha` after the host was lost.
    #[test]
    fn a_lost_only_member_is_replaced_before_the_cluster_grows() {
        let (service, spec) = (name("locks"), golden::spec(r#"{"kind":"etcd"}"#));
        let away = |slot, had_data| MemberFacts { had_data, ..golden::member(slot, "", false) };
        let mut only = away(1, true);
        (only.host_up, only.seen) = (false, None);
        let asked = |copies: [bool; 2]| {
            let owners = vec![away(1, copies[0]), away(2, copies[1])];
            let known = golden::facts(&service, &spec, vec![only.clone()]);
            let it = ServiceFacts { slots: 3, formed: true, owner_members: owners, ..known };
            (Etcd.may_replace(&it, only.member).is_ok(), Etcd.may_place(&it).is_ok())
        };
        assert_eq!(asked([true, false]), (true, false));
        assert_eq!(asked([true, true]), (false, false), "the keys say which of two has every row");
    }

    #[test]
    fn a_join_ends_when_all_members_with_data_are_lost() {
        let (service, spec) = (name("locks"), golden::spec(r#"{"kind":"etcd"}"#));
        let procedure = Procedure {
            name: "etcd-join".to_owned(),
            why: String::new(),
            can_wait: false,
            arguments: [("member".to_owned(), "2".to_owned())].into(),
        };
        let ends = |host_up| {
            let old = MemberFacts { host_up, seen: None, had_data: true, ..golden::member(1, "", false) };
            let new = MemberFacts { joins_existing: true, had_data: false, ..golden::member(2, "", false) };
            let facts =
                ServiceFacts { slots: 3, formed: true, ..golden::facts(&service, &spec, vec![old, new]) };
            matches!(join::proceed(&facts, &procedure, &[]), ProcedureStep::Failed(_))
        };
        assert_eq!([true, false].map(ends), [false, true]);
    }

    /// A new member's configuration lists all placed members, and must match the member list at its first start.
    #[test]
    fn a_member_that_never_started_blocks_placement_even_if_its_host_is_down() {
        let (service, spec) = (name("locks"), golden::spec(r#"{"kind":"etcd"}"#));
        let records = std::collections::BTreeMap::from([("slot-2".to_owned(), "2".to_owned())]);
        let asked = |had_data| {
            let mut new = MemberFacts { joins_existing: true, had_data, ..golden::member(2, "", false) };
            (new.host_up, new.seen) = (false, None);
            let known = golden::facts(&service, &spec, vec![golden::member(1, "leader", true), new.clone()]);
            let it = ServiceFacts { slots: 3, formed: true, records: &records, ..known };
            (Etcd.may_place(&it).is_ok(), Etcd.may_replace(&it, new.member).is_ok())
        };
        assert_eq!(asked(false), (false, true));
        assert_eq!(asked(true), (true, false), "it has a vote, and its host may return");
    }

    #[test]
    fn refusing_to_replace_the_only_member_mentions_unplaced_slots() {
        let (service, spec) = (name("locks"), golden::spec(r#"{"kind":"etcd"}"#));
        let why = |slots| {
            let known = golden::facts(&service, &spec, vec![golden::member(1, "leader", true)]);
            Etcd.may_replace(&ServiceFacts { slots, ..known }, MemberId(1)).expect_err("it serves")
        };
        assert_eq!(why(1).code(), "etcd-single-member");
        assert_eq!(why(3).code(), "etcd-others-not-placed");
    }
}
