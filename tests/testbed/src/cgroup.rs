//! Creates, limits, freezes and removes the hosts' cgroups, on cgroup v1, v2 and hybrid systems.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};

use crate::command::poll;

const MOUNTS: &str = "/proc/self/mounts";
const TREE: &str = "/sys/fs/cgroup";
/// The cgroup of a host's supervisor, Docker daemon and commands. Those of its containers are siblings.
const SYSTEM: &str = "sys";
/// The CPU weight of all hosts together, as a multiple of the default. It keeps a build from delaying their heartbeats.
const TESTBED_WEIGHT: u32 = 16;
/// The same for [`SYSTEM`]. Under systemd, dockerd, containerd and each client have the default weight.
const SYSTEM_WEIGHT: u32 = 5;

/// The cgroup trees of the machine.
pub struct Cgroups {
    /// Trees a process must join: all of v1, or the one of v2.
    joined: Vec<Hierarchy>,
    /// Every mounted tree. In hybrid mode, runc also creates directories in the v2 tree and does not remove them.
    all: Vec<PathBuf>,
    unified: bool,
}

struct Hierarchy {
    path: PathBuf,
    controllers: Vec<String>,
}

impl Hierarchy {
    fn controls(&self, controller: &str) -> bool {
        self.controllers.iter().any(|own| own == controller)
    }
}

impl Cgroups {
    pub fn detect() -> Result<Self> {
        let mounts = fs::read_to_string(MOUNTS).context("reading the mount table")?;
        Ok(Self::from_mounts(&mounts))
    }

    fn from_mounts(mounts: &str) -> Self {
        let mut joined = Vec::new();
        let mut all = Vec::new();
        let mut unified = false;
        for line in mounts.lines() {
            let mut fields = line.split(' ').skip(1);
            let (Some(path), Some(kind), Some(options)) = (fields.next(), fields.next(), fields.next())
            else {
                continue;
            };
            if !matches!(kind, "cgroup" | "cgroup2") || !path.starts_with(TREE) {
                continue;
            }
            let path = PathBuf::from(path);
            unified |= kind == "cgroup2" && path == Path::new(TREE);
            if kind == "cgroup" || path == Path::new(TREE) {
                let controllers = options.split(',').map(str::to_owned).collect();
                joined.push(Hierarchy { path: path.clone(), controllers });
            }
            all.push(path);
        }
        Self { joined, all, unified }
    }

    /// Whether a tree supports freezing.
    pub fn usable(&self) -> bool {
        self.unified || self.joined.iter().any(|tree| tree.controls("freezer"))
    }

    /// Creates the cgroups of a host. Idempotent.
    pub fn make(&self, top: &str, host: &str, memory_bytes: Option<u64>) -> Result<()> {
        for tree in &self.joined {
            let levels = [top.to_owned(), format!("{top}/{host}"), format!("{top}/{host}/{SYSTEM}")];
            for level in &levels {
                let dir = tree.path.join(level);
                fs::create_dir_all(&dir).with_context(|| format!("making cgroup {}", dir.display()))?;
                if tree.controls("cpuset") {
                    inherit_cpuset(&dir)?;
                }
            }
            let host_dir = tree.path.join(&levels[1]);
            if self.unified {
                for dir in [tree.path.clone(), tree.path.join(top), host_dir.clone()] {
                    enable_controllers(&dir);
                }
            }
            // A tree without the CPU controller has neither file.
            let (file, default) = if self.unified { ("cpu.weight", 100) } else { ("cpu.shares", 1_024) };
            for (dir, factor) in
                [(tree.path.join(top), TESTBED_WEIGHT), (host_dir.join(SYSTEM), SYSTEM_WEIGHT)]
            {
                let _ = fs::write(dir.join(file), (default * factor).to_string());
            }
            let Some(bytes) = memory_bytes else { continue };
            if self.unified {
                write(&host_dir.join("memory.max"), &bytes.to_string())?;
            } else if tree.controls("memory") {
                // Most kernels have this enabled already, or do not allow changing it.
                let _ = fs::write(host_dir.join("memory.use_hierarchy"), "1");
                write(&host_dir.join("memory.limit_in_bytes"), &bytes.to_string())?;
            }
        }
        Ok(())
    }

    /// A shell that joins the host's cgroups, and then executes the arguments that the caller adds.
    pub fn inside(&self, top: &str, host: &str) -> Command {
        let mut script = String::from("set -e; ");
        for file in self.join_files(top, host) {
            script.push_str(&format!("echo $$ > '{}'; ", file.display()));
        }
        script.push_str("exec \"$@\"");
        let mut command = Command::new("sh");
        command.args(["-c", &script, "sh"]);
        command
    }

    /// The files into which a process writes its id to be inside the host.
    fn join_files(&self, top: &str, host: &str) -> Vec<PathBuf> {
        let below = format!("{top}/{host}/{SYSTEM}/cgroup.procs");
        self.joined.iter().map(|tree| tree.path.join(&below)).collect()
    }

    /// Limits the reads and the writes per second of a host's daemons and commands on the device `MAJOR:MINOR`.
    pub fn limit_io(&self, top: &str, host: &str, device: &str, limit: Option<u32>) -> Result<()> {
        let tree = self.joined.iter().find(|tree| self.unified || tree.controls("blkio"));
        let dir = tree.context("no I/O controller on this machine")?.path.join(top).join(host).join(SYSTEM);
        if self.unified {
            let limit = limit.map_or_else(|| "max".to_owned(), |it| it.to_string());
            return write(&dir.join("io.max"), &format!("{device} riops={limit} wiops={limit}"));
        }
        let rule = format!("{device} {}", limit.unwrap_or(0));
        ["read", "write"]
            .iter()
            .try_for_each(|it| write(&dir.join(format!("blkio.throttle.{it}_iops_device")), &rule))
    }

    /// Freezes or thaws all processes below `top/host`, and waits for completion.
    pub fn freeze(&self, top: &str, host: &str, frozen: bool) -> Result<()> {
        let (file, word) = match (self.unified, frozen) {
            (true, true) => ("cgroup.freeze", "1"),
            (true, false) => ("cgroup.freeze", "0"),
            (false, true) => ("freezer.state", "FROZEN"),
            (false, false) => ("freezer.state", "THAWED"),
        };
        let dir = self.freezer(top, host).context("no freezer on this machine")?;
        write(&dir.join(file), word)?;
        poll(Duration::from_secs(5), || (self.is_frozen(top, host) == frozen).then_some(()))
            .with_context(|| format!("the freezer of {host} did not reach {word}"))
    }

    pub fn is_frozen(&self, top: &str, host: &str) -> bool {
        let Some(dir) = self.freezer(top, host) else { return false };
        if self.unified {
            let events = fs::read_to_string(dir.join("cgroup.events")).unwrap_or_default();
            return events.lines().any(|line| line == "frozen 1");
        }
        fs::read_to_string(dir.join("freezer.state")).is_ok_and(|state| state.trim() == "FROZEN")
    }

    /// Machine-wide ids of all processes below `path` (`top`, or `top/host`).
    pub fn processes(&self, path: &str) -> Vec<i32> {
        let mut found: Vec<i32> =
            self.joined.iter().flat_map(|tree| processes_below(&tree.path.join(path))).collect();
        found.sort_unstable();
        found.dedup();
        found
    }

    /// Kills all processes below `path`, and removes it.
    pub fn end(&self, path: &str, deadline: Duration) -> Result<()> {
        for pid in self.processes(path).into_iter().filter_map(Pid::from_raw) {
            // The process may have exited already.
            let _ = kill_process(pid, Signal::KILL);
        }
        self.remove(path, deadline)
    }

    /// Removes `path` from every tree. Fails if it still has processes after `deadline`.
    pub fn remove(&self, path: &str, deadline: Duration) -> Result<()> {
        poll(deadline, || {
            for tree in &self.all {
                // Retried, because killed processes take a moment to leave their cgroup.
                let _ = remove_tree(&tree.join(path));
            }
            self.existing(path).is_empty().then_some(())
        })
        .with_context(|| format!("cgroup {path} does not go away"))
    }

    /// Folders of `path` that exist, in any tree.
    pub fn existing(&self, path: &str) -> Vec<PathBuf> {
        self.all.iter().map(|tree| tree.join(path)).filter(|dir| dir.exists()).collect()
    }

    fn freezer(&self, top: &str, host: &str) -> Option<PathBuf> {
        let tree = self.joined.iter().find(|tree| self.unified || tree.controls("freezer"))?;
        Some(tree.path.join(top).join(host))
    }
}

/// Applies `CPUWeight=` inside a host. With cgroup v1, the unit gets a sibling of [`SYSTEM`] in the CPU tree only. With v2 it
/// must stay where the I/O limit applies, so all of [`SYSTEM`] gets at least its weight.
pub fn weigh_unit(unit: &str, process: u32, weight: u32) -> Result<()> {
    let (cgroups, own) = (Cgroups::detect()?, fs::read_to_string("/proc/self/cgroup")?);
    let tree = cgroups.joined.iter().find(|tree| cgroups.unified || tree.controls("cpu"));
    let path = own.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        (cgroups.unified || controllers.split(',').any(|name| name == "cpu")).then_some(path)
    });
    let system = tree.zip(path).map(|(tree, path)| tree.path.join(path)).context("no CPU controller")?;
    if cgroups.unified {
        let present: u32 = fs::read_to_string(system.join("cpu.weight"))?.trim().parse()?;
        return write(&system.join("cpu.weight"), &present.max(weight).to_string());
    }
    let dir = system.with_file_name(format!("{unit}.service"));
    fs::create_dir_all(&dir)?;
    write(&dir.join("cpu.shares"), &(weight * 1_024 / 100).to_string())?;
    write(&dir.join("cgroup.procs"), &process.to_string())
}

fn inherit_cpuset(dir: &Path) -> Result<()> {
    for file in ["cpuset.cpus", "cpuset.mems"] {
        let own = dir.join(file);
        if fs::read_to_string(&own).is_ok_and(|value| value.trim().is_empty()) {
            let parent = dir.parent().unwrap_or(dir).join(file);
            let value =
                fs::read_to_string(&parent).with_context(|| format!("reading {}", parent.display()))?;
            write(&own, value.trim())?;
        }
    }
    Ok(())
}

fn enable_controllers(dir: &Path) {
    for controller in ["cpu", "memory", "pids", "io", "cpuset"] {
        // Controllers that the machine does not delegate are optional.
        let _ = fs::write(dir.join("cgroup.subtree_control"), format!("+{controller}"));
    }
}

fn processes_below(dir: &Path) -> Vec<i32> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let own = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
    let mut found: Vec<i32> = own.lines().filter_map(|line| line.parse().ok()).collect();
    for entry in entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        found.extend(processes_below(&entry.path()));
    }
    found
}

fn remove_tree(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)?.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_tree(&entry.path())?;
        }
    }
    fs::remove_dir(dir)
}

fn write(file: &Path, value: &str) -> Result<()> {
    fs::write(file, value).with_context(|| format!("writing {value} to {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hybrid_joins_v1_and_cleans_both() {
        let mounts = "tmpfs /sys/fs/cgroup tmpfs rw 0 0\n\
            cgroup /sys/fs/cgroup/cpu,cpuacct cgroup rw,relatime,cpu,cpuacct 0 0\n\
            cgroup /sys/fs/cgroup/freezer cgroup rw,freezer 0 0\n\
            cgroup /sys/fs/cgroup/systemd cgroup rw,name=systemd 0 0\n\
            cgroup2 /sys/fs/cgroup/unified cgroup2 rw 0 0\n\
            cgroup /other/place cgroup rw,memory 0 0\n";
        let cgroups = Cgroups::from_mounts(mounts);
        assert!(!cgroups.unified && cgroups.usable());
        assert_eq!(cgroups.joined.len(), 3);
        assert_eq!(cgroups.all.len(), 4);
        assert_eq!(cgroups.freezer("p", "h"), Some(PathBuf::from("/sys/fs/cgroup/freezer/p/h")));
    }

    #[test]
    fn unified_joins_the_one_tree() {
        let cgroups = Cgroups::from_mounts("cgroup2 /sys/fs/cgroup cgroup2 rw,nosuid 0 0\n");
        assert!(cgroups.unified && cgroups.usable());
        assert_eq!(cgroups.join_files("p", "h"), [PathBuf::from("/sys/fs/cgroup/p/h/sys/cgroup.procs")]);
    }
}
