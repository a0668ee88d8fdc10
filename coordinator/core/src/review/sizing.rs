//! Compares the hosts with what a spec needs, and with what it says that it is sized for.

use muster_model::spec::{PlatformSpec, Size, SizedFor};
use muster_model::view::{PlanSection, PlanView};

use crate::facts::layout_of;
use crate::placement::scheduler::MEMORY_RESERVED;
use crate::state::{Host, State};

/// The kernel and the file system take a part of what a provider advertises.
const TOLERATED_PERCENT: u64 = 90;

/// Adds the shortages to a plan; `after` is the state once the spec is applied. None of them refuses it.
pub fn review(after: &State, spec: &PlatformSpec, view: &mut PlanView) {
    let Some(sized) = &spec.sized_for else { return };
    let mut hosts: Vec<&Host> = after.hosts.values().collect();
    hosts.sort_by_key(|host| &host.name);
    if let Some(wanted) = sized.hosts.filter(|wanted| hosts.len() < wanted.get() as usize) {
        let line = format!("hosts: {}, sized for {wanted}; add more with `muster host add`", hosts.len());
        view.note(PlanSection::SHORTAGE, line);
    }
    // A host that has just joined has not reported its size.
    for host in hosts.iter().filter(|host| host.facts.memory_bytes > 0) {
        let lacks = lacks(host, sized);
        if !lacks.is_empty() {
            view.note(PlanSection::SHORTAGE, format!("{}: {}", host.name, lacks.join("; ")));
        }
    }
    let offered: u64 = hosts.iter().map(|host| host.facts.memory_bytes.saturating_sub(MEMORY_RESERVED)).sum();
    let layouts = after.services.iter().filter_map(|(name, service)| layout_of(name, service));
    let needed = layouts.fold(0_u64, |sum, layout| {
        sum.saturating_add(layout.limits.memory_bytes.saturating_mul(layout.slots.into()))
    });
    if needed > offered {
        let line = format!(
            "memory: the members' limits add up to {}, and the hosts offer {}; lower `resources.memory`, or add hosts",
            gigabytes(needed),
            gigabytes(offered)
        );
        view.note(PlanSection::SHORTAGE, line);
    }
}

fn lacks(host: &Host, sized: &SizedFor) -> Vec<String> {
    let cpus = host.facts.cpu_millis / 1_000;
    let cpus = sized
        .cpus
        .filter(|wanted| cpus < wanted.get().into())
        .map(|wanted| format!("{cpus} vCPU, sized for {wanted}"));
    let bytes = |what: &str, has: u64, wanted: Option<Size>| {
        let wanted = wanted.filter(|wanted| has < wanted.0 / 100 * TOLERATED_PERCENT)?;
        Some(format!("{} of {what}, sized for {}", gigabytes(has), gigabytes(wanted.0)))
    };
    let memory = bytes("memory", host.facts.memory_bytes, sized.memory);
    [cpus, memory, bytes("disk", host.facts.disk_bytes, sized.disk)].into_iter().flatten().collect()
}

pub fn gigabytes(bytes: u64) -> String {
    format!("{:.1} GB", bytes as f64 / 1e9).replace(".0 ", " ")
}
