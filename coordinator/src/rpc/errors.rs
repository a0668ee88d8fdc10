//! Converts errors to gRPC statuses.

use muster_consensus::{ProposeError, ReadError};
use muster_core::state::command::Rejected;
use muster_model::reason::Reason;
use muster_model::view::{CoordinatorView, Staleness};
use muster_runtime::error_code::{self, ErrorCode};
use tonic::{Code, Status};

use crate::cluster::proposer::ChangeError;

/// The longest list of errors, in bytes. It is sent in a header, where percent-encoding can triple it, and clients accept 16
/// KiB of headers.
const LIST_LEN_MAX: usize = 5_000;

/// An `InvalidArgument` status with one error per line: as many as fit, then the number omitted.
#[must_use]
pub fn error_list(mut lines: Vec<String>) -> Status {
    let mut length = 0;
    let fits = |line: &&String| {
        length += line.len() + 1;
        length <= LIST_LEN_MAX
    };
    let shown = lines.iter().take_while(fits).count();
    let more = lines.len() - shown;
    if more > 0 {
        lines.truncate(shown);
        lines.push(format!("and {more} more"));
    }
    Status::invalid_argument(lines.join("\n"))
}

/// The status for a failed proposal.
#[must_use]
pub fn change(error: &ChangeError) -> Status {
    match error {
        ChangeError::Rejected(rejected) => {
            error_code::attach(Status::new(code(rejected), rejected.to_string()), rejected.code())
        }
        ChangeError::Propose(ProposeError::TooLarge { .. }) => Status::invalid_argument(error.to_string()),
        ChangeError::Propose(ProposeError::Unreadable) => {
            ErrorCode::LeaderFault.status(Code::FailedPrecondition, error.to_string())
        }
        ChangeError::Propose(ProposeError::DiskFull) => Status::resource_exhausted(error.to_string()),
        ChangeError::Propose(_) => Status::unavailable(error.to_string()),
        ChangeError::Answer(_) => Status::internal(error.to_string()),
    }
}

/// A request that a safety check refused: "cannot ACTION: REASON", with the reason's code.
#[must_use]
pub fn refused(action: &str, reason: &Reason) -> Status {
    error_code::attach(Status::failed_precondition(format!("cannot {action}: {reason}")), reason.code())
}

/// A refusal whose text lists several findings, under one stable code.
#[must_use]
pub fn refused_as(code: &str, text: String) -> Status {
    error_code::attach(Status::failed_precondition(text), code)
}

fn code(rejected: &Rejected) -> Code {
    match rejected {
        Rejected::Stale { .. } => Code::Aborted,
        Rejected::NotInitialised => Code::Unavailable,
        Rejected::Unknown { .. } => Code::NotFound,
        Rejected::Exists { .. } => Code::AlreadyExists,
        Rejected::Held { .. } | Rejected::Unfit { .. } => Code::FailedPrecondition,
        Rejected::Token { .. } => Code::PermissionDenied,
    }
}

/// The status for a request that needs a current state, while the leader cannot commit.
#[must_use]
pub fn stale(stale: &Staleness, coordinators: &[CoordinatorView]) -> Status {
    let (age, hint) = (stale.age_ms, stale.hint(coordinators));
    Status::unavailable(format!("the coordinators cannot commit, and their state is {age} old: {hint}"))
}

/// The status for a failed linearizable read.
#[must_use]
pub fn read(error: &ReadError) -> Status {
    Status::unavailable(error.to_string())
}

/// The status for an unexpected error, with its causes. A [`ChangeError`] keeps its own status.
#[must_use]
pub fn internal(error: &anyhow::Error) -> Status {
    match error.downcast_ref::<ChangeError>() {
        Some(known) => change(known),
        None => Status::internal(format!("{error:#}")),
    }
}

/// A redirect to the leader, whose address is in the `muster-leader` metadata.
#[must_use]
pub fn not_leader(leader: Option<&str>) -> Status {
    let mut status = Status::unavailable(match leader {
        Some(leader) => format!("this coordinator is not the leader: the leader is at {leader}"),
        None => "the coordinators currently have no leader".to_owned(),
    });
    if let Some(leader) = leader.and_then(|leader| leader.parse().ok()) {
        status.metadata_mut().insert("muster-leader", leader);
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    muster_model::reasons! {
        "too-few" fn too_few(members: u32) => "only {members} members are ready";
    }

    #[test]
    fn rejections_and_refusals_carry_their_codes() {
        let unfit = |code: &str| Rejected::Unfit { why: "any wording".into(), code: code.into() };
        let name = |rejected| error_code::name(&change(&ChangeError::Rejected(rejected)));
        assert_eq!(name(Rejected::NotInitialised), "not-initialized");
        assert_eq!(name(unfit("too-few")), "too-few");
        assert_eq!(name(unfit("")), "failed-precondition", "from a leader of 0.1");
        let status = refused("scale pg", &too_few(2));
        assert_eq!(status.message(), "cannot scale pg: only 2 members are ready");
        assert_eq!(
            (status.code(), error_code::name(&status).as_str()),
            (Code::FailedPrecondition, "too-few")
        );
        let outdated = change(&ChangeError::Propose(ProposeError::Unreadable));
        assert_eq!(error_code::of(&outdated), Some(ErrorCode::LeaderFault));
    }
}
