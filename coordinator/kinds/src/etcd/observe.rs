//! Derives an etcd member's role, readiness, alarm and file size from its probes. Sizes are rounded to limit state changes.

use muster_model::observed::MemberStatus;
use muster_state::model::observed::Observed;
use serde_json::Value;

use super::render::LARGE_QUOTA;
use super::{LEADER, LEARNER};
use crate::kind::{MemberFacts, ServiceFacts, parts};

/// The alarm for a database file that has reached its quota. etcd rejects writes until it is disarmed.
pub const NOSPACE: &str = "NOSPACE";
/// The member's status detail during that alarm.
const FULL: &str = "alarm NOSPACE: database quota exceeded, writes are rejected; space is reclaimed automatically once \
                    all members are available";
/// Fact key: the active alarm.
const ALARM: &str = "alarm";
/// Fact keys: the size of the database file and of its used part, in MiB.
const ON_DISK: &str = "on-disk";
const IN_USE: &str = "in-use";
/// Fact key: the quota in MiB, unless it is [`LARGE_QUOTA`].
const QUOTA: &str = "quota";
/// Sizes are stored in this many steps of the quota. Patroni's keys alone stay below the first.
const STEPS: u64 = 16;

pub fn interpret(status: &MemberStatus) -> Observed {
    let mut seen = parts::observed(status);
    if !seen.running {
        return seen;
    }
    let healthy = parts::answer_json(status, "health").is_some_and(|body| body["health"] == "true");
    let body = parts::answer_json(status, "status").unwrap_or_default();
    let me = &body["header"]["member_id"];
    seen.system_id = me.as_str().map(str::to_owned);
    // Without a leader, `leader` is "0" or missing, because the JSON gateway omits zero values.
    let learner = body["isLearner"] == true;
    let leader = Some(&body["leader"]).filter(|id| id.as_str().is_some_and(|id| id != "0"));
    let role = |id| match (id == me, learner) {
        (true, _) => LEADER,
        (false, true) => LEARNER,
        (false, false) => "follower",
    };
    // A learner keeps its role while there is no leader.
    seen.role = leader.map(role).or_else(|| learner.then_some(LEARNER)).map(str::to_owned);
    let alarm = parts::answer_json(status, "alarm")
        .and_then(|body| Some(body["alarms"].as_array()?.first()?["alarm"].as_str()?.to_owned()));
    // A member can be synced during a NOSPACE alarm.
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

/// Rounds the file size down and the used size up, so that reclaimable space is never overstated.
fn sizes(status: &Value) -> Option<Vec<(String, String)>> {
    let mib = |field: &str| Some(status[field].as_str()?.parse::<u64>().ok()? / parts::MIB);
    let quota = mib("dbSizeQuota").filter(|mib| *mib >= STEPS && *mib != LARGE_QUOTA / parts::MIB);
    let step = quota.unwrap_or(LARGE_QUOTA / parts::MIB) / STEPS;
    let (on_disk, in_use) = (mib("dbSize")? / step * step, (mib("dbSizeInUse")? / step + 1) * step);
    let fact = |key: &str, size: u64| (key.to_owned(), size.to_string());
    let sizes = [fact(ON_DISK, on_disk), fact(IN_USE, in_use.min(on_disk))];
    (on_disk > 0).then(|| sizes.into_iter().chain(quota.map(|mib| fact(QUOTA, mib))).collect())
}

/// The quota of a member that has a [`size_of`], in bytes.
pub fn quota_of(member: &MemberFacts) -> u64 {
    let mib = member.seen.as_ref().and_then(|seen| seen.facts.get(QUOTA)?.parse::<u64>().ok());
    mib.map_or(LARGE_QUOTA, |mib| mib.saturating_mul(parts::MIB))
}

/// The size of the member's database file and of its used part, in bytes. `None` below one step.
pub fn size_of(member: &MemberFacts) -> Option<(u64, u64)> {
    let seen = member.seen.as_ref()?;
    let bytes = |key: &str| Some(seen.facts.get(key)?.parse::<u64>().ok()? * parts::MIB);
    Some((bytes(ON_DISK)?, bytes(IN_USE)?))
}

/// Whether the member is a healthy voter with a leader, even if a NOSPACE alarm blocks writes.
pub fn is_synced(member: &MemberFacts) -> bool {
    member.seen.as_ref().is_some_and(|seen| seen.caught_up)
}

/// Whether the member reports the NOSPACE alarm.
pub fn is_full(member: &MemberFacts) -> bool {
    member.seen.as_ref().and_then(|seen| seen.facts.get(ALARM)).is_some_and(|alarm| alarm == NOSPACE)
}

/// The status line about the largest database file. `None` if all are below one step.
pub fn largest(service: &ServiceFacts<'_>) -> Option<String> {
    let sizes = service.members.iter().filter_map(|member| Some((size_of(member)?, quota_of(member))));
    let ((on_disk, in_use), quota) = sizes.max()?;
    let mib = |bytes: u64| bytes / parts::MIB;
    Some(format!(
        "{}: largest database file is {} MiB of a {} MiB quota, {} MiB in use",
        service.name,
        mib(on_disk),
        mib(quota),
        mib(in_use)
    ))
}
