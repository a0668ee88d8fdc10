//! The words that the command line and the web console both use for the values of views.

use super::{
    HealthWord, Liveness, MemberView, OperationState, RevisionCause, RevisionView, Scheduling, ServiceView,
};
use crate::spec::Size;
use crate::time::Timestamp;

/// Shown in place of the health of a service that has never been available.
pub const CREATING: &str = "creating";

/// Shown in place of the health of a service that an operator stopped.
pub const STOPPED: &str = "stopped";

/// The health of a service for people, and the level whose colour it has.
#[must_use]
pub fn health_label(service: &ServiceView) -> (String, Option<HealthWord>) {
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

/// In the largest unit that leaves something to read: `3.8GiB`.
#[must_use]
pub fn size(bytes: u64) -> String {
    const MIB: f64 = 1_048_576.0;
    match bytes {
        0..1_048_576 => Size(bytes).to_string(),
        1_048_576..1_073_741_824 => format!("{:.0}MiB", bytes as f64 / MIB),
        _ => format!("{:.1}GiB", bytes as f64 / MIB / 1024.0),
    }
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
