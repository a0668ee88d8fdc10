//! The series of hosts and operations.

use super::Samples;
use crate::facts::mass_failure_hold;
use crate::state::State;

pub fn add(samples: &mut Samples, state: &State) {
    for (_, host) in state.hosts.iter().filter(|(id, _)| !state.awaited.hosts.contains(*id)) {
        let name = ("host", host.name.as_str());
        let mut of = samples.with(&[name]);
        of.flag("muster_host_up", "0 once the host is declared down.", host.is_up());
        of.flag("muster_host_maintenance", "Whether it is in maintenance.", host.is_in_maintenance());
        // What a silent host last reported says nothing about it now.
        if !host.is_up() {
            continue;
        }
        of.flag("muster_host_docker_up", "Whether its Docker responds.", host.engine.0);
        if host.facts.disk_bytes > 0 {
            let free = f64::from(host.facts.disk_free_percent) / 100.0;
            of.value(
                "muster_host_disk_free_ratio",
                "The free share of the disk with its members' data.",
                free,
            );
        }
        for condition in &host.conditions {
            let mut of = samples.with(&[name, ("code", &condition.code)]);
            of.flag("muster_host_condition", "A problem that the host's agent reports.", true);
        }
    }
    let open = state.operations.iter().filter(|(_, operation)| operation.outcome.is_none());
    let mut all = samples.with(&[]);
    all.flag(
        "muster_replacements_held",
        "Whether the mass-failure hold is active.",
        mass_failure_hold(state).is_some(),
    );
    all.count("muster_operations_running", "Operations that have not ended.", open.clone().count());
    for (id, operation) in open {
        let Some(needs) = &operation.needs_operator else { continue };
        let (id, kind, service) = (id.to_string(), operation.kind.title(), operation.service.as_str());
        let labels =
            [("operation", id.as_str()), ("kind", kind), ("service", service), ("code", needs.reason.code())];
        samples.with(&labels).flag(
            "muster_operation_needs_operator",
            "An operation that waits for an operator.",
            true,
        );
    }
}
