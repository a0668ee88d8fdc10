//! Health, safety gates and update order of an `s3` service, from its members' write checks and drives.

use muster_model::ids::MemberId;
use muster_model::reason::{MemberFlag, Reason};
use muster_model::time::Millis;
use muster_model::view::{Health, HealthWord};

use super::observe::{NEEDED, UNREACHABLE, WAITING};
use super::settings::{IMAGE, Settings};
use super::{heal, reason, trial};
use crate::kind::reason::{bootstrap_awaits_placement, slots_unfilled};
use crate::kind::{MemberFacts, ServiceFacts, Survivability, UpdateStep, parts};

/// A server looks again, after this time, for drives that did not answer at its start.
const SETTLES: Millis = Millis::seconds(20);

fn ready_of(service: &ServiceFacts<'_>) -> usize {
    service.members.iter().filter(|member| parts::is_ready(member)).count()
}

fn detail(member: &MemberFacts) -> &str {
    member.seen.as_ref().map_or("", |seen| seen.detail.as_str())
}

/// Why a ready member is not fully healthy.
fn lacks(service: &ServiceFacts<'_>, member: &MemberFacts) -> Reason {
    let title = parts::title(service, member);
    match detail(member) {
        "" => reason::drive_status_unknown(&title),
        detail if parts::has_flag(member, MemberFlag::Healing) => reason::member_healing(&title, detail),
        detail => reason::member_degraded(&title, detail),
    }
}

/// The fact was seen of the member.
fn is(member: &MemberFacts, fact: &str) -> bool {
    member.seen.as_ref().is_some_and(|seen| seen.facts.contains_key(fact))
}

/// The first start formats the drives: the server waits for every address anyway, and all must be known.
pub fn may_start(service: &ServiceFacts<'_>) -> Result<(), Reason> {
    let placed = service.members.len();
    if service.formed || placed >= service.slots as usize {
        return Ok(());
    }
    Err(bootstrap_awaits_placement(service.name, placed, service.slots))
}

/// Every member serves, and all say the same deployment. One that lost its data since is replaced in what the others are.
pub fn is_formed(service: &ServiceFacts<'_>) -> bool {
    let there = || service.members.iter().filter(|member| !member.lost);
    let mut ids = there().map(|m| m.seen.as_ref().and_then(|seen| seen.system_id.as_ref()));
    let first = ids.next().flatten();
    service.members.len() == service.slots as usize
        && there().all(parts::is_ready)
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
            at_least(HealthWord::Degraded, lacks(service, member));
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

/// How many members are as this one is in what servers compare at their start: command, environment, image.
fn alike(service: &ServiceFacts<'_>, member: &MemberFacts) -> usize {
    service.members.iter().filter(|m| m.variant == member.variant).count()
}

/// It waits for others like it, and there are fewer than a server needs to serve: nothing is taken away with it.
fn lacks_company(service: &ServiceFacts<'_>, settings: &Settings, member: &MemberFacts) -> bool {
    is(member, WAITING) && alike(service, member) < settings.erasure.alike() as usize
}

/// Members that were changed, run, and wait for more that are as they are: until then none of them serves.
///
/// Nobody, while one like them may still come up, or if they wait for something else.
fn group<'a>(service: &'a ServiceFacts<'_>, settings: &Settings) -> Vec<&'a MemberFacts> {
    let waits = |m: &MemberFacts| m.current && is(m, WAITING);
    let group: Vec<&MemberFacts> = service.members.iter().filter(|m| waits(m)).collect();
    let Some(&first) = group.first() else { return Vec::new() };
    // The others need not be alike: an update that ended half way leaves two variants, and those serve.
    let too_few = lacks_company(service, settings, first) && alike(service, first) < service.members.len();
    let comes = |m: &MemberFacts| m.host_up && !m.lost && !parts::is_ready(m) && !waits(m);
    let is_told = service.members.iter().all(|m| m.variant != first.variant || !comes(m));
    match too_few && is_told && group.iter().all(|m| m.variant == first.variant) {
        true => group,
        false => Vec::new(),
    }
}

fn has(group: &[&MemberFacts], member: MemberId) -> bool {
    group.iter().any(|m| m.member == member)
}

/// Others wait for this one to be changed, too.
fn joins(group: &[&MemberFacts], member: MemberId) -> bool {
    !group.is_empty() && !has(group, member)
}

/// Without it the others that serve are enough for a write.
fn can_spare(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> bool {
    let left = service.members.iter().filter(|m| m.member != member && parts::is_ready(m)).count();
    left as u32 * settings.erasure.drives >= settings.erasure.write_quorum()
}

/// Others wait for this one to be changed too, and until it is back too few are left for a write.
pub fn stops_writes(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> bool {
    joins(&group(service, settings), member) && !can_spare(service, settings, member)
}

/// Who is changed next although others do not serve: some wait, the rest is too few for a write, and nothing else ends that, since no
/// lost member is replaced meanwhile.
///
/// As long as the rest is enough for a write, lost hosts are waited for, as before an update begins. Once it is not, a stop
/// takes no writes away, but perhaps reads, which need fewer drives where parity is half of all: then only the last one that
/// the group lacks is stopped, so that both are back as soon as it has started.
fn follower<'a>(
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

/// A member that was changed is done with when it serves, or when only more changed ones let it serve.
pub fn settled(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> bool {
    let Some(me) = service.members.iter().find(|m| m.member == member) else { return false };
    let good = me.seen.as_ref().is_some_and(|seen| seen.ready && seen.caught_up);
    // Of several that wait and are to become something else by now, any may be the next.
    let is_passed = || !me.current && lacks_company(service, settings, me) && alike(service, me) > 1;
    good || has(&group(service, settings), member) || is_passed()
}

/// Members that serve nothing first, if that takes nothing away; then one by one.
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
        let idle = others || !runs(member) || lacks_company(service, settings, member);
        member.host_up && !parts::is_ready(member) && (idle || hopeless(service, settings))
    };
    // One that is as few others are is more likely what keeps the rest from serving.
    let order = |member: &&MemberFacts| (runs(member), alike(service, member));
    if let Some(broken) = outdated().filter(broken).min_by_key(order) {
        return UpdateStep::Recreate(broken.member);
    }
    let group = group(service, settings);
    if let Some(next) = follower(service, settings, &group) {
        return UpdateStep::Recreate(next.member);
    }
    let unready = |member: &&MemberFacts| !parts::is_ready(member) && !has(&group, member.member);
    if let Some(waiting) = service.members.iter().find(unready) {
        return UpdateStep::Wait(parts::why_not_ready(service, waiting));
    }
    let Some(next) = outdated().min_by_key(|member| member.slot) else {
        // Nobody is left to become like those that wait.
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

/// Every host is there and still too few members serve for a write: nothing is taken away by stopping one more.
///
/// With a host dark the others answer nothing for a while, and right after a start too; both recover by themselves: they
/// are left alone.
fn hopeless(service: &ServiceFacts<'_>, settings: &Settings) -> bool {
    let serving = ready_of(service) as u32 * settings.erasure.drives;
    let left_alone = |member: &MemberFacts| {
        !member.host_up
            || member.seen.as_ref().is_some_and(|seen| seen.running) && just_started(service, member)
    };
    serving < settings.erasure.write_quorum() && !service.members.iter().any(left_alone)
}

/// It has not looked for drives a second time yet.
fn just_started(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    service.now.since(member.runs_since) < SETTLES
}

/// A step that takes `member` away for a moment is safe: the others serve, have done so for a while, and heal nothing.
pub fn may_stop(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> Result<(), Reason> {
    if settings.erasure.hosts == 1 {
        return Ok(());
    }
    let group = group(service, settings);
    let me = service.members.iter().find(|m| m.member == member);
    // Back to back: those that wait serve together with it, and none of them does before.
    let joins = joins(&group, member);
    let excused = |m: &MemberFacts| if joins { has(&group, m.member) } else { m.member == member };
    if let Some(unready) = service.members.iter().find(|m| !parts::is_ready(m) && !excused(m)) {
        let follows = follower(service, settings, &group).is_some_and(|m| m.member == member);
        return match follows || me.is_some_and(|me| lacks_company(service, settings, me)) {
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
            return Err(lacks(service, other));
        }
        if just_started(service, other) {
            return Err(reason::just_started(&parts::title(service, other), SETTLES.0 / 1000));
        }
    }
    if let Some(me) = me.filter(|me| parts::is_ready(me) && is(me, NEEDED)) {
        return Err(reason::member_needed(&parts::title(service, me)));
    }
    Ok(())
}

/// An empty drive is accepted only while every other one is there and full, and once the old one can take nothing any more.
pub fn may_replace(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> Result<(), Reason> {
    // Changed ones may wait for an update that waits for this replacement.
    let waiting = match can_spare(service, settings, member) {
        true => group(service, settings),
        false => Vec::new(),
    };
    let others = service.members.iter().filter(|m| m.member != member && !has(&waiting, m.member));
    if let Some(unready) = others.clone().find(|other| !parts::is_ready(other)) {
        return Err(parts::why_not_ready(service, unready));
    }
    let whole = |other: &&MemberFacts| other.seen.as_ref().is_some_and(|seen| seen.caught_up);
    match others.clone().find(|other| parts::has_flag(other, MemberFlag::Healing) || !whole(other)) {
        Some(other) => return Err(lacks(service, other)),
        None if others.count() == 0 => return Err(reason::only_copy(service.name)),
        None => {}
    }
    let me = service.members.iter().find(|m| m.member == member);
    match me.and_then(|me| me.shut_out) {
        // It is only shut out next. While it serves, what others lack is completed with its help.
        None if !me.is_some_and(parts::is_ready) => Ok(()),
        _ => heal::may_give_up(service, member),
    }
}

/// A host that is lost cannot say that it refuses another lost member, and until all say so nothing proves that the rest has every
/// object. An operator's word that the member's data never comes back makes that needless.
///
/// Enough for a write is enough for all that a new drive needs: servers that let it join, formatted drives, locks, whole objects.
pub fn replaced_on_confirmation(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> bool {
    let is_lost = |m: &&MemberFacts| m.lost || parts::is_away(service, m, Millis(0));
    let is_whole = |m: &&MemberFacts| m.seen.as_ref().is_some_and(|seen| seen.ready && seen.caught_up);
    let (lost, left): (Vec<&MemberFacts>, Vec<&MemberFacts>) = service.members.iter().partition(is_lost);
    lost.len() > 1
        && lost.iter().any(|m| m.member == member)
        && left.iter().all(is_whole)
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
