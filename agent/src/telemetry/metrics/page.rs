//! The agent's own metrics and readiness.

use muster_runtime::metrics::{Page, flag};
use muster_runtime::simulated;

use super::usage::Cgroups;
use crate::shared::Shared;
use crate::storage::disk::Disk;
use crate::telemetry::Context;

/// Why the agent cannot carry out new plans, if it cannot.
pub fn not_ready(shared: &Shared) -> Option<&'static str> {
    if !shared.state().engine.answering {
        return Some("Docker is not responding");
    }
    (!shared.is_connected()).then_some("not connected to the leader")
}

/// The encoded page.
pub async fn of(context: &Context, cgroups: &Cgroups) -> String {
    let shared = &context.shared;
    let (docker_up, containers) = {
        let state = shared.state();
        (state.engine.answering, state.seen.clone())
    };
    let total = containers.len();
    let running: Vec<_> = containers.into_iter().filter(|container| container.running()).collect();
    let members = cgroups.of(shared, &running, docker_up).await;
    let (connected, generation) = (shared.is_connected(), shared.generation().counter);
    let (counters, disk) = (context.counters.clone(), Disk::new(&context.state));
    let page = simulated::blocking(move || {
        let mut page = Page::of_process();
        page.set(
            "muster_agent_connected",
            "Whether the leader acknowledges its heartbeats.",
            flag(connected),
        );
        page.set("muster_agent_docker_up", "Whether Docker responds.", flag(docker_up));
        page.set("muster_agent_plan_generation", "The counter of its host plan.", generation as f64);
        for (state, count) in [("running", running.len()), ("stopped", total - running.len())] {
            let labels = vec![("state", state.to_owned())];
            page.add("muster_agent_members", "Containers of members on this host.", labels, count as f64);
        }
        if let Ok(fill) = disk.fill() {
            page.set(
                "muster_agent_disk_size_bytes",
                "Size of the disk with the members' data.",
                fill.bytes as f64,
            );
            page.set("muster_agent_disk_free_bytes", "Free space on that disk.", fill.free as f64);
        }
        for (_, slot, cgroup) in &members {
            cgroup.add_to(&mut page, slot);
        }
        counters.add_to(&mut page);
        page.encode()
    });
    page.await.unwrap_or_default()
}
