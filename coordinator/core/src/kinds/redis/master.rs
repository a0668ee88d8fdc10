//! Chooses the next repair of a replicated service: pick the first primary, attach replicas, write the term to the data, or
//! demote a former primary. It is evaluated again from the members' reports before each step.
//!
//! Safety: a member accepts writes only if it is promoted here for the newest term, or if its start script finds that every
//! other member agrees that its term continues. A new term starts only as `succession` allows.

use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, Ask, Guard, Predicate, Probe, RespCall, RespKeep, TaskKind};
use muster_model::reason::Reason;
use muster_model::time::Millis;
use serde_json::{Value, json};

use super::need::{Need, Step, commands};
use super::observe::{FULL, REPLICA};
use super::repair::began;
use super::settings::Settings;
use super::succession::{Loss, forgetful, has_keys, heirs};
use super::term::{self, KEY, NOBODY, NOBODY_YET, Term};
use super::{PORT, occupied, reason, render};
use crate::kind::{MemberFacts, ServiceFacts, parts};
use crate::model::observed::Observed;
use crate::state::command::TaskDraft;

const GUARD_TIMEOUT_MS: u64 = 3_000;
/// A master that gives its role away and is refused leads again long before.
const SETTLED: Millis = Millis::seconds(10);
/// A member whose host answers is usually back by then, if need be with another image.
const BACK: Millis = Millis::seconds(60);
/// Part of Redis' error for `REPLICAOF` during a `FAILOVER`.
const FAILS_OVER: &str = "while failing over";

/// The first thing that is missing.
pub fn need(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    answers: &[(String, TaskOutcome)],
) -> Option<Need> {
    if let Some(newest) = term::unrecorded(service) {
        return Some(take_up(service, newest));
    }
    let Some(recorded) = term::recorded(service) else { return make(service) };
    let leader = term::leader(service);
    adopt(service, settings, recorded)
        .or_else(|| depose(service, settings, leader))
        .or_else(|| if leader.is_none() { detach(service, settings, recorded) } else { None })
        .or_else(|| if leader.is_none() { lead(service, settings, recorded, answers) } else { None })
        .or_else(|| leader.and_then(|leader| follow(service, settings, leader)))
        .or_else(|| leader.and_then(|leader| write(service, settings, recorded, leader)))
        .or_else(|| release(service, recorded))
}

fn title(service: &ServiceFacts<'_>, member: &MemberFacts) -> String {
    reason::slot_name(service, member.slot)
}

/// Every slot has its member.
pub fn is_filled(service: &ServiceFacts<'_>) -> bool {
    (1..=service.slots).all(|slot| service.members.iter().any(|m| m.slot == slot))
}

/// Nobody ever led: all members answer, and none has data of an earlier term. Nobody waits for the answer of
/// one that is no longer wanted, unless it ever served: then it may have what others wrote.
pub fn is_new(service: &ServiceFacts<'_>) -> bool {
    let silent = |m: &MemberFacts| m.seen.as_ref().is_none_or(|seen| seen.role.is_none());
    let leaves = |m: &MemberFacts| m.slot > service.slots && silent(m) && !m.had_data;
    let all = is_filled(service) && service.members.iter().all(|m| term::has_none(m) || leaves(m));
    all && !service.formed && term::recorded(service).is_none()
}

/// The first term. One that is no longer wanted may be there too: it stays while an operation runs.
fn make(service: &ServiceFacts<'_>) -> Option<Need> {
    // Somebody leads already where State was restored from before that, and the key that tells of it was deleted.
    let leads = service.members.iter().find(|m| term::is_master(m));
    let first = leads.or_else(|| service.members.first()).filter(|_| is_new(service))?;
    let term = Term { epoch: 1, member: first.member };
    Some(record("create", reason::choosing_first_primary(&title(service, first)), term.to_string()))
}

/// It is about to say what data it has: it reads that, which may take minutes, or came back lately.
pub fn comes(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    let lately = |at| service.now.since(at) < BACK;
    let is_back = member.host_up && (lately(member.seen_since) || lately(member.host_since));
    term::loads(member) || term::is_unread(member) && is_back
}

/// The data knows of a newer term than State: that one goes on, once everybody has said what they have.
fn take_up(service: &ServiceFacts<'_>, newest: Term) -> Need {
    let (status, step) = match service.members.iter().find(|m| comes(service, m)) {
        Some(member) => (reason::awaiting_term(&title(service, member)), Step::Wait),
        None => (reason::adopting_term(newest.epoch), Step::TakeUp(newest)),
    };
    Need { procedure: "term", status, step }
}

fn record(procedure: &'static str, status: Reason, value: String) -> Need {
    Need { procedure, status, step: Step::Record { key: term::RECORD.to_owned(), value } }
}

/// The leader gave its role to another member, with the engine's own hand-over: that one's term begins.
fn adopt(service: &ServiceFacts<'_>, settings: &Settings, recorded: Term) -> Option<Need> {
    let fits = |m: &&MemberFacts| {
        term::is_master(m) && term::said(m).is_some_and(|said| said.epoch >= recorded.epoch)
    };
    let masters: Vec<&MemberFacts> = service.members.iter().filter(fits).collect();
    let still = service.members.iter().any(|m| m.member == recorded.member && term::is_master(m));
    match masters.as_slice() {
        [heir] if heir.member != recorded.member && !still => Some(took_over(service, recorded, heir)),
        _ => went_on(service, settings, recorded),
    }
}

/// The master of a term before leads, and the recorded one never did: it would have its own term in its data, and that is there before
/// its first write. So what clients wrote since is with the old one alone.
///
/// Or the recorded one follows a master whose data is of no term: it gave its role to that one, and then somebody deleted the key.
///
/// Safety: nobody is told to lead meanwhile, and the last word for that is seen by all before it counts as never given.
fn went_on(service: &ServiceFacts<'_>, settings: &Settings, recorded: Term) -> Option<Need> {
    let is_before = |m: &MemberFacts| term::said(m).is_some_and(|said| said.epoch < recorded.epoch);
    // One without data never led, unless it is the recorded one, which may have lost it.
    let agrees = |m: &MemberFacts| is_before(m) || m.member != recorded.member && term::has_none(m);
    let whole = is_filled(service) && service.members.iter().all(agrees);
    let given = service.members.iter().find(|m| m.member == recorded.member && parts::has_role(m, REPLICA));
    let given = given.and_then(term::follows);
    let mut masters = service.members.iter().filter(|m| term::is_master(m));
    let master = masters.next().filter(|_| masters.next().is_none())?;
    let was_given = term::has_none(master) && given == Some(term::address(master, settings));
    let other = term::said(master).is_some_and(|said| said.member != master.member);
    if master.member == recorded.member || other || !(whole || was_given) {
        return None;
    }
    if service.now.since(master.seen_since) < SETTLED {
        let status = reason::confirming_sole_primary(&title(service, master));
        return Some(Need { procedure: "term", status, step: Step::Wait });
    }
    Some(took_over(service, recorded, master))
}

fn took_over(service: &ServiceFacts<'_>, recorded: Term, heir: &MemberFacts) -> Need {
    record("term", reason::recording_primary(&title(service, heir)), recorded.next(heir))
}

/// One that takes writes and should not: it was away when the next term began.
fn depose(service: &ServiceFacts<'_>, settings: &Settings, leader: Option<&MemberFacts>) -> Option<Need> {
    let recorded = term::recorded(service)?;
    let stale = service.members.iter().find(|m| {
        let old = term::has_none(m) || term::said(m).is_some_and(|said| said.epoch < recorded.epoch);
        term::is_master(m) && m.member != recorded.member && old
    })?;
    let master = leader.map_or(NOBODY, |leader| term::address(leader, settings));
    let guard = guard(
        service,
        format!("{} is of an old term", title(service, stale)),
        vec![role(None), said(None)],
        vec![is_role("master", None), is_said(stale)],
    );
    let task = commands(service, stale.member, Some(guard), vec![replica_of(master, None)]);
    let stale = title(service, stale);
    Some(Need::task("depose", format!("{stale} no longer leads"), reason::demoting(&stale), task))
}

/// A former primary that restarted before its successor was promoted. Its start script would resume the old term once all other
/// members have restarted too. After an automatic failover, no operator keeps its host off until then.
fn detach(service: &ServiceFacts<'_>, settings: &Settings, recorded: Term) -> Option<Need> {
    let may_resume = |m: &&MemberFacts| {
        let was_primary =
            term::said(m).is_some_and(|said| said.member == m.member && said.epoch < recorded.epoch);
        was_primary && m.member != recorded.member && term::follows(m) == Some(NOBODY)
    };
    let old = service.members.iter().find(may_resume).filter(|_| settings.is_automatic())?;
    let name = title(service, old);
    let guard =
        guard(service, format!("{name} is a replica"), vec![role(None)], vec![is_role("slave", None)]);
    let task = commands(service, old.member, Some(guard), vec![replica_of(NOBODY_YET, None)]);
    Some(Need::task("promote", format!("{name} is detached"), reason::detaching(&name), task))
}

/// Nobody leads: the recorded member does so again if it has its data, otherwise another one must.
fn lead(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    recorded: Term,
    answers: &[(String, TaskOutcome)],
) -> Option<Need> {
    let Some(member) = service.members.iter().find(|m| m.member == recorded.member) else {
        return Some(succeed(service, recorded, Loss::Gone));
    };
    // By an operator's word, or because it led when somebody deleted the key.
    let leads_without = || {
        let best = forgetful(service, recorded, answers);
        term::begins_without(service) && best.iter().any(|m| m.member == member.member)
    };
    match Loss::of(service, member) {
        Ok(()) => resume(service, settings, recorded, member, answers),
        // Nobody else can: an update with an image that starts is what helps.
        Err(Some(Loss::Ended | Loss::Hung)) if heirs(service, recorded).is_empty() => {
            let status = reason::primary_must_restart(&title(service, member));
            Some(Need { procedure: "lead", status, step: Step::Leave })
        }
        Err(Some(Loss::Emptied)) if leads_without() => resume(service, settings, recorded, member, answers),
        Err(Some(loss)) => Some(succeed(service, recorded, loss)),
        Err(None) => None,
    }
}

fn succeed(service: &ServiceFacts<'_>, last: Term, loss: Loss) -> Need {
    let status = reason::failing_over(service.name);
    Need { procedure: "promote", status, step: Step::Succeed(last, loss) }
}

/// Whom the recorded member gave its role to, where nobody leads now.
enum Successor<'a> {
    Nobody,
    /// It has all that was acknowledged: it was started anew before its own term was recorded.
    Member(&'a MemberFacts),
    /// It took writes, or may still do so, and was lost in this way.
    Lost(&'a MemberFacts, Loss),
    /// It is about to take writes or to refuse, or to answer again.
    Unsettled(Reason),
}

fn successor<'a>(
    service: &'a ServiceFacts<'_>,
    settings: &Settings,
    recorded: Term,
    member: &MemberFacts,
    told: &[(String, TaskOutcome)],
) -> Successor<'a> {
    let Some(said) = term::said(member).filter(|said| said.epoch >= recorded.epoch) else {
        return Successor::Nobody;
    };
    let follows = |one: &MemberFacts, other| term::follows(one) == Some(term::address(other, settings));
    let mut others = service.members.iter().filter(|other| other.member != member.member);
    let Some(heir) = others.find(|other| other.member == said.member || follows(member, other)) else {
        return Successor::Nobody;
    };
    // Started anew it is no part of a hand-over any more; before, it may still lead again if the other one refuses.
    let anew = !follows(member, heir);
    let since = service.now.since(member.seen_since);
    let settled = anew || since >= SETTLED;
    let answers = parts::has_role(heir, REPLICA);
    match (title(service, member), title(service, heir)) {
        _ if anew && follows(heir, member) => Successor::Nobody,
        _ if answers && has_keys(heir, told) == Some(false) => Successor::Nobody,
        // Somebody may have deleted the key that tells of its term, after it took writes.
        _ if answers && term::has_none(heir) => Successor::Lost(heir, Loss::Emptied),
        // It takes over only with all that its master has, the word for it last: without that it never did.
        _ if answers && anew && term::said(heir).is_some_and(|has| has != said) => Successor::Nobody,
        _ if !anew && !answers && settled && (!heir.host_up || since >= BACK) => {
            Successor::Lost(heir, Loss::Silent)
        }
        (from, to) if !anew && !answers => {
            Successor::Unsettled(reason::switchover_target_unresponsive(&from, &to))
        }
        (from, to) if !settled || follows(heir, member) => {
            Successor::Unsettled(reason::awaiting_switchover(&from, &to))
        }
        _ => Successor::Member(heir),
    }
}

/// Tells the recorded member that it leads.
fn resume(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    recorded: Term,
    member: &MemberFacts,
    answers: &[(String, TaskOutcome)],
) -> Option<Need> {
    let primary = title(service, member);
    let wait = |status: Reason| Some(Need { procedure: "lead", status, step: Step::Wait });
    if term::loads(member) {
        return wait(reason::awaiting_load(&primary));
    }
    let first = recorded.epoch == 1 && term::has_none(member) && !term::is_written(service);
    let without = !first && term::has_none(member);
    // Of a term before: it was chosen for its data, and has not been told yet.
    if !first && !without && !term::is_recent(service, member) {
        return wait(reason::data_outdated(&primary));
    }
    match successor(service, settings, recorded, member, answers) {
        Successor::Nobody => {}
        Successor::Unsettled(why) => return wait(why),
        Successor::Member(heir) => return Some(took_over(service, recorded, heir)),
        // Safety: it was the last to take writes, though its own term is not recorded. Whoever leads next
        // does so in a newer term, so that it is deposed if it comes back.
        Successor::Lost(heir, loss) => {
            let given = Term { member: heir.member, ..recorded };
            return Some(succeed(service, given, loss));
        }
    }
    // With `min_replicas`, writes wait for the replicas, so those do not wait for the new primary's next health check.
    let label = format!("{primary} leads");
    let was_promoted = answers.last().is_some_and(|(last, outcome)| {
        began(last, &label).is_some() && matches!(outcome, TaskOutcome::Done { .. })
    });
    let attach = (was_promoted && settings.is_automatic()).then(|| follow(service, settings, member));
    if let Some(attach) = attach.flatten() {
        return Some(attach);
    }
    // Safety: whoever it is linked to takes writes, though nobody here sees that one: it came back after an operator's word
    // that it is off, or between that and the next term.
    let unlinked = parts::equals("/info/master_link_status", "down");
    let mut asked = vec![role(None), said(None)];
    let mut accept = vec![is_role("slave", None), is_said(member), unlinked];
    // Safety: the others copy what it has, and without a term nothing else tells that this is still there.
    if has_keys(member, answers) == Some(true) {
        asked.push(keys(settings, None));
        let any = Box::new(Predicate::All(Vec::new()));
        accept.push(Predicate::Count { pointer: "/keys".to_owned(), accept: any, at_least: 1 });
    }
    let name = format!(
        "{} is a replica with the data that it had, and follows nobody who answers",
        title(service, member)
    );
    let guard = guard(service, name, asked, accept);
    // Safety: a client's write may be the next thing that it acknowledges. Started anew without a word of this term in its data, it
    // would let the master of the term before lead again, which lacks that write.
    let lead = render::call("lead", "REPLICAOF NO ONE");
    let task = commands(service, member.member, Some(guard), written(settings, recorded, Some(lead)));
    let procedure = if first { "create" } else { "lead" };
    Some(Need::task(procedure, label, reason::promoting(&primary), task))
}

/// Everybody else follows the leader.
fn follow(service: &ServiceFacts<'_>, settings: &Settings, leader: &MemberFacts) -> Option<Need> {
    let master = term::address(leader, settings);
    let astray = |m: &&MemberFacts| {
        m.member != leader.member
            && parts::has_role(m, REPLICA)
            && !term::loads(m)
            && !occupied::is_occupied(m)
            && term::follows(m) != Some(master)
    };
    let astray: Vec<&MemberFacts> = service.members.iter().filter(astray).collect();
    if astray.is_empty() {
        return None;
    }
    let calls = astray.iter().map(|m| replica_of(master, Some((m.slot, term::address(m, settings)))));
    // One that lost its data meanwhile would empty them too; it starts as a replica.
    let guard = guard(
        service,
        format!("{} leads", title(service, leader)),
        vec![role(None)],
        vec![is_role("master", None)],
    );
    let task = commands(service, leader.member, Some(guard), calls.collect());
    let label = format!("slots {} follow slot {}", parts::slots(astray.iter().copied()), leader.slot);
    let replicas = reason::slot_names(service, astray.iter().map(|m| m.slot));
    Some(Need::task("follow", label, reason::attaching_replicas(&replicas, &title(service, leader)), task))
}

/// The term into the data of one that leads without it: the master before it gave it the role, or it could not write when it was
/// told to lead, or somebody deleted it.
fn write(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    recorded: Term,
    leader: &MemberFacts,
) -> Option<Need> {
    // One without memory refuses this, too; what gives it more must not wait for it.
    let takes = |seen: &Observed| seen.writes != Some(false) && !seen.facts.contains_key(FULL);
    let writes = leader.seen.as_ref().is_some_and(takes) && !occupied::is_occupied(leader);
    // Its data names another one while it gives its role away.
    let gives = term::said(leader).is_some_and(|said| said.epoch == recorded.epoch)
        && service.now.since(leader.seen_since) < SETTLED;
    if term::said(leader) == Some(recorded) {
        let seen = || record("term", reason::term_written(recorded.epoch), recorded.to_string());
        return term::begins_without(service).then(seen);
    }
    if gives || !writes || leader.member != recorded.member {
        return None;
    }
    // Safety: a replica that was away when somebody deleted the key still has it. In the same term it would seem to be ahead of all
    // others, by the heartbeats that were deleted with the key.
    if service.formed && term::has_none(leader) && !term::begins_without(service) {
        let status = reason::term_key_deleted(&title(service, leader), KEY);
        return Some(record("term", status, recorded.next(leader)));
    }
    let guard = guard(
        service,
        format!("{} leads", title(service, leader)),
        vec![role(None)],
        vec![is_role("master", None)],
    );
    let task = commands(service, leader.member, Some(guard), written(settings, recorded, None));
    let label = format!("term {} is written", recorded.epoch);
    Some(Need::task("term", label, reason::writing_term(recorded.epoch), task))
}

/// The term into the data: replicas carry it, so that their age is known later. It is on the disk before it counts, since power
/// that is lost in the same second would leave a service whose data nobody may lead with; and it waits for no replica, since
/// clients' writes could come first then.
fn written(settings: &Settings, recorded: Term, lead: Option<RespCall>) -> Vec<RespCall> {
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
pub fn written_alone(settings: &Settings, term: Term) -> Vec<RespCall> {
    let sync = |value: &str| {
        render::call(&format!("appendfsync-{value}"), &format!("CONFIG SET appendfsync {value}"))
    };
    vec![sync("always"), set_term(term), sync(settings.appendfsync())]
}

/// The term into the data of a master.
pub fn set_term(term: Term) -> RespCall {
    let words = ["SET", KEY, &term.to_string()].map(str::to_owned).to_vec();
    RespCall { words, ..render::call("term", "SET") }
}

/// A master that was stopped so that another one could lead runs again, as a replica.
fn release(service: &ServiceFacts<'_>, recorded: Term) -> Option<Need> {
    let parked = |m: &&MemberFacts| m.member != recorded.member && !m.started && m.stopped;
    let parked: Vec<&MemberFacts> = service.members.iter().filter(parked).collect();
    let first = parked.first()?;
    let status = reason::starting_former_primary(&title(service, first));
    Some(Need { procedure: "promote", status, step: Step::Start(parked.iter().map(|m| m.member).collect()) })
}

/// A question to the member itself, or to the one in a slot.
pub type Asked = Option<(u32, std::net::Ipv4Addr)>;

fn call(what: &str, of: Asked, words: &str) -> RespCall {
    let name = of.map_or_else(|| what.to_owned(), |(slot, _)| format!("{what}-{slot}"));
    RespCall { address: of.map(|(_, address)| address), ..render::call(&name, words) }
}

/// Follows that one from now on.
pub fn replica_of(master: std::net::Ipv4Addr, of: Asked) -> RespCall {
    let port = if master.is_loopback() { 1 } else { PORT };
    call("follow", of, &format!("REPLICAOF {master} {port}"))
}

/// Its role and how its link is.
pub fn role(of: Asked) -> RespCall {
    let info = render::replication();
    RespCall { keep: info.keep, ..call("info", of, "INFO") }
}

/// The term that its data is of.
pub fn said(of: Asked) -> RespCall {
    call("term", of, &format!("GET {KEY}"))
}

/// How many heartbeats its data has.
pub fn beats(of: Asked) -> RespCall {
    call("beat", of, "GET muster:beat")
}

/// Its databases that have keys, each with how many.
pub fn keys(settings: &Settings, of: Asked) -> RespCall {
    let fields = (0..settings.databases()).map(|number| format!("db{number}")).collect();
    RespCall { keep: RespKeep::Fields(fields), ..call("keys", of, "INFO keyspace") }
}

/// Ends the hand-overs for which servers refused this task when it was tried last. A master whose heir died
/// in the middle goes on asking that one to take over, and meanwhile follows nobody else, and does not lead.
///
/// Safety: with the end of its hand-over it is a master again and takes writes. So it is told in the same
/// transaction whom it follows, and no client comes in between.
pub fn end_hand_overs(task: &mut TaskDraft, last: &TaskOutcome) {
    let TaskOutcome::Failed { why } = last else { return };
    let TaskKind::Act { act: Act::Resp(ask) } = &mut task.what else { return };
    let answers: Value = serde_json::from_str(why).unwrap_or_default();
    let gives_away = |call: &RespCall| {
        let error = answers[call.name.as_str()]["error"].as_str();
        error.is_some_and(|error| error.contains(FAILS_OVER))
    };
    let calls = std::mem::take(&mut ask.calls).into_iter();
    let calls = calls.flat_map(|call| if gives_away(&call) { instead(call) } else { vec![call] });
    ask.calls = calls.collect();
}

/// The command in one transaction with the end of the hand-over.
fn instead(told: RespCall) -> Vec<RespCall> {
    let with = |what: &str, words: &str| RespCall {
        address: told.address,
        ..render::call(&format!("{what}-{}", told.name), words)
    };
    let (begin, end, done) = (with("begin", "MULTI"), with("end", "FAILOVER ABORT"), with("done", "EXEC"));
    vec![begin, end, told, done]
}

pub fn is_role(role: &str, of: Asked) -> Predicate {
    let name = of.map_or_else(|| "info".to_owned(), |(slot, _)| format!("info-{slot}"));
    parts::equals(format!("/{name}/role"), role)
}

fn is_said(member: &MemberFacts) -> Predicate {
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
