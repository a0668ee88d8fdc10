//! Health, safety gates and update order of an `s3` service, from its members' write checks and drives.

use muster_model::ids::MemberId;
use muster_model::reason::{MemberFlag, Reason};
use muster_model::time::Millis;
use muster_model::view::{Health, HealthWord};

use super::observe::{NEEDED, UNREACHABLE, WAITING};
use super::settings::{IMAGE, Settings};
use super::{heal, reason, trial};
use crate::kind::reason::{bootstrap_awaits_placement, slots_unfilled, writes_fail_on_disk};
use crate::kind::{DiskError, MemberFacts, ServiceFacts, Survivability, UpdateStep, parts};

/// The time after which a server retries drives that did not respond at its startup.
const DRIVE_RETRY: Millis = Millis::seconds(20);

fn ready_of(service: &ServiceFacts<'_>) -> usize {
    service.members.iter().filter(|member| parts::is_ready(member)).count()
}

fn detail(member: &MemberFacts) -> &str {
    member.seen.as_ref().map_or("", |seen| seen.detail.as_str())
}

/// Why a ready member is not fully healthy.
fn why_degraded(service: &ServiceFacts<'_>, member: &MemberFacts) -> Reason {
    let title = parts::title(service, member);
    match detail(member) {
        "" => reason::drive_status_unknown(&title),
        detail if parts::has_flag(member, MemberFlag::Healing) => reason::member_healing(&title, detail),
        detail => reason::member_degraded(&title, detail),
    }
}

fn has_fact(member: &MemberFacts, fact: &str) -> bool {
    member.seen.as_ref().is_some_and(|seen| seen.facts.contains_key(fact))
}

/// The first start formats the drives and needs every server's address, so all members must be placed.
pub fn may_start(service: &ServiceFacts<'_>) -> Result<(), Reason> {
    let placed = service.members.len();
    if service.formed || placed >= service.slots as usize {
        return Ok(());
    }
    Err(bootstrap_awaits_placement(service.name, placed, service.slots))
}

/// Whether all members are ready and report the same deployment id. A member that has lost its data is
/// ignored, so that it can be replaced within that deployment.
pub fn is_formed(service: &ServiceFacts<'_>) -> bool {
    let present = || service.members.iter().filter(|member| !member.lost);
    let mut ids = present().map(|m| m.seen.as_ref().and_then(|seen| seen.system_id.as_ref()));
    let first = ids.next().flatten();
    service.members.len() == service.slots as usize
        && present().all(parts::is_ready)
        && first.is_some()
        && ids.all(|id| id == first)
}

/// A member that reports itself ready, but whose drives `member` cannot use.
fn unreachable_peer<'a>(service: &'a ServiceFacts<'_>, member: &MemberFacts) -> Option<&'a MemberFacts> {
    let slots = member.seen.as_ref()?.facts.get(UNREACHABLE)?;
    let is_named = |peer: &MemberFacts| slots.split(',').any(|slot| slot.parse() == Ok(peer.slot));
    service.members.iter().find(|peer| parts::is_ready(peer) && is_named(peer))
}

pub fn health(service: &ServiceFacts<'_>, settings: &Settings) -> Health {
    let slots = service.slots as usize;
    let seen = service.members.iter().filter(|member| member.seen.is_some()).count();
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
        reasons.insert(0, reason::formatting());
        return parts::health(HealthWord::Down, reasons);
    }
    let erasure = settings.erasure;
    let ready = ready_of(service);
    let drives = ready as u32 * erasure.drives;
    let mut word = match drives {
        _ if seen < parts::majority(slots) => HealthWord::Unknown,
        _ if drives < erasure.write_quorum() => {
            reasons.insert(0, reason::no_write_quorum(drives, erasure.write_quorum()));
            HealthWord::Down
        }
        _ if ready == slots => HealthWord::Healthy,
        _ if drives - erasure.drives < erasure.write_quorum() => HealthWord::Critical,
        _ => HealthWord::Degraded,
    };
    let mut at_least = |worse: HealthWord, reason: Reason| {
        word = word.max(worse);
        reasons.push(reason);
    };
    for member in service.members.iter().filter(|member| parts::is_ready(member)) {
        if parts::has_flag(member, MemberFlag::DefaultLogin) {
            at_least(HealthWord::Critical, reason::default_login(&parts::title(service, member)));
        } else if !detail(member).is_empty() {
            at_least(HealthWord::Degraded, why_degraded(service, member));
        } else if let Some(peer) = unreachable_peer(service, member) {
            let (member, peer) = (parts::title(service, member), parts::title(service, peer));
            at_least(HealthWord::Degraded, reason::peer_unreachable(&member, &peer));
        }
    }
    if let Some(member) = heal::unhealed(service, None) {
        at_least(HealthWord::Degraded, reason::awaits_heal(&parts::title(service, member)));
    }
    if let Some(proxy) = service.children.get(&parts::known_name("proxy")) {
        let (ready, all) = (ready_of(proxy), proxy.slots as usize);
        if ready < all {
            let worse = if ready == 0 { HealthWord::Down } else { HealthWord::Degraded };
            at_least(worse, reason::proxies_not_ready(proxy.name, ready, all));
        }
    }
    parts::health(word, reasons)
}

/// The failing disks, if the other drives of the ready members are no write quorum.
pub fn write_failures(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    disk_error: DiskError<'_>,
) -> Vec<Reason> {
    let writable =
        service.members.iter().filter(|it| parts::is_ready(it) && disk_error(it).is_none()).count();
    if writable as u32 * settings.erasure.drives >= settings.erasure.write_quorum() {
        return Vec::new();
    }
    let failure = |member| Some(writes_fail_on_disk(&parts::title(service, member), &disk_error(member)?));
    service.members.iter().filter_map(failure).collect()
}

/// The number of members with this member's variant: the command, environment and image, which servers
/// compare at startup.
fn alike(service: &ServiceFacts<'_>, member: &MemberFacts) -> usize {
    service.members.iter().filter(|m| m.variant == member.variant).count()
}

/// Whether the member is waiting for peers of its variant, of which too few exist. Stopping it then costs no
/// availability.
fn lacks_matching_peers(service: &ServiceFacts<'_>, settings: &Settings, member: &MemberFacts) -> bool {
    has_fact(member, WAITING) && alike(service, member) < settings.erasure.alike() as usize
}

/// The updated members that are running but cannot serve until more members have their variant.
///
/// Empty if a member of that variant may still come up, or if they are waiting for another reason.
fn group<'a>(service: &'a ServiceFacts<'_>, settings: &Settings) -> Vec<&'a MemberFacts> {
    let waits = |m: &MemberFacts| m.current && has_fact(m, WAITING);
    let group: Vec<&MemberFacts> = service.members.iter().filter(|m| waits(m)).collect();
    let Some(&first) = group.first() else { return Vec::new() };
    // The others may differ among themselves: an interrupted update leaves two variants that both serve.
    let too_few =
        lacks_matching_peers(service, settings, first) && alike(service, first) < service.members.len();
    let is_starting = |m: &MemberFacts| m.host_up && !m.lost && !parts::is_ready(m) && !waits(m);
    let none_starting = service.members.iter().all(|m| m.variant != first.variant || !is_starting(m));
    match too_few && none_starting && group.iter().all(|m| m.variant == first.variant) {
        true => group,
        false => Vec::new(),
    }
}

fn has(group: &[&MemberFacts], member: MemberId) -> bool {
    group.iter().any(|m| m.member == member)
}

/// Whether a waiting group exists that `member` would join by being updated.
fn joins(group: &[&MemberFacts], member: MemberId) -> bool {
    !group.is_empty() && !has(group, member)
}

/// Whether the ready members have write quorum without `member`.
fn can_spare(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> bool {
    let left = service.members.iter().filter(|m| m.member != member && parts::is_ready(m)).count();
    left as u32 * settings.erasure.drives >= settings.erasure.write_quorum()
}

/// Whether `member` must be updated to join a waiting group, and write quorum is lost until it is back.
pub fn stops_writes(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> bool {
    joins(&group(service, settings), member) && !can_spare(service, settings, member)
}

/// The member to update next even though others are not ready. This breaks a deadlock: a group is waiting,
/// the rest lack write quorum, and no lost member can be replaced in that state.
///
/// While the rest have write quorum, the update waits for lost hosts as usual. Without it, a stop costs no
/// writes, but can cost reads, whose quorum is lower if parity is half of the drives. In that case a member
/// is stopped only if it completes the group, so that reads and writes resume as soon as it has started.
fn forced_update<'a>(
    service: &'a ServiceFacts<'_>,
    settings: &Settings,
    group: &[&MemberFacts],
) -> Option<&'a MemberFacts> {
    let is_left = |m: &&MemberFacts| m.host_up && !m.lost && !has(group, m.member);
    let left: Vec<&MemberFacts> = service.members.iter().filter(is_left).collect();
    let erasure = settings.erasure;
    let drives = left.len() as u32 * erasure.drives;
    let is_last = group.len() as u32 + 1 >= erasure.alike();
    let may_go =
        !group.is_empty() && drives < erasure.write_quorum() && (is_last || drives < erasure.read_quorum());
    left.into_iter().filter(|m| may_go && !m.current).min_by_key(|m| m.slot)
}

/// Whether the update can move past `member`: it is ready and caught up, or cannot be until more members are
/// updated.
pub fn settled(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> bool {
    let Some(me) = service.members.iter().find(|m| m.member == member) else { return false };
    let good = me.seen.as_ref().is_some_and(|seen| seen.ready && seen.caught_up);
    // If several waiting members are outdated again, any of them may be next.
    let is_passed = || !me.current && lacks_matching_peers(service, settings, me) && alike(service, me) > 1;
    good || has(&group(service, settings), member) || is_passed()
}

/// Updates members that are not ready first, where that costs no availability, and then the others one at a
/// time.
pub fn next_update(service: &ServiceFacts<'_>, settings: &Settings) -> UpdateStep {
    let outdated = || service.members.iter().filter(|member| !member.current);
    if outdated().next().is_some()
        && let Some(step) = trial::gate(service, settings)
    {
        return step;
    }
    let runs = |member: &MemberFacts| member.seen.as_ref().is_some_and(|seen| seen.running);
    let broken = |member: &&MemberFacts| {
        let others = parts::others_ready(service, member.member).is_ok();
        let idle = others || !runs(member) || lacks_matching_peers(service, settings, member);
        member.host_up && !parts::is_ready(member) && (idle || is_stuck(service, settings))
    };
    // The member with the rarest variant is the most likely to keep the rest from serving.
    let order = |member: &&MemberFacts| (runs(member), alike(service, member));
    if let Some(broken) = outdated().filter(broken).min_by_key(order) {
        return UpdateStep::Recreate(broken.member);
    }
    let group = group(service, settings);
    if let Some(next) = forced_update(service, settings, &group) {
        return UpdateStep::Recreate(next.member);
    }
    let unready = |member: &&MemberFacts| !parts::is_ready(member) && !has(&group, member.member);
    if let Some(waiting) = service.members.iter().find(unready) {
        return UpdateStep::Wait(parts::why_not_ready(service, waiting));
    }
    let Some(next) = outdated().min_by_key(|member| member.slot) else {
        // No outdated member is left to join the waiting group.
        return match group.first() {
            Some(waiting) => UpdateStep::Wait(parts::why_not_ready(service, waiting)),
            None => UpdateStep::Done,
        };
    };
    match may_stop(service, settings, next.member) {
        Ok(()) => UpdateStep::Recreate(next.member),
        Err(why) => UpdateStep::Wait(why),
    }
}

/// Whether write quorum is lost and will not return automatically, so that stopping another member costs
/// nothing.
///
/// Servers also stop responding for a while after a start or when a host is unreachable. They recover from
/// both, so these cases are excluded.
fn is_stuck(service: &ServiceFacts<'_>, settings: &Settings) -> bool {
    let serving = ready_of(service) as u32 * settings.erasure.drives;
    let may_recover = |member: &MemberFacts| {
        !member.host_up
            || member.seen.as_ref().is_some_and(|seen| seen.running) && just_started(service, member)
    };
    serving < settings.erasure.write_quorum() && !service.members.iter().any(may_recover)
}

/// Whether the server has not yet retried the drives that it missed at startup.
fn just_started(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    service.now.since(member.runs_since) < DRIVE_RETRY
}

/// Checks that `member` can be stopped briefly: the others are ready, did not just start, and are not
/// healing.
pub fn may_stop(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> Result<(), Reason> {
    if settings.erasure.hosts == 1 {
        return Ok(());
    }
    let group = group(service, settings);
    let me = service.members.iter().find(|m| m.member == member);
    // The waiting group cannot become ready before this member is updated, so it is exempt from the check.
    let joins = joins(&group, member);
    let excused = |m: &MemberFacts| if joins { has(&group, m.member) } else { m.member == member };
    if let Some(unready) = service.members.iter().find(|m| !parts::is_ready(m) && !excused(m)) {
        let follows = forced_update(service, settings, &group).is_some_and(|m| m.member == member);
        return match follows || me.is_some_and(|me| lacks_matching_peers(service, settings, me)) {
            true => Ok(()),
            false => Err(parts::why_not_ready(service, unready)),
        };
    }
    if joins {
        return Ok(());
    }
    for other in service.members.iter().filter(|other| other.member != member) {
        let Some(seen) = &other.seen else { continue };
        if !seen.caught_up {
            return Err(why_degraded(service, other));
        }
        if just_started(service, other) {
            return Err(reason::just_started(&parts::title(service, other), DRIVE_RETRY.0 / 1000));
        }
    }
    if let Some(me) = me.filter(|me| parts::is_ready(me) && has_fact(me, NEEDED)) {
        return Err(reason::member_needed(&parts::title(service, me)));
    }
    Ok(())
}

/// Allows an empty drive only if all other drives are online and healed, and the old one can no longer accept
/// writes.
pub fn may_replace(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> Result<(), Reason> {
    // Updated members may be waiting for an update that in turn waits for this replacement.
    let waiting = match can_spare(service, settings, member) {
        true => group(service, settings),
        false => Vec::new(),
    };
    let others = service.members.iter().filter(|m| m.member != member && !has(&waiting, m.member));
    if let Some(unready) = others.clone().find(|other| !parts::is_ready(other)) {
        return Err(parts::why_not_ready(service, unready));
    }
    let healed = |other: &&MemberFacts| other.seen.as_ref().is_some_and(|seen| seen.caught_up);
    match others.clone().find(|other| parts::has_flag(other, MemberFlag::Healing) || !healed(other)) {
        Some(other) => return Err(why_degraded(service, other)),
        None if others.count() == 0 => return Err(reason::only_copy(service.name)),
        None => {}
    }
    let me = service.members.iter().find(|m| m.member == member);
    match me.and_then(|me| me.shut_out) {
        // The next step only fences it off. A member that is still ready first helps to heal the others.
        None if !me.is_some_and(parts::is_ready) => Ok(()),
        _ => heal::may_retire(service, member),
    }
}

/// Whether `member` is one of several lost members and can be replaced after an operator's confirmation.
///
/// A lost host cannot report that it has fenced off another lost member, and until all hosts do, nothing
/// proves that the rest have every object. Confirmation that the member's data will never return makes that
/// proof unnecessary. Write quorum covers all that a new drive needs: servers to join, formatted drives,
/// locks and intact objects.
pub fn replaced_on_confirmation(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> bool {
    let is_lost = |m: &&MemberFacts| m.lost || parts::is_away(service, m, Millis(0));
    let is_intact = |m: &&MemberFacts| m.seen.as_ref().is_some_and(|seen| seen.ready && seen.caught_up);
    let (lost, left): (Vec<&MemberFacts>, Vec<&MemberFacts>) = service.members.iter().partition(is_lost);
    lost.len() > 1
        && lost.iter().any(|m| m.member == member)
        && left.iter().all(is_intact)
        && left.len() as u32 * settings.erasure.drives >= settings.erasure.write_quorum()
}

pub fn survivability(service: &ServiceFacts<'_>, settings: &Settings) -> Survivability {
    let erasure = settings.erasure;
    let mut result = Survivability::default();
    for (host, left) in parts::left_without_host(service.members.iter()) {
        let drives = left as u32 * erasure.drives;
        let why = |need| format!("{drives} of {} drives remain, but {need} are required", erasure.total());
        if drives < erasure.write_quorum() {
            result.stops_writes.insert(host.clone(), why(erasure.write_quorum()));
        }
        if drives < erasure.read_quorum() {
            result.stops_reads.insert(host, why(erasure.read_quorum()));
        }
    }
    if let Some(proxy) = service.children.get(&parts::known_name("proxy")) {
        for (host, left) in parts::left_without_host(proxy.members.iter()) {
            if left == 0 {
                let why = format!("{} loses its last member", proxy.name);
                result.stops_writes.insert(host.clone(), why.clone());
                result.stops_reads.insert(host, why);
            }
        }
    }
    let costs = |m: &MemberFacts| Some((m.host.clone(), heal::unfinished(service, Some(m.member))?));
    result.may_lose_with = service.members.iter().filter_map(costs).collect();
    if settings.image != IMAGE {
        result.may_lose = format!(
            "objects acknowledged in the last few seconds if more than {} drives lose power at once: the server \
             syncs object data to disk, but not directory entries",
            erasure.parity
        );
    }
    result
}
