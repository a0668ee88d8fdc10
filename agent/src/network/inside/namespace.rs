//! Finds a container's network namespace through the cgroups of processes. Docker reports a pid only once the container's
//! command runs, and that may send a query immediately.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const OURS: &str = "/proc/self";

/// A network namespace, held open so that its inode number is not reused.
#[derive(Debug)]
pub struct Namespace {
    file: File,
    number: u64,
    /// The `/proc` directory of the process through which it was found.
    process: PathBuf,
}

impl PartialEq for Namespace {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Namespace {
    /// The namespace of a container. `None` until it has a process and its loopback device is up.
    pub fn of(container: &str) -> Option<Self> {
        let processes = fs::read_dir("/proc").ok()?.flatten().map(|entry| entry.path());
        let belongs = |process: &PathBuf| {
            fs::read_to_string(process.join("cgroup")).is_ok_and(|groups| groups.contains(container))
        };
        processes.filter(belongs).find_map(Self::of_process)
    }

    // A container's first process starts in the host's namespace, where the agent must not listen. The user namespace is
    // checked too: any user can name a cgroup after a container, but needs a new user namespace for a network namespace.
    fn of_process(process: PathBuf) -> Option<Self> {
        let file = File::open(process.join("ns/net")).ok()?;
        let (number, ours) = (file.metadata().ok()?.ino(), Path::new(OURS));
        let apart = number != number_of(ours, "net")?;
        let by_root = number_of(&process, "user") == number_of(ours, "user");
        (apart && by_root && has_loopback(&process)).then_some(Self { file, number, process })
    }

    /// Whether the process through which it was found is still in it.
    pub fn is_in_use(&self) -> bool {
        number_of(&self.process, "net") == Some(self.number)
    }

    /// A path at which another process can open it.
    pub fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.file.as_raw_fd())
    }
}

/// Whether 127.0.0.1 is configured. A socket can be bound earlier, but then always replies from the wrong address.
fn has_loopback(process: &Path) -> bool {
    fs::read_to_string(process.join("net/fib_trie")).is_ok_and(|routes| routes.contains("127.0.0.1"))
}

fn number_of(process: &Path, kind: &str) -> Option<u64> {
    Some(fs::metadata(process.join("ns").join(kind)).ok()?.ino())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hosts_namespace_is_rejected() {
        assert_eq!(Namespace::of_process(OURS.into()), None);
    }
}
