//! The problems of hosts and coordinators.

use std::net::SocketAddr;

use muster_model::ids::Name;
use muster_model::observed::{DISK_FULL, DISK_NEARLY_FULL, TRIAL_FAILED};
use muster_model::view::{PlatformView, ProblemType, ProblemView};

use crate::facts::mass_failure_hold;
use crate::state::{Host, State};

/// The id of a host's outage, whatever its type.
pub fn id(host: &Host) -> String {
    format!("host/{}", host.name)
}

/// Whether it has failed. A host that has never connected, or is in maintenance, has not.
pub fn has_failed(host: &Host) -> bool {
    host.boot.is_some() && !host.resting && !(host.is_up() && host.engine.0)
}

/// The host that failed last among those of a service and its children.
pub fn lost_by<'a>(state: &'a State, root: &Name) -> Option<&'a Host> {
    let members = state.family(root).flat_map(|(name, _)| state.members.of(name));
    members
        .filter_map(|(_, row)| state.hosts.get(&row.host))
        .filter(|host| has_failed(host))
        .max_by_key(|host| host.since)
}

pub fn all(state: &State, view: &PlatformView) -> Vec<ProblemView> {
    let hold = mass_failure_hold(state);
    let mut problems: Vec<_> =
        state.hosts.values().filter(|host| has_failed(host)).map(|host| outage(host, hold.clone())).collect();
    problems.extend(state.hosts.values().filter_map(full_disk));
    problems.extend(state.hosts.values().filter_map(failed_trial));
    problems.extend(crate::problems::holds::problems(state, view.at));
    for one in view.coordinators.iter().filter(|one| one.voter && one.reachable == Some(false)) {
        let address = one.endpoint.parse::<SocketAddr>().ok().map(|address| address.ip());
        let host = state.hosts.values().find(|host| Some(host.address) == address);
        let summary = format!("coordinator {} is unreachable", one.endpoint);
        problems.extend(host.is_none_or(|host| !host.resting).then(|| ProblemView {
            cause: host.filter(|host| has_failed(host)).map(id),
            ..ProblemView::new(
                ProblemType::CoordinatorDown,
                "coordinator",
                &one.endpoint,
                summary,
                "muster coordinator ls".to_owned(),
            )
        }));
    }
    problems
}

fn outage(host: &Host, hold: Option<String>) -> ProblemView {
    let name = host.name.as_str();
    let (code, what, since, why) = match &host.impaired {
        Some(impaired) => (ProblemType::HostImpaired, "impaired", host.since, impaired.cause.text()),
        None if host.is_up() => {
            (ProblemType::HostImpaired, "impaired", host.engine.1, "its Docker does not respond")
        }
        None => (
            ProblemType::HostDown,
            "down",
            host.since,
            "its agent sends no heartbeats; check that the server is running",
        ),
    };
    ProblemView {
        id: id(host),
        urgent: true,
        since: Some(since),
        details: [why.to_owned()].into_iter().chain(hold).collect(),
        ..ProblemView::new(
            code,
            "host",
            name,
            format!("host {name} is {what}"),
            format!("muster explain {name}"),
        )
    }
}

fn full_disk(host: &Host) -> Option<ProblemView> {
    let condition =
        host.conditions.iter().find(|it| [DISK_FULL, DISK_NEARLY_FULL].contains(&it.code.as_str()))?;
    let (name, urgent) = (host.name.as_str(), condition.code == DISK_FULL);
    let summary = format!("the disk of host {name} is {}full", if urgent { "" } else { "nearly " });
    Some(ProblemView {
        urgent,
        details: vec![condition.text.clone()],
        ..ProblemView::new(ProblemType::DiskFull, "disk", name, summary, "muster data ls".to_owned())
    })
}

fn failed_trial(host: &Host) -> Option<ProblemView> {
    let (name, condition) = (host.name.as_str(), host.conditions.iter().find(|it| it.code == TRIAL_FAILED)?);
    let summary = format!("containers do not work correctly on host {name}");
    Some(ProblemView {
        details: vec![condition.text.clone()],
        ..ProblemView::new(
            ProblemType::HostImpaired,
            "trial",
            name,
            summary,
            format!("muster explain {name}"),
        )
    })
}
