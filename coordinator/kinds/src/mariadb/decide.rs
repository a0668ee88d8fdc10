//! Health, safety gates and update order of a `mariadb` service, from the Galera view that its members report.

use std::collections::BTreeSet;

use muster_model::ids::{HostId, MemberId};
use muster_model::reason::{MemberFlag, Reason};
use muster_model::time::Millis;
use muster_model::view::{Health, HealthWord};

use super::observe::{DONOR, JOINING, LEADER, VIEW_SIZE, is_donor, is_receiving_transfer};
use super::settings::Settings;
use super::{arbitrator, conditions, reason};
use crate::kind::parts::slots;
use crate::kind::{MemberFacts, ServiceFacts, Survivability, UpdateStep, parts};

/// How long a report must stay unchanged to rule out a view change in progress.
const STEADY: Millis = Millis::seconds(10);
/// The longest pause for a backup during which a member still counts as present. After that it lags too far.
const BACKUP_PAUSE: Millis = Millis::seconds(45);

/// The writer, if known. It can be an outgoing member while all others are busy with state transfers.
pub fn leader<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a MemberFacts> {
    let mut leaders = with_outgoing(service).filter(|member| parts::has_role(member, LEADER));
    leaders.clone().find(|member| parts::is_ready(member)).or_else(|| leaders.next())
}

fn proxy<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a ServiceFacts<'a>> {
    service.children.get(&parts::known_name("proxy"))
}

/// The third vote of a cluster of two.
fn arbitrators<'a>(service: &'a ServiceFacts<'_>) -> impl Iterator<Item = &'a MemberFacts> + Clone {
    let child = service.children.get(&parts::known_name(arbitrator::ROLE));
    child.into_iter().flat_map(|child| &child.members)
}

/// The members in the slots, and the outgoing members that run until their replacements are ready.
pub fn with_outgoing<'a>(service: &'a ServiceFacts<'_>) -> impl Iterator<Item = &'a MemberFacts> + Clone {
    service.members.iter().chain(&service.outgoing)
}

/// The number of votes in a complete cluster.
fn votes(service: &ServiceFacts<'_>) -> usize {
    Settings::of(service.spec).arbitrators() as usize + service.slots as usize
}

/// Desynced while nobody joins: a backup holds its lock. The member still votes and receives every write.
fn is_paused_for_backup(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    service.spec.is_backed_up()
        && member.host_up
        && parts::has_role(member, DONOR)
        && service.now.since(member.seen_since) < BACKUP_PAUSE
        && !with_outgoing(service)
            .any(|other| parts::has_role(other, JOINING) || is_receiving_transfer(other))
}

/// Ready, as far as health is concerned. Stopping a member needs more: see [`may_stop`].
fn is_present(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    parts::is_ready(member) || is_paused_for_backup(service, member)
}

/// Present by its own report, and in the writer's view.
fn is_synced(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    is_present(service, member) && conditions::is_confirmed(service, member)
}

/// The votes of the members and the arbitrator, as far as the size of the writer's view confirms them.
fn present_votes(service: &ServiceFacts<'_>) -> usize {
    let members = service.members.iter().filter(|member| is_synced(service, member)).count();
    let claimed = members + arbitrators(service).filter(|member| parts::is_ready(member)).count();
    claimed.min(leader(service).and_then(view_size).unwrap_or(claimed))
}

/// The size of a member's view, if a vote is missing from it.
fn view_size(member: &MemberFacts) -> Option<usize> {
    member.seen.as_ref()?.facts.get(VIEW_SIZE)?.parse().ok()
}

/// The cluster UUIDs of the synced members. A healthy cluster has exactly one.
fn cluster_uuids<'a>(service: &'a ServiceFacts<'_>) -> BTreeSet<&'a str> {
    let ready = service.members.iter().filter(|member| parts::is_ready(member));
    ready.filter_map(|member| member.seen.as_ref()?.system_id.as_deref()).collect()
}

fn different_clusters(cluster_uuids: BTreeSet<&str>) -> Reason {
    reason::different_clusters(&Vec::from_iter(cluster_uuids).join(", "))
}

/// Detects ready members that are not in each other's view, as after a manual `pc.bootstrap` next to a
/// running cluster. A view changes on all members at once, but their reports can be a heartbeat or two apart.
fn split_brain(service: &ServiceFacts<'_>) -> Option<Reason> {
    let serves = |m: &&MemberFacts| parts::is_ready(m) && service.now.since(m.seen_since) >= STEADY;
    let present: Vec<&MemberFacts> = service.members.iter().filter(serves).collect();
    let alone = present.iter().find(|m| view_size(m).is_some_and(|size| size < present.len()))?;
    Some(reason::split_brain(&parts::title(service, alone), present.len()))
}

/// The member in the lowest slot bootstraps alone. The others join one at a time, so state transfers do not
/// overlap.
pub fn may_start(service: &ServiceFacts<'_>, slot: u32) -> Result<(), Reason> {
    if !service.formed {
        return match service.members.iter().map(|member| member.slot).min() {
            Some(first) if first != slot => Err(reason::awaits_creation(service.name, first)),
            _ => Ok(()),
        };
    }
    // A member is not joining if its container cannot be created (no image, no space), or if it kept its
    // running container.
    let is_starting = |m: &MemberFacts| m.started && m.host_up && !m.lost && !m.missing && !m.kept;
    let joins = |m: &&MemberFacts| {
        m.slot != slot
            && is_starting(m)
            && m.seen.as_ref().is_none_or(|seen| seen.running && parts::has_role(m, JOINING))
    };
    match service.members.iter().find(joins) {
        Some(other) => Err(reason::awaits_join(&parts::title(service, other))),
        None => Ok(()),
    }
}

pub fn is_formed(service: &ServiceFacts<'_>) -> bool {
    leader(service).is_some_and(|member| {
        parts::is_ready(member) && member.seen.as_ref().is_some_and(|seen| seen.system_id.is_some())
    })
}

/// Status lines: the quorum, the members that have every acknowledged write, and those that lag.
pub fn detail(service: &ServiceFacts<'_>) -> Vec<String> {
    let votes = votes(service);
    if votes == 1 {
        return Vec::new();
    }
    let present = present_votes(service);
    let behind = |m: &&MemberFacts| m.seen.as_ref().is_some_and(|seen| seen.running && !seen.caught_up);
    let (ready, late) = (
        slots(service.members.iter().filter(|m| is_synced(service, m) && !behind(m))),
        slots(service.members.iter().filter(behind)),
    );
    let mut lines = vec![format!("quorum: {present} of {votes} votes, {} needed", parts::majority(votes))];
    if !ready.is_empty() {
        lines.push(format!("synchronous: every acknowledged write is in slot {ready}"));
    }
    if !late.is_empty() {
        lines.push(format!("lagging: slot {late}"));
    }
    lines
}

pub fn health(service: &ServiceFacts<'_>) -> Health {
    let slots = service.slots as usize;
    let missing = service.members.iter().filter(|member| !is_present(service, member));
    let mut reasons: Vec<Reason> = missing.map(|member| parts::why_not_ready(service, member)).collect();
    let silent = arbitrators(service).find(|member| !parts::is_ready(member));
    if let Some((child, member)) = service.children.get(&parts::known_name(arbitrator::ROLE)).zip(silent) {
        reasons.push(parts::why_not_ready(child, member));
    }
    if service.members.len() < slots {
        reasons.push(crate::kind::reason::slots_unfilled(service.members.len(), service.slots));
    }
    if !service.formed {
        reasons.insert(0, reason::creating());
        return parts::health(HealthWord::Down, reasons);
    }
    let seen = service.members.iter().chain(arbitrators(service)).filter(|m| m.seen.is_some()).count();
    let word = match leader(service) {
        _ if seen < parts::majority(votes(service)) => HealthWord::Unknown,
        None => {
            reasons.insert(0, reason::no_writer());
            HealthWord::Down
        }
        Some(leader) if leader.seen.as_ref().is_some_and(|seen| seen.writes == Some(false)) => {
            reasons.extend(conditions::degrading(service));
            HealthWord::Down
        }
        Some(_) => serving(service, &mut reasons),
    };
    parts::health(word, reasons)
}

/// The health of a service that has a writer: the worst level among its conditions.
fn serving(service: &ServiceFacts<'_>, reasons: &mut Vec<Reason>) -> HealthWord {
    let slots = service.slots as usize;
    let voting = present_votes(service);
    let votes = votes(service);
    let present = voting + service.outgoing.iter().filter(|member| parts::is_ready(member)).count();
    let mut word = if voting < votes { HealthWord::Degraded } else { HealthWord::Healthy };
    let mut at_least = |worse: HealthWord, reason: Reason| {
        word = word.max(worse);
        reasons.push(reason);
    };
    if slots > 1 && present <= parts::majority(votes) && present < votes {
        let at_quorum = if votes > slots { reason::votes_at_quorum } else { reason::members_at_quorum };
        at_least(HealthWord::Critical, at_quorum(present, votes));
    }
    for why in conditions::degrading(service) {
        at_least(HealthWord::Degraded, why);
    }
    let cluster_uuids = cluster_uuids(service);
    if cluster_uuids.len() > 1 {
        at_least(HealthWord::Critical, different_clusters(cluster_uuids));
    } else if let (Some(recorded), Some(own)) =
        (service.records.get(super::CLUSTER_UUID), cluster_uuids.first())
        && recorded != own
    {
        at_least(HealthWord::Critical, reason::unexpected_cluster(own, recorded));
    }
    if let Some(why) = split_brain(service) {
        at_least(HealthWord::Critical, why);
    }
    let leaders = service.members.iter().filter(|member| parts::has_role(member, LEADER)).count();
    if leaders > 1 {
        at_least(HealthWord::Degraded, reason::several_writers());
    }
    let behind = |m: &&MemberFacts| parts::is_ready(m) && m.seen.as_ref().is_some_and(|seen| !seen.caught_up);
    if let Some(member) = service.members.iter().find(behind) {
        at_least(HealthWord::Degraded, reason::lagging(&parts::title(service, member)));
    }
    if let Some(proxy) = proxy(service) {
        let ready = proxy.members.iter().filter(|member| parts::is_ready(member)).count();
        let all = proxy.slots as usize;
        if ready < all {
            let worse = if ready == 0 { HealthWord::Down } else { HealthWord::Degraded };
            at_least(worse, reason::proxies_not_ready(proxy.name, ready, all));
        }
    }
    word
}

/// Checks that `member` can be stopped briefly: all others are synced and in one view, none lags, and no
/// state transfer is running. The writer qualifies too, because it hands over its role before it stops.
pub fn may_stop(service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
    parts::others_ready(service, member)?;
    let others = || service.members.iter().filter(|other| other.member != member);
    if let Some(busy) = service.members.iter().find(|m| is_donor(m) || parts::has_role(m, JOINING)) {
        return Err(reason::state_transfer(&parts::title(service, busy)));
    }
    let fits = |m: &&MemberFacts| m.seen.as_ref().is_some_and(|seen| seen.caught_up);
    if let Some(behind) = others().find(|m| !fits(m)) {
        return Err(reason::lagging(&parts::title(service, behind)));
    }
    // A surplus member provides the third vote until it leaves, and may occupy the host that the arbitrator
    // needs.
    let all = votes(service);
    if all > service.slots as usize
        && service.members.len() < all
        && !arbitrators(service).any(parts::is_ready)
    {
        return Err(reason::arbitrator_not_ready(service.name));
    }
    let apart = |m: &&MemberFacts| parts::has_flag(m, MemberFlag::PartialView);
    match others().find(apart) {
        Some(other) if service.slots > 1 && is_in_view(service, member) => {
            Err(reason::partial_view(&parts::title(service, other)))
        }
        _ if cluster_uuids(service).len() > 1 => Err(different_clusters(cluster_uuids(service))),
        _ => Ok(()),
    }
}

/// Whether `member` is synced. If not, it is outside the others' view, and stopping it costs no vote.
fn is_in_view(service: &ServiceFacts<'_>, member: MemberId) -> bool {
    service.members.iter().any(|m| m.member == member && parts::is_ready(m))
}

/// Allows a replacement if another member is the writer, so that a donor exists. If the old member returns,
/// it is no longer in any member's address list.
pub fn may_replace(service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
    let lost = || service.members.iter().any(|m| m.member == member && m.lost);
    match leader(service) {
        // Nothing has been written yet, and a lost member cannot create the database.
        None if !service.formed && lost() => Ok(()),
        Some(leader) if leader.member != member && parts::is_ready(leader) => Ok(()),
        _ => Err(reason::no_other_writer(service.name)),
    }
}

/// The switchover candidate: the synced replica in slot `to`, or the first one if no slot is given.
pub fn candidate<'a>(service: &'a ServiceFacts<'_>, to: Option<u32>) -> Result<&'a MemberFacts, Reason> {
    let fits = |m: &&MemberFacts| {
        !parts::has_role(m, LEADER) && m.seen.as_ref().is_some_and(|seen| seen.ready && seen.caught_up)
    };
    let requested = |m: &&MemberFacts| to.is_none_or(|slot| m.slot == slot);
    service.members.iter().filter(requested).find(fits).ok_or_else(|| match to {
        Some(slot) => reason::not_a_candidate(service.name, slot),
        None => reason::no_candidate(service.name),
    })
}

/// Updates members that are not ready first, then replicas, and the writer last.
pub fn next_update(service: &ServiceFacts<'_>) -> UpdateStep {
    // Donors and joiners are not ready either, but must not be interrupted. The donor finishes before the
    // joiner, and may be an outgoing member.
    let copies = |member: &&MemberFacts| is_donor(member) || is_receiving_transfer(member);
    if let Some(busy) = with_outgoing(service).find(copies) {
        return UpdateStep::Wait(reason::state_transfer(&parts::title(service, busy)));
    }
    parts::one_at_a_time(service, |member| may_stop(service, member))
}

pub fn survivability(service: &ServiceFacts<'_>) -> Survivability {
    let mut result = Survivability::default();
    let votes = votes(service);
    let need = parts::majority(votes);
    let mut stop = |host: &HostId, why: String| {
        result.stops_writes.entry(host.clone()).or_insert_with(|| why.clone());
        result.stops_reads.entry(host.clone()).or_insert(why);
    };
    for (host, left) in parts::left_without_host(with_outgoing(service).chain(arbitrators(service))) {
        if left < need {
            stop(&host, format!("{} loses quorum: {left} of {votes} votes remain", service.name));
        }
    }
    if let Some(proxy) = proxy(service) {
        for (host, left) in parts::left_without_host(proxy.members.iter()) {
            if left == 0 {
                stop(&host, format!("{} loses its last member", proxy.name));
            }
        }
    }
    if service.slots == 1 {
        "all data if the disk of its only host fails".clone_into(&mut result.may_lose);
    }
    result
}
