//! Chooses the next repair of a replicated service: pick the first primary, attach replicas, write the term to the data, or
//! demote a former primary. It is evaluated again from the members' reports before each step.
//!
//! Safety: a member accepts writes only if it is promoted here for the newest term, or if its start script finds that every
//! other member agrees that its term continues. A new term starts only as `succession` allows.

use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, Ask, Guard, Predicate, Probe, RespCall, RespKeep, TaskKind};
use muster_model::reason::Reason;
use muster_model::time::Millis;
use muster_state::state::command::TaskDraft;
use serde_json::{Value, json};

use super::need::{Need, Step, commands};
use super::observe::REPLICA;
use super::repair::start_time;
use super::settings::Settings;
use super::succession::{Loss, candidates, has_keys, unmarked_candidates};
use super::term::{self, KEY, NO_PRIMARY, PRIMARY_PENDING, Term};
use super::{PORT, occupied, reason, render};
use crate::kind::{MemberFacts, ServiceFacts, parts};

const GUARD_TIMEOUT_MS: u64 = 3_000;
/// The time allowed for a role change to settle. A primary whose switchover is refused resumes its role much sooner.
const SETTLED: Millis = Millis::seconds(10);
/// The time within which a member on a reachable host usually runs again, if necessary with another image.
const RETURNS_WITHIN: Millis = Millis::seconds(60);
/// Part of Redis' error for `REPLICAOF` during a `FAILOVER`.
const ERROR_FAILING_OVER: &str = "while failing over";
/// Unlike `SET`, this also works on a server that is out of memory.
pub const SET_TERM: &str = "#!lua flags=allow-oom\nreturn redis.call('SET', KEYS[1], ARGV[1])";

/// The most urgent repair, if any.
pub fn need(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    answers: &[(String, TaskOutcome)],
) -> Option<Need> {
    if let Some(newest) = term::unrecorded(service) {
        return Some(adopt_term(service, newest));
    }
    let Some(recorded) = term::recorded(service) else { return first_term(service) };
    let leader = term::leader(service);
    adopt(service, settings, recorded)
        .or_else(|| demote(service, settings, leader))
        .or_else(|| if leader.is_none() { detach(service, settings, recorded) } else { None })
        .or_else(|| if leader.is_none() { lead(service, settings, recorded, answers) } else { None })
        .or_else(|| leader.and_then(|leader| follow(service, settings, leader)))
        .or_else(|| leader.and_then(|leader| write_term(service, settings, recorded, leader)))
        .or_else(|| release(service, recorded))
}

fn title(service: &ServiceFacts<'_>, member: &MemberFacts) -> String {
    reason::slot_name(service, member.slot)
}

/// Whether every slot has a member.
pub fn is_filled(service: &ServiceFacts<'_>) -> bool {
    (1..=service.slots).all(|slot| service.members.iter().any(|m| m.slot == slot))
}

/// Whether the service has never had a primary: all members respond, and none has a term in its data. A surplus member
/// need not respond, unless it has served before and may therefore hold writes.
pub fn is_new(service: &ServiceFacts<'_>) -> bool {
    let silent = |m: &MemberFacts| m.seen.as_ref().is_none_or(|seen| seen.role.is_none());
    let leaves = |m: &MemberFacts| m.slot > service.slots && silent(m) && !m.had_data;
    let all = is_filled(service) && service.members.iter().all(|m| term::is_missing(m) || leaves(m));
    all && !service.formed && term::recorded(service).is_none()
}

/// Records the first term. Surplus members may be present, because they stay while an operation runs.
fn first_term(service: &ServiceFacts<'_>) -> Option<Need> {
    // A primary already exists if the state was restored from before the first term and the term key was deleted.
    let leads = service.members.iter().find(|m| term::is_master(m));
    let first = leads.or_else(|| service.members.first()).filter(|_| is_new(service))?;
    let term = Term { epoch: 1, member: first.member };
    Some(record("create", reason::choosing_first_primary(&title(service, first)), term.to_string()))
}

/// Whether a member is about to report its term: it is loading its data, which can take minutes, or it returned
/// recently.
pub fn will_report_soon(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    let is_within_grace = |at| service.now.since(at) < RETURNS_WITHIN;
    let is_back =
        member.host_up && (is_within_grace(member.seen_since) || is_within_grace(member.host_since));
    term::is_loading(member) || term::is_unreported(member) && is_back
}

/// Adopts a term from the data that is newer than the recorded one, after waiting for members that are about to report.
fn adopt_term(service: &ServiceFacts<'_>, newest: Term) -> Need {
    let (status, step) = match service.members.iter().find(|m| will_report_soon(service, m)) {
        Some(member) => (reason::awaiting_term(&title(service, member)), Step::Wait),
        None => (reason::adopting_term(newest.epoch), Step::AdoptTerm(newest)),
    };
    Need { procedure: "term", status, step }
}

fn record(procedure: &'static str, status: Reason, value: String) -> Need {
    Need { procedure, status, step: Step::Record { key: term::RECORD.to_owned(), value } }
}

/// Records a new term for a member that became the primary through Redis' `FAILOVER` command.
fn adopt(service: &ServiceFacts<'_>, settings: &Settings, recorded: Term) -> Option<Need> {
    let fits = |m: &&MemberFacts| {
        term::is_master(m) && term::reported(m).is_some_and(|reported| reported.epoch >= recorded.epoch)
    };
    let masters: Vec<&MemberFacts> = service.members.iter().filter(fits).collect();
    let still = service.members.iter().any(|m| m.member == recorded.member && term::is_master(m));
    match masters.as_slice() {
        [candidate] if candidate.member != recorded.member && !still => {
            Some(took_over(service, recorded, candidate))
        }
        _ => adopt_sole_primary(service, settings, recorded),
    }
}

/// Records a new term for the only running primary, which is not the recorded one, in two cases. In the first, it is
/// the primary of an earlier term, and the recorded member was never promoted (its term would be in its data before its
/// first write). Only the old primary then has the latest writes.
///
/// In the second, the recorded member replicates from a primary without a term: the term key was deleted after a
/// switchover.
///
/// Safety: no member is promoted meanwhile, and the wait gives an earlier promotion time to show in the reports.
fn adopt_sole_primary(service: &ServiceFacts<'_>, settings: &Settings, recorded: Term) -> Option<Need> {
    let is_before =
        |m: &MemberFacts| term::reported(m).is_some_and(|reported| reported.epoch < recorded.epoch);
    // A member without data was never the primary, except for the recorded one, which may have lost its data.
    let agrees = |m: &MemberFacts| is_before(m) || m.member != recorded.member && term::is_missing(m);
    let all_agree = is_filled(service) && service.members.iter().all(agrees);
    let given = service.members.iter().find(|m| m.member == recorded.member && parts::has_role(m, REPLICA));
    let given = given.and_then(term::follows);
    let mut masters = service.members.iter().filter(|m| term::is_master(m));
    let master = masters.next().filter(|_| masters.next().is_none())?;
    let was_given = term::is_missing(master) && given == Some(term::address(master, settings));
    let other = term::reported(master).is_some_and(|reported| reported.member != master.member);
    if master.member == recorded.member || other || !(all_agree || was_given) {
        return None;
    }
    if service.now.since(master.seen_since) < SETTLED {
        let status = reason::confirming_sole_primary(&title(service, master));
        return Some(Need { procedure: "term", status, step: Step::Wait });
    }
    Some(took_over(service, recorded, master))
}

fn took_over(service: &ServiceFacts<'_>, recorded: Term, candidate: &MemberFacts) -> Need {
    record("term", reason::recording_primary(&title(service, candidate)), recorded.next(candidate))
}

/// Demotes a stale primary, which was unreachable when the next term started.
fn demote(service: &ServiceFacts<'_>, settings: &Settings, leader: Option<&MemberFacts>) -> Option<Need> {
    let recorded = term::recorded(service)?;
    let stale = service.members.iter().find(|m| {
        let old =
            term::is_missing(m) || term::reported(m).is_some_and(|reported| reported.epoch < recorded.epoch);
        term::is_master(m) && m.member != recorded.member && old
    })?;
    let master = leader.map_or(NO_PRIMARY, |leader| term::address(leader, settings));
    let guard = guard(
        service,
        format!("{} is of an old term", title(service, stale)),
        vec![role(None), get_term(None)],
        vec![is_role("master", None), has_reported_term(stale)],
    );
    let task = commands(service, stale.member, Some(guard), vec![replica_of(master, None)]);
    let stale = title(service, stale);
    Some(Need::task("depose", format!("{stale} no longer leads"), reason::demoting(&stale), task))
}

/// Whether the member's data names it as the primary of an earlier term.
pub fn was_primary(member: &MemberFacts, recorded: Term) -> bool {
    term::reported(member).is_some_and(|term| term.member == member.member && term.epoch < recorded.epoch)
}

/// A former primary that restarted before its successor was promoted. Its start script would resume the old term once all other
/// members have restarted too. After an automatic failover, no operator keeps its host off until then.
fn detach(service: &ServiceFacts<'_>, settings: &Settings, recorded: Term) -> Option<Need> {
    let may_resume = |m: &&MemberFacts| {
        was_primary(m, recorded) && m.member != recorded.member && term::follows(m) == Some(NO_PRIMARY)
    };
    let old = service.members.iter().find(may_resume).filter(|_| settings.is_automatic())?;
    let name = title(service, old);
    let guard =
        guard(service, format!("{name} is a replica"), vec![role(None)], vec![is_role("slave", None)]);
    let task = commands(service, old.member, Some(guard), vec![replica_of(PRIMARY_PENDING, None)]);
    Some(Need::task("promote", format!("{name} is detached"), reason::detaching(&name), task))
}

/// Handles a service without a primary: promotes the recorded member if it has its data, and fails over otherwise.
fn lead(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    recorded: Term,
    answers: &[(String, TaskOutcome)],
) -> Option<Need> {
    let Some(member) = service.members.iter().find(|m| m.member == recorded.member) else {
        return Some(fail_over(service, recorded, Loss::Gone));
    };
    // A term starts without the term key after an operator's confirmation, or if the key was deleted on a running
    // primary.
    let leads_without = || {
        let best = unmarked_candidates(service, recorded, answers);
        term::started_without_key(service) && best.iter().any(|m| m.member == member.member)
    };
    match Loss::of(service, member) {
        Ok(()) => resume(service, settings, recorded, member, answers),
        // There is no candidate. The fix is an update to an image that starts.
        Err(Some(Loss::Ended | Loss::Hung)) if candidates(service, recorded).is_empty() => {
            let status = reason::primary_must_restart(&title(service, member));
            Some(Need { procedure: "lead", status, step: Step::Leave })
        }
        Err(Some(Loss::Emptied)) if leads_without() => resume(service, settings, recorded, member, answers),
        Err(Some(loss)) => Some(fail_over(service, recorded, loss)),
        Err(None) => None,
    }
}

fn fail_over(service: &ServiceFacts<'_>, last: Term, loss: Loss) -> Need {
    let status = reason::failing_over(service.name);
    Need { procedure: "promote", status, step: Step::FailOver(last, loss) }
}

/// The target of the recorded member's switchover, in a service that now has no primary.
enum Successor<'a> {
    Nobody,
    /// It has all acknowledged writes, and restarted before its own term was recorded.
    Member(&'a MemberFacts),
    /// It accepted writes, or may still do so, and was lost in this way.
    Lost(&'a MemberFacts, Loss),
    /// It is about to accept or refuse the role, or to respond again.
    Unsettled(Reason),
}

fn successor<'a>(
    service: &'a ServiceFacts<'_>,
    settings: &Settings,
    recorded: Term,
    member: &MemberFacts,
    told: &[(String, TaskOutcome)],
) -> Successor<'a> {
    let Some(reported) = term::reported(member).filter(|reported| reported.epoch >= recorded.epoch) else {
        return Successor::Nobody;
    };
    let follows = |one: &MemberFacts, other| term::follows(one) == Some(term::address(other, settings));
    let mut others = service.members.iter().filter(|other| other.member != member.member);
    let Some(candidate) = others.find(|other| other.member == reported.member || follows(member, other))
    else {
        return Successor::Nobody;
    };
    // A restart ends the old primary's switchover. Until then, it resumes its role if the target refuses.
    let restarted = !follows(member, candidate);
    let since = service.now.since(member.seen_since);
    let settled = restarted || since >= SETTLED;
    let answers = parts::has_role(candidate, REPLICA);
    match (title(service, member), title(service, candidate)) {
        _ if restarted && follows(candidate, member) => Successor::Nobody,
        _ if answers && has_keys(candidate, told) == Some(false) => Successor::Nobody,
        // The term key may have been deleted after the target accepted writes.
        _ if answers && term::is_missing(candidate) => Successor::Lost(candidate, Loss::Emptied),
        // A target takes over only with all of the primary's data, including the term that names it. This one lacks
        // that term.
        _ if answers && restarted && term::reported(candidate).is_some_and(|has| has != reported) => {
            Successor::Nobody
        }
        _ if !restarted && !answers && settled && (!candidate.host_up || since >= RETURNS_WITHIN) => {
            Successor::Lost(candidate, Loss::Silent)
        }
        (from, to) if !restarted && !answers => {
            Successor::Unsettled(reason::switchover_target_unresponsive(&from, &to))
        }
        (from, to) if !settled || follows(candidate, member) => {
            Successor::Unsettled(reason::awaiting_switchover(&from, &to))
        }
        _ => Successor::Member(candidate),
    }
}

/// Promotes the recorded member, unless it has switched over to another one.
fn resume(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    recorded: Term,
    member: &MemberFacts,
    answers: &[(String, TaskOutcome)],
) -> Option<Need> {
    let primary = title(service, member);
    let wait = |status: Reason| Some(Need { procedure: "lead", status, step: Step::Wait });
    if term::is_loading(member) {
        return wait(reason::awaiting_load(&primary));
    }
    let first = recorded.epoch == 1 && term::is_missing(member) && !term::is_written(service);
    let without = !first && term::is_missing(member);
    // Recent data of an earlier term is acceptable: the member was chosen for it, and has not been promoted yet.
    if !first && !without && !term::is_recent(service, member) {
        return wait(reason::data_outdated(&primary));
    }
    match successor(service, settings, recorded, member, answers) {
        Successor::Nobody => {}
        Successor::Unsettled(why) => return wait(why),
        Successor::Member(candidate) => return Some(took_over(service, recorded, candidate)),
        // Safety: the target was the last to accept writes, although its term is not recorded. The next primary gets a
        // newer term, so that the target is demoted if it returns.
        Successor::Lost(candidate, loss) => {
            let given = Term { member: candidate.member, ..recorded };
            return Some(fail_over(service, given, loss));
        }
    }
    // With `min_replicas`, writes wait for the replicas, so those do not wait for the new primary's next health check.
    let label = format!("{primary} leads");
    let was_promoted = answers.last().is_some_and(|(last, outcome)| {
        start_time(last, &label).is_some() && matches!(outcome, TaskOutcome::Done { .. })
    });
    let attach = (was_promoted && settings.is_automatic()).then(|| follow(service, settings, member));
    if let Some(attach) = attach.flatten() {
        return Some(attach);
    }
    // Safety: a working link means that an unobserved primary accepts writes. It may have returned after an operator
    // confirmed that it was off, even before the next term was recorded.
    // A power loss does not close the link, so it proves nothing if that member has returned without its data.
    let is_followed = |other: &&MemberFacts| term::follows(member) == Some(term::address(other, settings));
    let unlinked = match service.members.iter().find(is_followed).filter(|it| it.host_up && it.lost) {
        Some(lost) => parts::equals("/info/master_host", &term::address(lost, settings).to_string()),
        None => parts::equals("/info/master_link_status", "down"),
    };
    let mut checks = vec![role(None), get_term(None)];
    let mut accept = vec![is_role("slave", None), has_reported_term(member), unlinked];
    // Safety: the other members will copy its data, and without a term only the keys show that the data is still there.
    if has_keys(member, answers) == Some(true) {
        checks.push(keys(settings, None));
        let any = Box::new(Predicate::All(Vec::new()));
        accept.push(Predicate::Count { pointer: "/keys".to_owned(), accept: any, at_least: 1 });
    }
    let name = format!(
        "{} is a replica with the data that it had, and follows nobody who answers",
        title(service, member)
    );
    let guard = guard(service, name, checks, accept);
    // Safety: the term is written with the promotion, because a client's write may follow at once. If the member
    // restarted without this term in its data, the previous primary, which lacks that write, could resume.
    let lead = render::call("lead", "REPLICAOF NO ONE");
    let task =
        commands(service, member.member, Some(guard), write_term_calls(settings, recorded, Some(lead)));
    let procedure = if first { "create" } else { "lead" };
    Some(Need::task(procedure, label, reason::promoting(&primary), task))
}

/// Points all replicas at the primary.
fn follow(service: &ServiceFacts<'_>, settings: &Settings, leader: &MemberFacts) -> Option<Need> {
    let master = term::address(leader, settings);
    let misdirected = |m: &&MemberFacts| {
        m.member != leader.member
            && parts::has_role(m, REPLICA)
            && !term::is_loading(m)
            && !occupied::is_occupied(m)
            && term::follows(m) != Some(master)
    };
    let misdirected: Vec<&MemberFacts> = service.members.iter().filter(misdirected).collect();
    if misdirected.is_empty() {
        return None;
    }
    let calls = misdirected.iter().map(|m| replica_of(master, Some((m.slot, term::address(m, settings)))));
    // A primary that has lost its data meanwhile would empty the replicas. It restarts as a replica, so the guard
    // fails.
    let guard = guard(
        service,
        format!("{} leads", title(service, leader)),
        vec![role(None)],
        vec![is_role("master", None)],
    );
    let task = commands(service, leader.member, Some(guard), calls.collect());
    let label = format!("slots {} follow slot {}", parts::slots(misdirected.iter().copied()), leader.slot);
    let replicas = reason::slot_names(service, misdirected.iter().map(|m| m.slot));
    Some(Need::task("follow", label, reason::attaching_replicas(&replicas, &title(service, leader)), task))
}

/// Writes the term to a primary that lacks it: after a switchover, a failed write during promotion, or deletion of the
/// key.
fn write_term(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    recorded: Term,
    leader: &MemberFacts,
) -> Option<Need> {
    let writes =
        leader.seen.as_ref().is_some_and(|seen| seen.writes != Some(false)) && !occupied::is_occupied(leader);
    // During a switchover, the term in its data names the target.
    let in_switchover = term::reported(leader).is_some_and(|reported| reported.epoch == recorded.epoch)
        && service.now.since(leader.seen_since) < SETTLED;
    if term::reported(leader) == Some(recorded) {
        let seen = || record("term", reason::term_written(recorded.epoch), recorded.to_string());
        return term::started_without_key(service).then(seen);
    }
    if in_switchover || !writes || leader.member != recorded.member {
        return None;
    }
    // Safety: a replica that was disconnected when the key was deleted still has it. Within the same term it would
    // appear most advanced, because the heartbeat counter was deleted with the key.
    if service.formed && term::is_missing(leader) && !term::started_without_key(service) {
        let status = reason::term_key_deleted(&title(service, leader), KEY);
        return Some(record("term", status, recorded.next(leader)));
    }
    let guard = guard(
        service,
        format!("{} leads", title(service, leader)),
        vec![role(None)],
        vec![is_role("master", None)],
    );
    let task = commands(service, leader.member, Some(guard), write_term_calls(settings, recorded, None));
    let label = format!("term {} is written", recorded.epoch);
    Some(Need::task("term", label, reason::writing_term(recorded.epoch), task))
}

/// The commands that write the term, which replicates and later shows the age of each member's data. The write is
/// flushed to disk at once: otherwise a power loss in the same second could leave no member eligible for promotion. It
/// does not wait for replicas, because client writes could then precede it.
fn write_term_calls(settings: &Settings, recorded: Term, lead: Option<RespCall>) -> Vec<RespCall> {
    let set = |what: &str, value: &str| {
        render::call(&format!("{what}-{value}"), &format!("CONFIG SET {what} {value}"))
    };
    let least =
        |count: u32| (settings.min_replicas > 0).then(|| set("min-replicas-to-write", &count.to_string()));
    let before = [Some(set("appendfsync", "always")), least(0), lead];
    let after = [
        Some(set_term(recorded)),
        least(settings.min_replicas),
        Some(set("appendfsync", settings.appendfsync())),
    ];
    before.into_iter().chain(after).flatten().collect()
}

/// Writes the term durably to a server that still runs with `mode: single`.
pub fn write_term_single(settings: &Settings, term: Term) -> Vec<RespCall> {
    let sync = |value: &str| {
        render::call(&format!("appendfsync-{value}"), &format!("CONFIG SET appendfsync {value}"))
    };
    vec![sync("always"), set_term(term), sync(settings.appendfsync())]
}

/// The command that sets the term key on a primary.
pub fn set_term(term: Term) -> RespCall {
    let words = ["EVAL", SET_TERM, "1", KEY, &term.to_string()].map(str::to_owned).to_vec();
    RespCall { words, ..render::call("term", "EVAL") }
}

/// Restarts, as replicas, former primaries that were stopped for a failover.
fn release(service: &ServiceFacts<'_>, recorded: Term) -> Option<Need> {
    let parked = |m: &&MemberFacts| m.member != recorded.member && !m.started && m.stopped;
    let parked: Vec<&MemberFacts> = service.members.iter().filter(parked).collect();
    let first = parked.first()?;
    let status = reason::starting_former_primary(&title(service, first));
    Some(Need { procedure: "promote", status, step: Step::Start(parked.iter().map(|m| m.member).collect()) })
}

/// The slot and address that a command is sent to, or `None` for the task's own member.
pub type Target = Option<(u32, std::net::Ipv4Addr)>;

fn call(what: &str, of: Target, words: &str) -> RespCall {
    let name = of.map_or_else(|| what.to_owned(), |(slot, _)| format!("{what}-{slot}"));
    RespCall { address: of.map(|(_, address)| address), ..render::call(&name, words) }
}

/// The command that makes the target replicate from `master`.
pub fn replica_of(master: std::net::Ipv4Addr, of: Target) -> RespCall {
    let port = if master.is_loopback() { 1 } else { PORT };
    call("follow", of, &format!("REPLICAOF {master} {port}"))
}

/// The command that reads the role and the state of the replication link.
pub fn role(of: Target) -> RespCall {
    let info = render::replication();
    RespCall { keep: info.keep, ..call("info", of, "INFO") }
}

/// The command that reads the term key.
pub fn get_term(of: Target) -> RespCall {
    call("term", of, &format!("GET {KEY}"))
}

/// The command that reads the heartbeat counter.
pub fn heartbeats(of: Target) -> RespCall {
    call("beat", of, "GET muster:beat")
}

/// The command that reads the key count of each non-empty database.
pub fn keys(settings: &Settings, of: Target) -> RespCall {
    let fields = (0..settings.databases()).map(|number| format!("db{number}")).collect();
    RespCall { keep: RespKeep::Fields(fields), ..call("keys", of, "INFO keyspace") }
}

/// Extends a task to abort the switchovers that made its last attempt fail. A primary whose target died during
/// `FAILOVER` keeps retrying, and meanwhile rejects `REPLICAOF` and accepts no writes.
///
/// Safety: `FAILOVER ABORT` makes it a writable primary again. `REPLICAOF` therefore runs in the same transaction, so
/// that no client write comes in between.
pub fn abort_switchovers(task: &mut TaskDraft, last: &TaskOutcome) {
    let TaskOutcome::Failed { why } = last else { return };
    let TaskKind::Act { act: Act::Resp(ask) } = &mut task.what else { return };
    let answers: Value = serde_json::from_str(why).unwrap_or_default();
    let is_switching_over = |call: &RespCall| {
        let error = answers[call.name.as_str()]["error"].as_str();
        error.is_some_and(|error| error.contains(ERROR_FAILING_OVER))
    };
    let calls = std::mem::take(&mut ask.calls).into_iter();
    let calls = calls.flat_map(|call| if is_switching_over(&call) { with_abort(call) } else { vec![call] });
    ask.calls = calls.collect();
}

/// Wraps the command in a transaction that first aborts the switchover.
fn with_abort(told: RespCall) -> Vec<RespCall> {
    let with = |what: &str, words: &str| RespCall {
        address: told.address,
        ..render::call(&format!("{what}-{}", told.name), words)
    };
    let (begin, end, done) = (with("begin", "MULTI"), with("end", "FAILOVER ABORT"), with("done", "EXEC"));
    vec![begin, end, told, done]
}

pub fn is_role(role: &str, of: Target) -> Predicate {
    let name = of.map_or_else(|| "info".to_owned(), |(slot, _)| format!("info-{slot}"));
    parts::equals(format!("/{name}/role"), role)
}

fn has_reported_term(member: &MemberFacts) -> Predicate {
    let word = term::word(member).filter(|word| !word.is_empty());
    let value: Value = word.map_or(Value::Null, |word| json!(word));
    Predicate::Equals { pointer: "/term".to_owned(), value }
}

pub fn guard(
    service: &ServiceFacts<'_>,
    name: String,
    calls: Vec<RespCall>,
    accept: Vec<Predicate>,
) -> Guard {
    let ask = Ask::Resp(render::admin(service.name, calls));
    let probe = Probe { timeout_ms: GUARD_TIMEOUT_MS, ask };
    Guard { name, probe, accept: Predicate::All(accept) }
}
