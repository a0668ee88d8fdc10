//! CPU and memory of members, read from their cgroups. Docker is asked once per container, for its process.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_model::ids::{MemberId, Slot};
use muster_model::view::Usage;
use muster_runtime::metrics::Page;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::container::status::ContainerStatus;
use crate::shared::Shared;

const ROOT: &str = "/sys/fs/cgroup";
/// How long one scrape waits for Docker in all. Containers that are left out appear in a later scrape.
const LOOKUPS_WITHIN: Duration = Duration::from_secs(2);
/// The time over which `muster top` averages CPU use.
const WINDOW: Duration = Duration::from_millis(500);
/// Cgroup v1 reports the absence of a memory limit as a number near 2^63.
const UNLIMITED: f64 = 1e18;

/// The cgroups of running containers, by container id.
#[derive(Default)]
pub struct Cgroups(Mutex<BTreeMap<String, Cgroup>>);

impl Cgroups {
    /// Those of these containers.
    pub async fn of(
        &self,
        shared: &Shared,
        running: &[ContainerStatus],
        docker_up: bool,
    ) -> Vec<(MemberId, Slot, Cgroup)> {
        let deadline = Instant::now() + LOOKUPS_WITHIN;
        let mut known = self.0.lock().await;
        known.retain(|id, _| running.iter().any(|container| container.id == *id));
        for container in running.iter().filter(|_| docker_up) {
            if !known.contains_key(&container.id)
                && let Ok(Ok(process)) =
                    timeout_at(deadline, shared.runtime.first_process(&container.id)).await
                && let Ok(groups) = fs::read_to_string(format!("/proc/{process}/cgroup"))
                && let Some(cgroup) = Cgroup::parse(Path::new(ROOT), &groups)
            {
                known.insert(container.id.clone(), cgroup);
            }
        }
        running
            .iter()
            .filter_map(|one| Some((one.member, one.slot.clone(), known.get(&one.id)?.clone())))
            .collect()
    }

    /// What the running members use now.
    pub async fn measure(&self, shared: &Shared) -> BTreeMap<MemberId, Usage> {
        let (docker_up, mut running) = {
            let state = shared.state();
            (state.engine.answering, state.seen.clone())
        };
        running.retain(ContainerStatus::running);
        let members = self.of(shared, &running, docker_up).await;
        let before: Vec<_> = members.iter().map(|(.., cgroup)| (cgroup.read().cpu, Instant::now())).collect();
        tokio::time::sleep(WINDOW).await;
        let measured = members.iter().zip(before).filter_map(|((member, _, cgroup), (cpu, at))| {
            let now = cgroup.read();
            let cores = (now.cpu? - cpu?) / at.elapsed().as_secs_f64();
            Some((
                *member,
                Usage { cpu_millis: (cores * 1e3).round() as u32, memory_bytes: now.memory? as u64 },
            ))
        });
        measured.collect()
    }
}

/// CPU time in seconds, and memory and its limit in bytes, as far as they can be read.
struct Reading {
    cpu: Option<f64>,
    memory: Option<f64>,
    limit: Option<f64>,
}

/// The directories of one container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cgroup {
    V1 { cpu: PathBuf, memory: PathBuf },
    V2(PathBuf),
}

impl Cgroup {
    /// Reads `/proc/PID/cgroup`.
    fn parse(root: &Path, groups: &str) -> Option<Self> {
        let directory = |controller: &str| {
            groups.lines().find_map(|line| {
                let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
                let matches = controllers.split(',').any(|name| name == controller) && path != "/";
                matches.then(|| root.join(controller).join(path.trim_start_matches('/')))
            })
        };
        match directory("cpuacct").zip(directory("memory")) {
            Some((cpu, memory)) => Some(Self::V1 { cpu, memory }),
            None => directory("").map(Self::V2),
        }
    }

    fn read(&self) -> Reading {
        let (cpu, used, inactive, limit) = match self {
            Self::V1 { cpu, memory } => (
                number(cpu, "cpuacct.usage", "").map(|nanos| nanos / 1e9),
                number(memory, "memory.usage_in_bytes", ""),
                number(memory, "memory.stat", "total_inactive_file "),
                number(memory, "memory.limit_in_bytes", "").filter(|limit| *limit < UNLIMITED),
            ),
            Self::V2(group) => (
                number(group, "cpu.stat", "usage_usec ").map(|micros| micros / 1e6),
                number(group, "memory.current", ""),
                number(group, "memory.stat", "inactive_file "),
                number(group, "memory.max", ""),
            ),
        };
        let memory = used.map(|used| (used - inactive.unwrap_or_default()).max(0.0));
        Reading { cpu, memory, limit }
    }

    /// Adds the values that can be read.
    pub fn add_to(&self, page: &mut Page, slot: &Slot) {
        let Reading { cpu, memory, limit } = self.read();
        for (name, help, value) in [
            ("muster_member_cpu_seconds_total", "CPU time of a member's container.", cpu),
            ("muster_member_memory_bytes", "Its memory, without the inactive file cache.", memory),
            ("muster_member_memory_limit_bytes", "Its memory limit.", limit),
        ] {
            let Some(value) = value else { continue };
            page.add(
                name,
                help,
                vec![("service", slot.service.to_string()), ("slot", slot.to_string())],
                value,
            );
        }
    }
}

/// The number after `key` on a line of a file.
fn number(directory: &Path, file: &str, key: &str) -> Option<f64> {
    let text = fs::read_to_string(directory.join(file)).ok()?;
    text.lines().find_map(|line| line.strip_prefix(key))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use muster_model::ids::Name;

    use super::*;

    fn page(groups: &str, files: &[(&str, &str)]) -> String {
        let root = tempfile::tempdir().unwrap();
        for (file, content) in files {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        let mut page = Page::default();
        let slot = Slot { service: Name::new("web").unwrap(), index: 2 };
        Cgroup::parse(root.path(), groups).unwrap().add_to(&mut page, &slot);
        page.encode().lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn both_cgroup_versions_give_the_same_series() {
        let v2 = [
            ("docker/c/cpu.stat", "usage_usec 1500000\nuser_usec 7\n"),
            ("docker/c/memory.current", "5000\n"),
            ("docker/c/memory.stat", "active_file 9\ninactive_file 1000\n"),
            ("docker/c/memory.max", "max\n"),
        ];
        let v1 = [
            ("cpuacct/docker/c/cpuacct.usage", "1500000000\n"),
            ("memory/docker/c/memory.usage_in_bytes", "5000\n"),
            ("memory/docker/c/memory.stat", "inactive_file 9\ntotal_inactive_file 1000\n"),
            ("memory/docker/c/memory.limit_in_bytes", "9223372036854771712\n"),
        ];
        let expected = "muster_member_cpu_seconds_total{service=\"web\",slot=\"web/2\"} 1.5\n\
                        muster_member_memory_bytes{service=\"web\",slot=\"web/2\"} 4000.0";
        assert_eq!(page("0::/docker/c\n", &v2), expected);
        assert_eq!(page("5:memory:/docker/c\n3:cpu,cpuacct:/docker/c\n0::/\n", &v1), expected);
    }

    #[test]
    fn the_whole_host_is_never_taken_for_a_member() {
        assert_eq!(Cgroup::parse(Path::new(ROOT), "0::/\n"), None);
    }
}
