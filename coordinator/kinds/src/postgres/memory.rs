//! How a member's memory is divided: the size of `/dev/shm`, and warnings about settings that cannot fit.

use muster_model::spec::{ServiceSpec, Size};

use super::defaults_1;
use super::settings::Settings;
use super::{parameters, render};
use crate::kind::parts::{self, MIB};
use crate::kind::settings::Fields;

const SHM_MAX: u64 = 64 << 30;
/// The minimum memory for Patroni and the server's background processes.
const OWN: u64 = 96 * MIB;
/// The private memory of an idle session.
const SESSION: u64 = MIB;

/// Reads `shm_size`.
pub fn read_shm(fields: &mut Fields<'_>) -> Option<u64> {
    let size: Size = fields.get("shm_size", "write a size, for example 1GiB")?;
    if (16 * MIB..=SHM_MAX).contains(&size.0) {
        return Some(size.0);
    }
    fields.problem("shm_size", format!("{size} is out of range"), "write 16MiB to 64GiB");
    None
}

/// The memory limit, and the parameters that use it up.
struct Budget<'a> {
    limit: u64,
    settings: &'a Settings,
}

impl<'a> Budget<'a> {
    fn of(spec: &ServiceSpec, settings: &'a Settings) -> Self {
        Self { limit: parts::limits(spec, &render::LIMITS).memory_bytes, settings }
    }

    fn number(&self, name: &str) -> Option<f64> {
        parameters::amount(name, self.settings.parameters.get(name)?)
    }

    fn integer(&self, name: &str, default: u64) -> u64 {
        self.number(name).map_or(default, |number| number as u64)
    }

    fn shared_buffers(&self) -> u64 {
        self.integer("shared_buffers", self.limit / 4)
    }

    /// What is left for sessions beside these buffers.
    fn left(&self, shared_buffers: u64) -> u64 {
        self.limit.saturating_sub(shared_buffers).saturating_sub(OWN.max(self.limit / 8))
    }

    /// The most that one hash join takes, with its parallel workers.
    fn one_join(&self) -> u64 {
        let processes = self.integer("max_parallel_workers_per_gather", 2).saturating_add(1);
        let each =
            self.integer("work_mem", 4 * MIB) as f64 * self.number("hash_mem_multiplier").unwrap_or(2.0);
        (each as u64).saturating_mul(processes)
    }
}

/// The size of `/dev/shm`, which holds the hash tables of parallel queries and of parallel index builds.
///
/// Only what is used counts against the memory limit, and any session can raise `work_mem`, so it may take all that the
/// buffers leave. Beyond that, a failed query is better than a killed server.
pub fn shm_bytes(spec: &ServiceSpec, settings: &Settings) -> u64 {
    let budget = Budget::of(spec, settings);
    let first = render::LIMITS.shm_bytes.max(budget.limit / 4);
    // Smaller buffers do not change the container.
    let left = budget.left(budget.shared_buffers().max(budget.limit / 4)) / MIB * MIB;
    let derived = if defaults_1::has_small_shm(settings.defaults) { first } else { first.max(left) };
    settings.shm_size.unwrap_or(derived)
}

/// Lines for the member's own parameters in `patroni.yml`, which take precedence over the dynamic ones. A container with a
/// new memory limit then starts with the matching buffers, and needs no second restart.
pub fn local_parameters(spec: &ServiceSpec, settings: &Settings) -> String {
    if defaults_1::lacks_local_buffers(settings.defaults)
        || settings.parameters.contains_key("shared_buffers")
    {
        return String::new();
    }
    format!("\n    shared_buffers: {}MB", Budget::of(spec, settings).shared_buffers() / MIB)
}

/// Settings with which the kernel is likely to kill a backend, which ends all sessions.
pub fn warnings(spec: &ServiceSpec, settings: &Settings) -> Vec<String> {
    let budget = Budget::of(spec, settings);
    let left = budget.left(budget.shared_buffers());
    let is_written = |names: &[&str]| names.iter().any(|name| settings.parameters.contains_key(*name));
    let connections = budget.integer("max_connections", 100);
    let sessions =
        connections.saturating_mul(SESSION.saturating_add(budget.integer("work_mem", 4 * MIB) / 10));
    let maintenance = budget.integer("maintenance_work_mem", 0);
    let needs = [
        (
            budget.one_join(),
            is_written(&["work_mem"]),
            "one parallel hash join with this `work_mem`".to_owned(),
        ),
        (
            sessions,
            is_written(&["work_mem", "max_connections"]),
            format!("{connections} connections, if a tenth of them use `work_mem` at once,"),
        ),
        (maintenance, true, "one index build with this `maintenance_work_mem`".to_owned()),
        (settings.shm_size.unwrap_or(0), true, "a full `shm_size`".to_owned()),
    ];
    let limit = Size(budget.limit);
    let remedy = "a backend that is killed for memory ends all sessions, so lower the setting or raise `resources.memory`";
    if left == 0 {
        return vec![format!(
            "`shared_buffers` leaves nothing of the {limit} of memory for sessions; {remedy}"
        )];
    }
    let worst = needs.into_iter().filter(|(bytes, written, _)| *written && *bytes > left).max();
    let line = |(bytes, _, what): (u64, bool, String)| {
        format!(
            "{what} can take {} MiB, but {} MiB of {limit} are left for sessions; {remedy}",
            bytes / MIB,
            left / MIB
        )
    };
    worst.map(line).into_iter().collect()
}
