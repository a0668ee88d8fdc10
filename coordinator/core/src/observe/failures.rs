//! Selects which of the failures that an agent reports is stored with a member, and keeps log lines from flooding Raft.

use muster_model::observed::{FailureCause, MemberStatus};

use crate::model::observed::Observed;

/// Adds the failure that explains the member's condition. `stored` is its last observation.
#[must_use]
pub fn with_failure(mut seen: Observed, status: &MemberStatus, stored: Option<&Observed>) -> Observed {
    let rank = |cause: &FailureCause| match cause {
        FailureCause::NotReady if seen.running && !seen.ready => Some(0),
        FailureCause::Reload { .. } if seen.ready => Some(1),
        FailureCause::Exited { .. } => Some(2),
        _ => None,
    };
    let ranked = status.failures.iter().filter_map(|failure| Some((rank(&failure.cause)?, failure)));
    // A detail without a container means that the agent refuses to create one (`Member::is_missing`).
    let chosen = ranked.min_by_key(|(rank, _)| *rank).filter(|_| !status.container_hash.is_empty());
    let Some(failure) = chosen.map(|(_, failure)| failure.bounded()) else { return seen };
    let explains = match failure.cause {
        // The result of a job has its exit code.
        FailureCause::Exited { .. } => !seen.running && status.finished.is_none(),
        FailureCause::Reload { .. } => true,
        FailureCause::NotReady | FailureCause::OutOfMemory | FailureCause::Other => false,
    };
    if explains {
        let separator = if seen.detail.is_empty() { "" } else { "; " };
        seen.detail = format!("{}{separator}{}", failure.cause, seen.detail);
    }
    // The agent limits how often it reads the log of a running container. Other lines alone are no change.
    let is_repeated = |stored: &&Observed| {
        let same_cause = stored.failure.as_ref().is_some_and(|earlier| earlier.cause == failure.cause);
        same_cause && failure.cause != FailureCause::NotReady && stored.differs_only_in_diagnostics(&seen)
    };
    seen.failure = stored.filter(is_repeated).and_then(|stored| stored.failure.clone()).or(Some(failure));
    seen
}

#[cfg(test)]
mod tests {
    use muster_model::observed::{ContainerState, Failure};

    use super::*;
    use crate::kind::parts::observed;
    use crate::kinds::golden::running;

    fn status(state: ContainerState, line: &str) -> MemberStatus {
        let exited = FailureCause::Exited { exit_code: 137, out_of_memory: true };
        let failures =
            [exited, FailureCause::NotReady].map(|cause| Failure { cause, log: vec![line.to_owned()] });
        let container_hash = "hash".to_owned();
        MemberStatus { state, container_hash, failures: failures.to_vec(), ..running("web", 1, 1, &[]) }
    }

    #[test]
    fn an_exit_is_named_and_new_lines_alone_are_not_proposed() {
        let first = status(ContainerState::Stopped { code: Some(137) }, "12:00 \x1b[31mkilled");
        let stored = with_failure(observed(&first), &first, None);
        assert_eq!(stored.detail, "exited with code 137 (out of memory)");
        assert_eq!(stored.failure.as_ref().unwrap().log, ["12:00 killed"]);
        let mut later = status(ContainerState::Stopped { code: Some(137) }, "12:01 killed");
        assert!(stored.is_same(&with_failure(observed(&later), &later, Some(&stored))));
        later.restarts += 1;
        let next = with_failure(observed(&later), &later, Some(&stored));
        assert_eq!(next.failure.as_ref().unwrap().log, ["12:01 killed"]);
        assert_eq!(next.untyped().failure, None, "state format 2 has no place for it");
    }

    #[test]
    fn failing_health_checks_count_only_while_the_kind_finds_the_member_not_ready() {
        let status = status(running("web", 1, 1, &[]).state, "line");
        let cause = |ready| {
            with_failure(Observed { ready, ..observed(&status) }, &status, None).failure.unwrap().cause
        };
        assert_eq!(cause(false), FailureCause::NotReady);
        assert!(matches!(cause(true), FailureCause::Exited { .. }));
    }
}
