//! The problems of the coordinators.

use std::net::SocketAddr;

use muster_model::time::Timestamp;
use muster_model::view::{ProblemType, ProblemView, StaleCause, Staleness};

use super::check::{Found, Platform, checks};
use super::hosts;

const WITHOUT_QUORUM: &str = "unless the others can commit, Muster repairs nothing and accepts no changes; running members are not stopped";

checks!(
    /// A client combines the statuses of all coordinators, and gives its own hint.
    fn quorum(platform: &Platform<'_>, found: &mut Found) {
        let Some(stale) = &platform.view.stale else { return };
        let lost = quorum_lost(stale, platform.outside.now);
        found
            .problem(lost.code, lost.about, lost.summary, lost.command)
            .urgent(true)
            .since(lost.since)
            .details([WITHOUT_QUORUM]);
    }

    fn coordinator(Platform { state, view, .. }: &Platform<'_>, found: &mut Found) {
        for one in view.coordinators.iter().filter(|one| one.voter && one.reachable == Some(false)) {
            let address = one.endpoint.parse::<SocketAddr>().ok().map(|address| address.ip());
            let host = state.hosts.values().find(|host| Some(host.address) == address);
            if host.is_none_or(|host| !host.resting) {
                let summary = format!("coordinator {} is unreachable", one.endpoint);
                found
                    .problem(ProblemType::CoordinatorDown, &one.endpoint, summary, "muster coordinator ls")
                    .cause(host.filter(|host| hosts::has_failed(host)).map(hosts::id));
            }
        }
    }

    /// A platform of one host cannot have more than one.
    fn coordinators(Platform { state, view, .. }: &Platform<'_>, found: &mut Found) {
        let summary = match view.coordinators.iter().filter(|one| one.voter).count() {
            1 if state.hosts.len() > 1 => {
                "only one coordinator; add two more to tolerate the loss of one".to_owned()
            }
            voters if voters > 0 && voters.is_multiple_of(2) => {
                format!(
                    "{voters} coordinators tolerate no more failures than {}; use an odd number",
                    voters - 1
                )
            }
            _ => return,
        };
        found.advice(&view.platform, summary, "muster host add --coordinator USER@HOST");
    }
);

/// Nothing can be replicated without a quorum, so each coordinator also sends this problem itself.
#[must_use]
pub fn quorum_lost(stale: &Staleness, now: Timestamp) -> ProblemView {
    let what = match stale.cause {
        StaleCause::NoQuorum => "has no quorum",
        StaleCause::CannotCommit => "cannot commit changes",
        StaleCause::Behind => "is behind the leader",
    };
    let summary = format!("coordinator {} {what}", stale.coordinator);
    ProblemView {
        urgent: true,
        since: Some(Timestamp(now.0.saturating_sub(stale.waited_ms.0))),
        details: vec![WITHOUT_QUORUM.to_owned(), stale.hint(&[])],
        ..ProblemView::new(
            ProblemType::QuorumLost,
            "quorum",
            &stale.coordinator,
            summary,
            "muster status".to_owned(),
        )
    }
}
