//! Derives the health, safety checks and update order of a `postgres` service from its roles and replication state.

use std::collections::BTreeSet;

use muster_model::ids::{HostId, MemberId};
use muster_model::reason::{MemberFlag, Reason};
use muster_model::time::Millis;
use muster_model::view::{Health, HealthWord};

use super::observe::{
    ASKS_FOR_RESTART, FULL, LEADER, REPLAY_PAUSED, REPLICA, SYNC_STANDBY, is_cloning, is_sole_standby,
};
use super::settings::Settings;
use super::{confirm, logical_state, lower, pool, reason};
use crate::kind::parts::slots;
use crate::kind::reason::slots_unfilled;
use crate::kind::{DiskError, MemberFacts, ServiceFacts, Survivability, UpdateStep, parts};

/// The primary, according to the latest reports.
pub fn leader<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a MemberFacts> {
    let leads = |member: &&MemberFacts| parts::has_role(member, LEADER);
    let mut leaders = service.members.iter().filter(leads);
    // Just after a failover, the old primary may still report that role. Prefer the one that accepts writes.
    leaders.clone().find(|member| parts::is_ready(member)).or_else(|| leaders.next())
}

/// The primary, if replicas can clone it: it accepts writes, or is only waiting for a synchronous standby.
pub fn clone_source<'a>(service: &'a ServiceFacts<'_>, settings: &Settings) -> Option<&'a MemberFacts> {
    let waits =
        |m: &MemberFacts| m.seen.as_ref().is_some_and(|seen| seen.running && seen.writes == Some(false));
    leader(service).filter(|leader| parts::is_ready(leader) || (settings.strict && waits(leader)))
}

fn child<'a>(service: &'a ServiceFacts<'_>, role: &str) -> Option<&'a ServiceFacts<'a>> {
    service.children.get(&parts::known_name(role))
}

fn ready_of(service: &ServiceFacts<'_>) -> usize {
    service.members.iter().filter(|member| parts::is_ready(member)).count()
}

/// Enforces the bootstrap order: etcd, then the member in the lowest slot, then the others.
pub fn may_start(service: &ServiceFacts<'_>, slot: u32) -> Result<(), Reason> {
    if service.formed {
        return Ok(());
    }
    if let Some(etcd) = child(service, "etcd") {
        let (ready, need) = (ready_of(etcd), parts::majority(etcd.slots as usize));
        if ready < need {
            return Err(reason::awaiting_etcd(etcd.name, ready, etcd.slots));
        }
    }
    let first = service.members.iter().map(|member| member.slot).min();
    match first {
        Some(first) if first != slot => Err(reason::awaiting_bootstrap(service.name, first)),
        _ => Ok(()),
    }
}

pub fn is_formed(service: &ServiceFacts<'_>, settings: &Settings) -> bool {
    clone_source(service, settings)
        .is_some_and(|leader| leader.seen.as_ref().is_some_and(|seen| seen.system_id.is_some()))
}

/// Checks that Patroni is not paused. While paused, it would not start a stopped server again.
fn not_paused(service: &ServiceFacts<'_>) -> Result<(), Reason> {
    match service.members.iter().find(|member| parts::has_flag(member, MemberFlag::FailoverPaused)) {
        Some(member) => Err(reason::resume_required(service.name, member.slot)),
        None => Ok(()),
    }
}

/// Whether the cluster is bootstrapped, Patroni is not paused, and every member is ready at the newest revision.
pub fn is_stable(service: &ServiceFacts<'_>) -> bool {
    service.formed
        && not_paused(service).is_ok()
        && service.members.iter().all(|m| m.current && parts::is_ready(m))
}

/// Time for every Patroni to read a change (`loop_wait` is at most 10 s). Without it, a primary that reports a pending
/// restart before its replicas would be restarted first, causing two switchovers.
const PROPAGATION_DELAY: Millis = Millis::seconds(15);

/// The slots with a pending restart, replicas first. Empty unless the cluster is stable, or if a lowered parameter
/// requires the primary to restart first.
pub fn asks_for_restart(service: &ServiceFacts<'_>) -> Vec<u32> {
    if !is_stable(service) || lower::leader_first(service).is_some() {
        return Vec::new();
    }
    let needs_restart =
        |m: &&MemberFacts| m.seen.as_ref().is_some_and(|seen| seen.facts.contains_key(ASKS_FOR_RESTART));
    let leads = |m: &MemberFacts| leader(service).is_some_and(|leader| leader.member == m.member);
    let mut found: Vec<(bool, u32)> =
        service.members.iter().filter(needs_restart).map(|m| (leads(m), m.slot)).collect();
    found.sort_unstable();
    let early = |m: &MemberFacts| service.now.since(m.seen_since) < PROPAGATION_DELAY;
    if service.slots > 1
        && found.first().is_some_and(|(leads, _)| *leads)
        && leader(service).is_some_and(early)
    {
        return Vec::new();
    }
    found.into_iter().map(|(_, slot)| slot).collect()
}

/// Status lines for the replication mode, lagging members, pending restarts and logical slots.
pub fn detail(service: &ServiceFacts<'_>, settings: &Settings) -> Vec<String> {
    let of = |fits: &dyn Fn(&MemberFacts) -> bool| slots(service.members.iter().filter(|m| fits(m)));
    let mut lines = Vec::new();
    let standbys =
        service.members.iter().filter(|m| confirm::is_sync_standby(service, m) && parts::is_ready(m));
    let standby = Vec::from_iter(standbys.map(|m| m.slot.to_string())).join(" or ");
    lines.push(match (settings.synchronous, standby.as_str()) {
        (false, _) => "asynchronous replication: a failover can lose the latest writes".to_owned(),
        (true, "") if settings.strict => "no synchronous standby: writes are blocked".to_owned(),
        (true, "") => "no synchronous standby: only the primary has the latest writes".to_owned(),
        (true, slots) => format!("synchronous replication: every acknowledged write is also on slot {slots}"),
    });
    let behind = of(&|m| m.seen.as_ref().is_some_and(|seen| seen.running && !seen.caught_up));
    if !behind.is_empty() {
        lines.push(format!("not caught up: slot {behind}"));
    }
    let waits = of(&|m| m.seen.as_ref().is_some_and(|seen| seen.facts.contains_key(ASKS_FOR_RESTART)));
    if !waits.is_empty() {
        lines.push(format!("pending restart for a parameter change: slot {waits}"));
    }
    lines.extend(logical_state::detail(service, settings));
    lines
}

pub fn health(service: &ServiceFacts<'_>, settings: &Settings) -> Health {
    let slots = service.slots as usize;
    let mut reasons: Vec<Reason> = service
        .members
        .iter()
        .filter(|member| !parts::is_ready(member))
        .map(|member| parts::why_not_ready(service, member))
        .collect();
    if service.members.len() < slots {
        reasons.push(slots_unfilled(service.members.len(), service.slots));
    }
    if !service.formed {
        reasons.insert(0, reason::initializing());
        return parts::health(HealthWord::Down, reasons);
    }
    let seen = service.members.iter().filter(|member| member.seen.is_some()).count();
    let word = match leader(service) {
        // Members need no quorum, so one report out of two is enough.
        _ if seen * 2 < slots => HealthWord::Unknown,
        None => {
            reasons.insert(0, reason::no_primary());
            HealthWord::Down
        }
        Some(leader) if !parts::is_ready(leader) => {
            if settings.strict && !service.members.iter().any(parts::is_ready) {
                reasons.push(reason::writes_blocked());
            }
            HealthWord::Down
        }
        Some(_) => serving(service, settings, &mut reasons),
    };
    parts::health(word, reasons)
}

/// Why the primary cannot commit. Without its etcd it still can, as long as it reaches all replicas (`failsafe_mode`).
pub fn write_failure(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    disk_error: DiskError<'_>,
) -> Option<Reason> {
    let primary = leader(service)?;
    // The write check of a server without a free connection counts as passed.
    let is_unchecked = primary.seen.as_ref().is_some_and(|seen| seen.facts.contains_key(FULL));
    let is_alone = |other: &MemberFacts| other.member == primary.member || !parts::may_serve(other);
    let is_blocked = settings.strict && is_unchecked && service.members.iter().all(is_alone);
    parts::write_failure(service, primary, disk_error).or_else(|| is_blocked.then(reason::writes_blocked))
}

/// The health while the primary accepts writes: the worst result of all checks.
fn serving(service: &ServiceFacts<'_>, settings: &Settings, reasons: &mut Vec<Reason>) -> HealthWord {
    let slots = service.slots as usize;
    let members = &service.members;
    let replicas = members.iter().filter(|m| confirm::streams(service, m)).count();
    let missing = ready_of(service) < slots;
    let mut word = if missing { HealthWord::Degraded } else { HealthWord::Healthy };
    let mut at_least = |worse: HealthWord, reason: Reason| {
        word = word.max(worse);
        reasons.push(reason);
    };
    if members.iter().filter(|member| parts::has_role(member, LEADER)).count() > 1 {
        at_least(HealthWord::Critical, reason::several_primaries());
    }
    if slots > 1 && replicas == 0 {
        at_least(HealthWord::Critical, reason::no_streaming_replica());
    } else if settings.synchronous
        && !members.iter().any(|m| parts::is_ready(m) && confirm::is_sync_standby(service, m))
    {
        at_least(HealthWord::Degraded, reason::no_sync_standby());
    }
    let of_members = members.iter().filter_map(|member| warning(service, member));
    let of_slots =
        super::slots::warnings(service).into_iter().chain(logical_state::warnings(service, settings));
    for warning in of_members.chain(of_slots) {
        at_least(HealthWord::Degraded, warning);
    }
    if not_paused(service).is_err() {
        at_least(HealthWord::Critical, reason::failover_paused());
    }
    if let Some(etcd) = child(service, "etcd") {
        let (ready, all) = (ready_of(etcd), etcd.slots as usize);
        let need = parts::majority(all);
        if ready < all {
            let worse = ready < need || (ready == need && missing);
            let worse = if worse { HealthWord::Critical } else { HealthWord::Degraded };
            at_least(worse, reason::child_degraded(etcd.name, ready, all));
        }
    }
    if let Some(proxy) = child(service, "proxy") {
        let (ready, all) = (ready_of(proxy), proxy.slots as usize);
        if ready < all {
            let worse = if ready == 0 { HealthWord::Down } else { HealthWord::Degraded };
            at_least(worse, reason::child_degraded(proxy.name, ready, all));
        }
    }
    if let Some(pool) = child(service, pool::ROLE) {
        let (ready, all) = (ready_of(pool), pool.slots as usize);
        if ready < all {
            let worse = if ready == 0 { HealthWord::Critical } else { HealthWord::Degraded };
            at_least(worse, reason::child_degraded(pool.name, ready, all));
        }
    }
    word
}

/// What is wrong with a member although it is ready.
fn warning(service: &ServiceFacts<'_>, member: &MemberFacts) -> Option<Reason> {
    let seen = member.seen.as_ref().filter(|seen| seen.ready)?;
    let (name, slot) = (service.name, member.slot);
    if seen.facts.contains_key(REPLAY_PAUSED) {
        Some(reason::replay_paused(name, slot))
    } else if !seen.caught_up {
        Some(reason::replica_lagging(name, slot))
    } else if seen.facts.contains_key(FULL) {
        Some(reason::connections_full(name, slot))
    } else {
        confirm::doubt(service, member)
    }
}

/// Checks that `member` can be stopped temporarily: all others are ready, and it is not a primary with replicas.
pub fn may_stop(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> Result<(), Reason> {
    not_paused(service)?;
    let etcd_problem = match child(service, "etcd") {
        Some(etcd) => {
            etcd.members.iter().find(|m| !parts::is_ready(m)).map(|m| parts::why_not_ready(etcd, m))
        }
        None => None,
    };
    if let Some(why) = etcd_problem {
        return Err(why);
    }
    if service.slots > 1 && leader(service).is_some_and(|leader| leader.member == member) {
        return Err(reason::is_primary(service.name));
    }
    parts::others_ready(service, member)?;
    let mut others = service.members.iter().filter(|other| other.member != member);
    if let Some(doubt) = others.find_map(|other| confirm::doubt(service, other)) {
        return Err(doubt);
    }
    let protected = |m: &MemberFacts| confirm::is_sync_standby(service, m);
    if settings.synchronous && service.slots > 1 && !service.members.iter().any(protected) {
        return Err(reason::awaiting_sync_standby());
    }
    Ok(())
}

/// Checks that there is a primary to clone. The replacement has a new name, so it cannot be confused with the old
/// member.
pub fn may_replace(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> Result<(), Reason> {
    match clone_source(service, settings) {
        Some(leader) if leader.member != member => Ok(()),
        _ => Err(reason::no_clone_source(service.name)),
    }
}

/// The next update step. The order is failed members, replicas, the synchronous standby, and the primary after a
/// switchover.
pub fn next_update(service: &ServiceFacts<'_>, settings: &Settings) -> UpdateStep {
    let outdated = || service.members.iter().filter(|member| !member.current);
    let leads = |member: &MemberFacts| leader(service).is_some_and(|leader| leader.member == member.member);
    if outdated().next().is_some()
        && let Err(why) = not_paused(service)
    {
        return UpdateStep::Wait(why);
    }
    // A member that is cloning is also running and not ready, but has not failed.
    let is_broken = |m: &&MemberFacts| parts::is_broken(service, m) && !leads(m) && !is_cloning(m);
    if let Some(broken) = outdated().find(is_broken) {
        return UpdateStep::Recreate(broken.member);
    }
    if let Some(waiting) = service.members.iter().find(|m| !parts::is_ready(m)) {
        // The only member is already unavailable, so re-creating it costs nothing.
        if service.slots == 1 && !waiting.current && waiting.host_up {
            return UpdateStep::Recreate(waiting.member);
        }
        return UpdateStep::Wait(parts::why_not_ready(service, waiting));
    }
    let order = |m: &&MemberFacts| (leads(m), !parts::has_role(m, REPLICA), m.slot);
    let Some(next) = outdated().min_by_key(order) else {
        return UpdateStep::Done;
    };
    if service.slots > 1 && leads(next) {
        return match candidate(service, settings, None) {
            Ok(to) => UpdateStep::Switch { from: next.member, to: to.member },
            Err(why) => UpdateStep::Wait(why),
        };
    }
    match may_stop(service, settings, next.member) {
        Ok(()) => UpdateStep::Recreate(next.member),
        Err(why) => UpdateStep::Wait(why),
    }
}

/// The switchover candidate: the member in slot `to`, or else the best one.
pub fn candidate<'a>(
    service: &'a ServiceFacts<'_>,
    settings: &Settings,
    to: Option<u32>,
) -> Result<&'a MemberFacts, Reason> {
    // The switchover makes a requested replica synchronous first.
    let needs_standby = settings.synchronous && to.is_none();
    let fits = |m: &&MemberFacts| {
        let has_role =
            if needs_standby { confirm::is_sync_standby(service, m) } else { !parts::has_role(m, LEADER) };
        has_role && confirm::streams(service, m) && m.seen.as_ref().is_some_and(|s| s.caught_up)
    };
    let is_requested = |m: &&MemberFacts| to.is_none_or(|slot| m.slot == slot);
    let mut good: Vec<&MemberFacts> = service.members.iter().filter(is_requested).filter(fits).collect();
    let has_slots = |m: &MemberFacts| logical_state::may_promote(service, settings, m);
    good.sort_by_key(|m| (has_slots(m).is_err(), !m.current, m.slot));
    let role = if needs_standby { "synchronous standby" } else { "replica" };
    let best = good.first().copied().ok_or_else(|| match to {
        Some(slot) => reason::not_a_candidate(service.name, slot, role),
        None => reason::no_candidate(service.name, role),
    })?;
    has_slots(best).map(|()| best)
}

/// The host that has both the primary and a synchronous standby that a failover needs. This occurs only when one host ID represents
/// several hosts that fail together.
fn sole_synchronous_host<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a HostId> {
    let leader = &leader(service)?.host;
    let confirms = |m: &&MemberFacts| parts::is_ready(m) && parts::has_role(m, SYNC_STANDBY);
    let hosts: BTreeSet<&HostId> = service.members.iter().filter(confirms).map(|m| &m.host).collect();
    let needs_all = !service.members.iter().any(is_sole_standby);
    (hosts.contains(leader) && (needs_all || hosts.len() == 1)).then_some(leader)
}

pub fn survivability(service: &ServiceFacts<'_>, settings: &Settings) -> Survivability {
    let mut result = Survivability::default();
    let mut stop = |host: &HostId, reads: bool, why: String| {
        result.stops_writes.entry(host.clone()).or_insert_with(|| why.clone());
        if reads {
            result.stops_reads.entry(host.clone()).or_insert(why);
        }
    };
    for (host, left) in parts::left_without_host(service.members.iter()) {
        if left == 0 {
            stop(&host, true, format!("no other member of {} is left", service.name));
        } else if settings.strict && left == 1 {
            let why = "writes block until a replica confirms them (`synchronous_strict`)";
            stop(&host, false, format!("only one member of {} is left, and {why}", service.name));
        }
    }
    // Without etcd there is no primary, but replicas still serve reads: Patroni 4.1 ignores `replication_state`.
    for (role, keeps, reads) in
        [("etcd", "quorum", false), ("proxy", "last member", true), (pool::ROLE, "last member", false)]
    {
        let Some(child) = child(service, role) else { continue };
        let need = if role == "etcd" { parts::majority(child.slots as usize) } else { 1 };
        for (host, left) in parts::left_without_host(child.members.iter()) {
            if left < need {
                stop(
                    &host,
                    reads,
                    format!("{} loses its {keeps}: {left} of {} members left", child.name, child.slots),
                );
            }
        }
    }
    if let Some(host) = sole_synchronous_host(service).filter(|_| settings.synchronous) {
        let both = format!("the primary of {} and its synchronous standby", service.name);
        stop(
            host,
            false,
            format!("{both} are lost together: no other replica can be promoted automatically"),
        );
    }
    result.may_lose = match (service.slots, settings.synchronous) {
        (1, _) => "all data, if the disk of its only host is lost".to_owned(),
        (_, true) => String::new(),
        (_, false) => {
            "the latest acknowledged writes if the primary is lost: up to 1 MiB of WAL plus the writes of \
                       the last 20 s (30 s with `detection: wan`)"
                .to_owned()
        }
    };
    result
}
