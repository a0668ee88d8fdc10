//! The automatic repairs that wait, as problems: what waits, until when, and the command that ends the wait.

use muster_model::ids::HostId;
use muster_model::time::Timestamp;
use muster_model::view::{Handling, ProblemType, ProblemView};

use crate::facts::copies::Group;
use crate::facts::holds::{FAILOVER_PERIOD, FAILOVERS_MAX, awaited_until, failover_limits};
use crate::facts::{kind_of, service_facts};
use crate::state::{Host, State};

const RELEASE: &str = "muster host release-hold";

/// Each with its explanation as its only detail.
pub fn problems(state: &State, now: Timestamp) -> Vec<ProblemView> {
    let mut problems: Vec<_> =
        state.hosts.iter().filter_map(|(id, host)| outage(state, id, host, now)).collect();
    for name in state.services.keys() {
        let limits = failover_limits(state, name, now).into_iter().map(|(cause, until)| {
            let (code, left) = (cause.code(), until.since(now));
            let summary = format!("{name} has failed over {FAILOVERS_MAX} times within {FAILOVER_PERIOD} for `{code}`");
            let group = format!("failover-limit/{code}");
            ProblemView {
                details: vec![format!(
                    "its own load may be the cause, so it does not fail over for this fault in the next {left}; to allow it \
                     now, run `{RELEASE}`"
                )],
                ..ProblemView::new(ProblemType::RepairDeferred, &group, name.as_str(), summary, RELEASE.to_owned())
            }
        });
        problems.extend(limits);
    }
    problems
}

/// The lines in `muster status`.
pub fn notices(state: &State, now: Timestamp) -> impl Iterator<Item = String> {
    problems(state, now)
        .into_iter()
        .map(|problem| format!("{}: {}", problem.summary, problem.details.concat()))
}

fn outage(state: &State, id: &HostId, host: &Host, now: Timestamp) -> Option<ProblemView> {
    let until = awaited_until(state, id).filter(|until| now < *until)?;
    let waiting = state.roles_on(id).into_iter().filter(|name| {
        let standbys = Group::with_standby(state, name, std::slice::from_ref(id));
        let fencing = state.services.get(name).and_then(kind_of).and_then(|kind| kind.fencing());
        standbys.iter().any(|(group, _)| group.is_armed(host.lost_at.unwrap_or(now)).is_ok())
            || fencing
                .zip(service_facts(state, name, now))
                .is_some_and(|(kind, it)| kind.waits_after_outage(&it))
    });
    let waiting = waiting.map(|name| name.to_string()).reduce(|all, name| format!("{all}, {name}"))?;
    let summary = format!(
        "host {} has not returned from the outage, and has the latest writes of {waiting}",
        host.name
    );
    Some(ProblemView {
        urgent: true,
        since: host.awaited_since,
        handling: Handling::Repairing,
        details: vec![format!(
            "the failover waits another {} for it; to fail over now without those writes, run `{RELEASE}`",
            until.since(now)
        )],
        ..ProblemView::new(
            ProblemType::RepairDeferred,
            "outage-wait",
            host.name.as_str(),
            summary,
            RELEASE.to_owned(),
        )
    })
}
