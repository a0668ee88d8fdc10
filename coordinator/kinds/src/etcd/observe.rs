//! What an etcd member's probes mean: role, readiness, alarm, size of its file. Quantised: the same condition gives the same value.

use muster_model::observed::MemberStatus;
use muster_state::model::observed::Observed;
use serde_json::Value;

use super::render::QUOTA;
use super::{LEADER, LEARNER};
use crate::kind::{MemberFacts, ServiceFacts, parts};

/// The alarm of a file that has reached its quota: etcd takes no writes until it is lifted.
pub const NOSPACE: &str = "NOSPACE";
/// What operators read then.
const FULL: &str = "alarm NOSPACE: database quota exceeded, writes are rejected; space is reclaimed automatically once \
                    all members are available";
/// The fact that an alarm is raised, and which.
const ALARM: &str = "alarm";
/// The facts how large the file is and how much of it holds keys, in MiB.
const ON_DISK: &str = "on-disk";
const IN_USE: &str = "in-use";
/// Sizes enter State in steps of this many MiB: the few that Patroni needs never reach the first one.
const STEP: u64 = 32;

pub fn interpret(status: &MemberStatus) -> Observed {
    let mut seen = parts::observed(status);
    if !seen.running {
        return seen;
    }
    let healthy = parts::answer_json(status, "health").is_some_and(|body| body["health"] == "true");
    let body = parts::answer_json(status, "status").unwrap_or_default();
    let me = &body["header"]["member_id"];
    seen.system_id = me.as_str().map(str::to_owned);
    // Absent or "0" while there is no leader; the gateway leaves zeroes out.
    let learner = body["isLearner"] == true;
    let leader = Some(&body["leader"]).filter(|id| id.as_str().is_some_and(|id| id != "0"));
    let role = |id| match (id == me, learner) {
        (true, _) => LEADER,
        (false, true) => LEARNER,
        (false, false) => "follower",
    };
    // One without a vote is that also while nobody leads.
    seen.role = leader.map(role).or_else(|| learner.then_some(LEARNER)).map(str::to_owned);
    let alarm = parts::answer_json(status, "alarm")
        .and_then(|body| Some(body["alarms"].as_array()?.first()?["alarm"].as_str()?.to_owned()));
    // A full file keeps nobody from being in step.
    seen.caught_up = healthy && leader.is_some() && !learner;
    seen.ready = seen.caught_up && alarm.is_none();
    seen.writes = Some(seen.ready);
    seen.detail = match alarm.as_deref() {
        _ if leader.is_none() => "no leader".to_owned(),
        _ if learner => "learner, not yet a voting member".to_owned(),
        Some(NOSPACE) => FULL.to_owned(),
        Some(alarm) => format!("alarm {alarm}"),
        None if !healthy => "health check failed".to_owned(),
        None => String::new(),
    };
    seen.facts.extend(alarm.map(|alarm| (ALARM.to_owned(), alarm)));
    seen.facts.extend(sizes(&body).into_iter().flatten());
    seen
}

/// Never more free than there is: what is on disk is rounded down, what is in use up.
fn sizes(status: &Value) -> Option<[(String, String); 2]> {
    let mib = |field: &str| Some(status[field].as_str()?.parse::<u64>().ok()? / parts::MIB);
    let (on_disk, in_use) = (mib("dbSize")? / STEP * STEP, (mib("dbSizeInUse")? / STEP + 1) * STEP);
    let fact = |key: &str, size: u64| (key.to_owned(), size.to_string());
    (on_disk > 0).then(|| [fact(ON_DISK, on_disk), fact(IN_USE, in_use.min(on_disk))])
}

/// How large the member's file is and how much of it is in use, as far as that is worth a word.
pub fn size_of(member: &MemberFacts) -> Option<(u64, u64)> {
    let seen = member.seen.as_ref()?;
    let bytes = |key: &str| Some(seen.facts.get(key)?.parse::<u64>().ok()? * parts::MIB);
    Some((bytes(ON_DISK)?, bytes(IN_USE)?))
}

/// Has, or nearly has, everything, whether etcd takes writes or not.
pub fn is_in_step(member: &MemberFacts) -> bool {
    member.seen.as_ref().is_some_and(|seen| seen.caught_up)
}

/// Its cluster takes no writes because a file is full.
pub fn is_full(member: &MemberFacts) -> bool {
    member.seen.as_ref().and_then(|seen| seen.facts.get(ALARM)).is_some_and(|alarm| alarm == NOSPACE)
}

/// For operators: the largest file, once one is worth a word.
pub fn largest(service: &ServiceFacts<'_>) -> Option<String> {
    let (on_disk, in_use) = service.members.iter().filter_map(size_of).max()?;
    let mib = |bytes: u64| bytes / parts::MIB;
    Some(format!(
        "{}: largest database file is {} MiB of a {} MiB quota, {} MiB in use",
        service.name,
        mib(on_disk),
        mib(QUOTA),
        mib(in_use)
    ))
}
