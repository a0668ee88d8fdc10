//! The words that the command line and the web console both use for the values of views.

use super::{
    HealthWord, Liveness, MemberView, OperationState, RevisionCause, RevisionView, Scheduling, ServiceView,
};
use crate::time::{Millis, Timestamp};

/// Shown in place of the health of a service that has never been available.
pub const CREATING: &str = "creating";

/// Shown in place of the health of a service that an operator stopped.
pub const STOPPED: &str = "stopped";

/// The health of a service for people, and the level whose colour it has.
#[must_use]
pub fn health_label(service: &ServiceView) -> (String, Option<HealthWord>) {
    if service.is_last_known() {
        return (HealthWord::Unknown.to_string(), Some(HealthWord::Unknown));
    }
    if let Some(job) = &service.job {
        return match &job.last {
            _ if job.running => ("running".to_owned(), None),
            Some(last) if last.succeeded => ("succeeded".to_owned(), Some(HealthWord::Healthy)),
            Some(_) => ("failed".to_owned(), Some(HealthWord::Degraded)),
            None => ("idle".to_owned(), None),
        };
    }
    match service.health.word {
        _ if service.stopped => (STOPPED.to_owned(), None),
        word if service.creating && word != HealthWord::Healthy => (CREATING.to_owned(), None),
        word => (word.to_string(), Some(word)),
    }
}

/// The ready members of a service and their total, such as `2/3`. Retiring members fill no slot, and do not count.
#[must_use]
pub fn ready_members(service: &ServiceView) -> String {
    if service.job.is_some() {
        return "-".to_owned();
    }
    let wanted = || service.members.iter().filter(|member| member.state != "retiring");
    if service.is_last_known() {
        return format!("?/{}", wanted().count());
    }
    format!("{}/{}", wanted().filter(|member| member.ready).count(), wanted().count())
}

/// The state of a member for people. JSON keeps the released value.
#[must_use]
pub fn member_state(member: &MemberView) -> &str {
    match member.state.as_str() {
        "resting" => "maintenance",
        other => other,
    }
}

/// The state of an operation for people.
#[must_use]
pub const fn operation_word(state: OperationState) -> &'static str {
    match state {
        OperationState::Running => "running",
        OperationState::NeedsOperator => "paused",
        OperationState::Done => "done",
        OperationState::Failed => "failed",
        OperationState::Cancelled => "cancelled",
        OperationState::RolledBack => "rolled back",
    }
}

/// The kind of an operation for people. JSON keeps the released name.
#[must_use]
pub fn operation_name(kind: &str) -> &str {
    match kind {
        "etcd-begin-anew" => "etcd-quorum-recovery",
        "etcd-made-anew" => "etcd-recreate",
        "mend-slots" => "repair-hash-slots",
        "recall" => "data-restore",
        other => other,
    }
}

/// How long before `now` something was, with one unit: `12s`, `5m`, `3h`, `2d`.
#[must_use]
pub fn age(now: Timestamp, then: Timestamp) -> String {
    let seconds = now.since(then).0 / 1000;
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// The time that a forecast leaves, such as `about 3 days`.
#[must_use]
pub fn time_left(left: Millis) -> String {
    match left.0 / 3_600_000 {
        0..2 => "less than 2 hours".to_owned(),
        hours @ 2..48 => format!("about {hours} hours"),
        _ => format!("about {} days", left.in_days()),
    }
}

/// The liveness of a host.
#[must_use]
pub const fn liveness(liveness: Liveness) -> &'static str {
    match liveness {
        Liveness::Ready => "ready",
        Liveness::Suspect => "suspect",
        Liveness::Down => "down",
    }
}

/// Whether a host takes members.
#[must_use]
pub const fn scheduling(scheduling: Scheduling) -> &'static str {
    match scheduling {
        Scheduling::Open => "open",
        Scheduling::Cordoned => "cordoned",
        Scheduling::Draining => "draining",
        Scheduling::Maintenance => "maintenance",
    }
}

/// A byte count in its largest binary unit, truncated to one decimal: `1023 B`, `1.5 GiB`.
#[must_use]
pub fn size(bytes: u64) -> String {
    let units = [(40_u32, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    units.into_iter().find(|(shift, _)| bytes >> shift > 0).map_or_else(
        || format!("{bytes} B"),
        |(shift, unit)| format!("{}.{} {unit}", bytes >> shift, ((bytes % (1_u64 << shift)) * 10) >> shift),
    )
}

/// What a revision changed.
#[must_use]
pub fn revision_change(one: &RevisionView) -> Option<String> {
    Some(match one.cause {
        RevisionCause::Deploy => format!("deploy {}", one.image.as_deref()?.rsplit(':').next()?),
        RevisionCause::Rollback { to } => format!("rollback to {to}"),
        RevisionCause::Change if one.revision.0 == 1 => "created".to_owned(),
        RevisionCause::Change => Some(one.changed.join(", ")).filter(|text| !text.is_empty())?,
    })
}

#[cfg(test)]
mod tests {
    use super::size;

    #[test]
    fn sizes_use_the_largest_unit() {
        let sizes = [0, 1023, 1024, 300 << 20, 1536 << 20, u64::MAX].map(size);
        assert_eq!(sizes, ["0 B", "1023 B", "1.0 KiB", "300.0 MiB", "1.5 GiB", "16777215.9 TiB"]);
    }
}
