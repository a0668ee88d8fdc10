//! Health, safety checks and switchover of a replicated service: one primary, its replicas and the proxies.

use muster_model::ids::{HostId, MemberId, Name};
use muster_model::plan::{Act, Predicate, RespCall, Task, TaskKind};
use muster_model::reason::Reason;
use muster_model::view::{Health, HealthWord};

use super::reason::{self, slot_name};
use super::settings::Settings;
use super::term::{self, Term, in_sync, leader};
use super::{PORT, master, occupied, render, replicas};
use crate::kind::{MemberFacts, ServiceFacts, Survivability, parts};

/// How long the primary waits for the target to catch up before it abandons the switchover.
const SWITCHOVER_MS: u32 = 3_000;
/// How long the primary waits beforehand for the replicas to acknowledge their offsets.
const ACK_WAIT_MS: u32 = 300;
const TASK_TIMEOUT_MS: u64 = 8_000;
/// Restores the term key after a failed switchover. After a successful one the server is a replica, and the rejected
/// writes are ignored. The first changes nothing, but exempts the second from `maxmemory`.
const RESTORE_TERM: &str =
    r#"redis.pcall("PERSIST", KEYS[1]) redis.pcall("SET", KEYS[1], ARGV[1]) return "OK""#;

fn proxy<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a ServiceFacts<'a>> {
    service.children.get(&parts::known_name("proxy"))
}

/// Whether there is a ready primary whose data has the recorded term.
pub fn is_formed(service: &ServiceFacts<'_>) -> bool {
    let term = term::recorded(service);
    leader(service).is_some_and(|leader| parts::is_ready(leader) && term::reported(leader) == term)
}

/// The health of a formed service. `reasons` already lists the members that are not ready.
pub fn health(service: &ServiceFacts<'_>, settings: &Settings, mut reasons: Vec<Reason>) -> Health {
    let seen = service.members.iter().filter(|member| member.seen.is_some()).count();
    if seen == 0 {
        return parts::health(HealthWord::Unknown, reasons);
    }
    let Some(leader) = leader(service).filter(|leader| parts::is_ready(leader)) else {
        reasons.insert(0, reason::not_writable());
        return parts::health(HealthWord::Down, reasons);
    };
    let behind = service.members.iter().any(|m| !parts::is_ready(m));
    let unplaced = service.members.len() < service.slots as usize;
    let mut word = if behind || unplaced { HealthWord::Degraded } else { HealthWord::Healthy };
    let mut at_least = |worse: HealthWord, why: Reason| {
        word = word.max(worse);
        reasons.push(why);
    };
    let copies = service.members.iter().filter(|m| in_sync(m, leader, settings)).count();
    // Replicas receive nothing while a script runs, but the primary acknowledges nothing either.
    if copies == 0 && !occupied::runs_script(leader) {
        at_least(HealthWord::Critical, reason::single_copy());
    }
    for stale in service.members.iter().filter(|m| term::is_master(m) && m.member != leader.member) {
        at_least(HealthWord::Degraded, reason::stale_primary(&slot_name(service, stale.slot)));
    }
    if let Some(proxy) = proxy(service) {
        let ready = proxy.members.iter().filter(|member| parts::is_ready(member)).count();
        let all = proxy.slots as usize;
        if ready < all {
            let worse = if ready == 0 { HealthWord::Down } else { HealthWord::Degraded };
            at_least(worse, reason::proxies_not_ready(proxy.name, ready, all));
        }
    }
    parts::health(word, reasons)
}

/// Whether a member is unready only because there is no primary. A new image would not help, and a broken one would
/// remove a failover candidate.
pub fn waits(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    let answers = member.seen.as_ref().is_some_and(|seen| seen.running && seen.role.is_some());
    answers && leader(service).is_none()
}

/// The synced replica to promote in a switchover, preferably one that has already been updated.
pub fn candidate(service: &ServiceFacts<'_>, settings: &Settings) -> Option<u32> {
    let leader = leader(service)?;
    let fits = service.members.iter().filter(|m| in_sync(m, leader, settings));
    fits.min_by_key(|m| (!m.current, m.slot)).map(|candidate| candidate.slot)
}

/// Checks that a replacement has a primary to sync from. A lost primary is replaced only after a failover.
pub fn may_replace(service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
    // For a lost member the primary need not be ready: its writes may be waiting for this very replacement.
    let lost = service.members.iter().any(|m| m.member == member && m.lost);
    match leader(service) {
        Some(leader) if leader.member != member && (lost || parts::is_ready(leader)) => Ok(()),
        _ => Err(reason::no_other_primary(service.name)),
    }
}

/// The task in which the primary waits for a replica to catch up and then switches over to it.
pub fn switchover(service: &ServiceFacts<'_>, settings: &Settings, to: Option<u32>) -> Result<Task, Reason> {
    let Some(leader) = leader(service) else {
        return Err(reason::no_primary(service.name));
    };
    let Some(slot) = to.or_else(|| candidate(service, settings)) else {
        return Err(reason::no_synced_replica(service.name.as_str()));
    };
    let Some(candidate) = service.members.iter().find(|m| m.slot == slot) else {
        return Err(reason::member_not_placed(&slot_name(service, slot)));
    };
    if candidate.member == leader.member {
        return Err(reason::already_primary(&slot_name(service, slot)));
    }
    if !in_sync(candidate, leader, settings) {
        return Err(reason::not_in_sync(&slot_name(service, slot)));
    }
    if replicas::has_stale_link(leader, term::address(candidate, settings)) {
        return Err(reason::stale_link(&slot_name(service, slot)));
    }
    let term = term::recorded(service).filter(|term| term::reported(leader) == Some(*term));
    let Some(term) = term else {
        return Err(reason::term_not_written(&slot_name(service, leader.slot)));
    };
    Ok(switchover_task(service, settings, leader, candidate, term))
}

fn switchover_task(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    leader: &MemberFacts,
    candidate: &MemberFacts,
    term: Term,
) -> Task {
    let (from, to) = (term::address(leader, settings), term::address(candidate, settings));
    let of = Some((candidate.slot, to));
    let info = |field: &str| format!("/info-{}/{field}", candidate.slot);
    let recent = ["0", "1", "2"].map(|seconds| parts::equals(info("master_last_io_seconds_ago"), seconds));
    let accept = vec![
        master::is_role("master", None),
        parts::equals("/term", &term.to_string()),
        master::is_role("slave", of),
        parts::equals(info("master_host"), &from.to_string()),
        parts::equals(info("master_link_status"), "up"),
        parts::equals(info("master_sync_in_progress"), "0"),
        parts::equals(format!("/term-{}", candidate.slot), &term.to_string()),
        Predicate::Any(recent.to_vec()),
    ];
    let calls = vec![master::role(None), master::get_term(None), master::role(of), master::get_term(of)];
    let name = format!("{}/{} follows its master without lag", service.name, candidate.slot);
    let guard = master::guard(service, name, calls, accept);
    // Safety: the target accepts writes before its own term is recorded. The data of both members names it, so that it
    // is promoted again if both restart in that window.
    let given = master::set_term(Term { member: candidate.member, ..term });
    // Replicas acknowledge their offsets once a second, and the primary does not request them while writes are paused.
    // A `WAIT` after Muster's last write lets the switchover start at once.
    let others = service.members.len().saturating_sub(1);
    let wait = render::call("asked", &format!("WAIT {others} {ACK_WAIT_MS}"));
    let failover = render::call("failover", &format!("FAILOVER TO {to} {PORT} TIMEOUT {SWITCHOVER_MS}"));
    // Like any write, this blocks until the switchover ends. It then restores the term if the switchover failed.
    let words = ["EVAL", RESTORE_TERM, "1", term::KEY, &term.to_string()].map(str::to_owned).to_vec();
    let back = RespCall { words, ..render::call("back", "EVAL") };
    let disconnect = |step: &str| {
        let kill = |user| render::call(&format!("{step}-{user}"), &format!("CLIENT KILL USER {user}"));
        Vec::from_iter(settings.users.iter().map(kill))
    };
    // A client that is blocked when the role changes gets the error UNBLOCKED, on which workers exit. They do reconnect.
    let mut calls = vec![given, wait, render::call("begin", "MULTI")];
    calls.extend(disconnect("unblock"));
    calls.extend([failover, render::call("end", "EXEC"), back]);
    // A reloaded proxy no longer monitors its old sessions. They would stay on the demoted member, where every write
    // fails.
    calls.extend(disconnect("leave"));
    Task {
        id: muster_model::ids::TaskId(0),
        member: leader.member,
        guard: Some(guard),
        what: TaskKind::Act { act: Act::Resp(render::admin(service.name, calls)) },
        timeout_ms: TASK_TIMEOUT_MS,
    }
}

/// Why the loss of the primary's host would stop writes despite `failover: automatic`.
fn blocks_failover(service: &ServiceFacts<'_>, settings: &Settings, master: &MemberFacts) -> Option<String> {
    let group = || service.members.iter().chain(service.children.values().flat_map(|child| &child.members));
    // When several hosts or a zone are lost together, their members are given one host id.
    let is_lost = |m: &&MemberFacts| m.host_name != master.host_name && (m.host == master.host || !m.host_up);
    if let Some(other) = group().find(is_lost) {
        return Some(format!("host {} could not confirm the fence", other.host_name));
    }
    let is_candidate = |m: &&MemberFacts| {
        m.host != master.host && parts::may_serve(m) && !replicas::denies(master, term::address(m, settings))
    };
    let synced = service.members.iter().filter(is_candidate).count();
    (synced <= settings.min_replicas as usize).then(|| "too few replicas are in sync".to_owned())
}

/// What `muster plan` says about the failover.
pub fn remark(name: &Name, settings: &Settings) -> String {
    let failover = if settings.is_automatic() {
        "failover is automatic once the other hosts have fenced the primary's host; it needs a majority of the coordinators, \
         and every replica must respond"
    } else {
        "failover waits until the old primary's agent confirms that it has stopped, or you confirm that it is powered off, \
         because an unreachable host may still accept writes; see `failover: automatic`"
    };
    format!("{name}: one primary, {} replicas; {failover}", settings.replicas)
}

pub fn survivability(service: &ServiceFacts<'_>, settings: &Settings) -> Survivability {
    let mut result = Survivability::default();
    // Without a primary, assume the initial one.
    let master = leader(service).or_else(|| service.members.first());
    let mut stop = |host: &HostId, why: &str, reads: bool| {
        result.stops_writes.entry(host.clone()).or_insert_with(|| why.to_owned());
        if reads {
            result.stops_reads.entry(host.clone()).or_insert_with(|| why.to_owned());
        }
    };
    if let Some(master) = master {
        let why = |cause: &str| {
            format!(
                "it runs the primary {}/{}{cause}: failover waits until its agent confirms the stop, or you confirm that it is \
                 powered off",
                service.name, master.slot
            )
        };
        let cause = match settings.is_automatic() {
            true => blocks_failover(service, settings, master).map(|cause| format!(", and {cause}")),
            false => Some(String::new()),
        };
        if let Some(cause) = cause {
            stop(&master.host, &why(&cause), false);
            result.needs_confirmation.insert(master.host.clone());
        } else if settings.min_replicas == 0 && !master.leased {
            result
                .needs_confirmation_with_clients
                .insert(master.host.clone(), why(" and a client, and `min_replicas` is 0"));
        }
    }
    for (host, left) in parts::left_without_host(service.members.iter()) {
        if left == 0 {
            stop(&host, &format!("no other member of {} is left", service.name), true);
        }
    }
    if let Some(proxy) = proxy(service) {
        for (host, left) in parts::left_without_host(proxy.members.iter()) {
            if left == 0 {
                stop(&host, &format!("no other member of {} is left", proxy.name), true);
            }
        }
    }
    "acknowledged writes in a failover: those that the new primary had not received yet, usually the last few milliseconds, at \
     most those since its replication link was last up (`min_replicas` limits that to 5 s); and the last second of writes if the \
     primary's host loses power and the same member becomes the primary again"
        .clone_into(&mut result.may_lose);
    if settings.is_automatic() && !master.is_some_and(|it| it.leased) {
        result.may_lose.push_str(match settings.min_replicas {
            0 => "; and all that a partitioned primary accepts from processes on its own host that Muster does not run",
            _ => "; and what a partitioned primary accepts from clients on its own host, for up to 7 s",
        });
    }
    result
}
