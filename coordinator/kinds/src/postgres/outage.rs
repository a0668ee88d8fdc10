//! The Patroni command that ends an outage in which Patroni promotes no replica.

use muster_model::ids::Name;
use muster_model::reason::{MemberFlag, Reason};

use super::observe::{SYNC_STANDBY, is_sole_standby};
use super::{decide, reason};
use crate::kind::{MemberFacts, ServiceFacts, parts};

muster_model::reasons! {
    "postgres-recover-by-resume" fn resume(service: &Name, slot: u32) =>
        "run `muster exec {service}/{slot} -- patronictl -c /muster/patroni.yml resume`, which loses no more than an \
         automatic failover";
    "postgres-not-promoted" fn not_promoted(primary: &Reason, service: &Name, slot: u32) =>
        "{primary}, and Patroni has not promoted {service}/{slot} (see `muster logs {service}/{slot}`)";
    "postgres-recover-by-failover" fn fail_over(service: &Name, slot: u32, candidate: &str, loss: &str) =>
        "bring the primary back, or run `muster exec {service}/{slot} -- patronictl -c /muster/patroni.yml failover \
         --candidate {candidate} --force`, which loses {loss}";
}

/// See [`crate::kind::Failover::manual_failover`].
pub fn manual_failover(service: &ServiceFacts<'_>, last_primary: &MemberFacts) -> Option<(Reason, Reason)> {
    if let Some(paused) = service.members.iter().find(|it| parts::has_flag(it, MemberFlag::FailoverPaused)) {
        return Some((reason::failover_paused(), resume(service.name, paused.slot)));
    }
    let etcd = service.children.get(&parts::known_name("etcd"))?;
    let has_quorum =
        etcd.members.iter().filter(|it| parts::is_ready(it)).count() >= parts::majority(etcd.slots as usize);
    // A ready replica streams from a primary, even if that primary's agent is silent.
    if !has_quorum || decide::leader(service).is_some() || service.members.iter().any(parts::is_ready) {
        return None;
    }
    let replicas = service.members.iter().filter(|it| {
        it.member != last_primary.member
            && it.seen.as_ref().is_some_and(|seen| seen.running && seen.role.is_some())
    });
    let best = replicas.min_by_key(|it| !parts::has_role(it, SYNC_STANDBY))?;
    let loss = match is_sole_standby(best) {
        true => "no acknowledged commit",
        false => "the commits that this replica has not received",
    };
    let candidate = parts::member_name(service.name, best.slot, best.member);
    let cause = not_promoted(&parts::why_not_ready(service, last_primary), service.name, best.slot);
    Some((cause, fail_over(service.name, best.slot, &candidate, loss)))
}
