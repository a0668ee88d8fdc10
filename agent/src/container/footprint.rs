//! Where a running container writes, from `/proc`. None of it needs Docker, which can be slow while a disk is saturated.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::statfs;
use rustix::process::{Pid, Signal, kill_process};

use super::freezer;

/// `TMPFS_MAGIC`, which also covers shared memory.
const TMPFS: u16 = 0x1994;

/// The first process of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Footprint {
    pub container: String,
    pub process: u32,
}

/// The files that a container's processes have open, by their paths in the container.
#[derive(Debug, Default)]
pub struct OpenFiles {
    /// Those that are open for writing.
    pub written: Vec<PathBuf>,
    /// Those that are deleted, with their allocated bytes. No walk finds them.
    pub deleted: Vec<(PathBuf, u64)>,
}

impl Footprint {
    /// False once the process has ended, even if its ID has been reused.
    fn is_alive(&self) -> bool {
        fs::read_to_string(format!("/proc/{}/cgroup", self.process))
            .is_ok_and(|groups| groups.contains(&self.container))
    }

    /// Kills all processes of the container. Returns false if it was not found.
    #[must_use]
    pub fn kill(&self) -> bool {
        let process = i32::try_from(self.process).ok().and_then(Pid::from_raw).filter(|_| self.is_alive());
        process.is_some_and(|process| kill_process(process, Signal::KILL).is_ok())
    }

    /// The upper directory of its root file system, with `overlay2` and with the containerd image store.
    #[must_use]
    pub fn writable_layer(&self, docker_root: &Path) -> Option<PathBuf> {
        let mounts = fs::read_to_string(format!("/proc/{}/mountinfo", self.process)).ok()?;
        // For an image with very many layers, overlay2 uses relative paths.
        Some(docker_root.join("overlay2").join(upper_directory(&mounts).filter(|_| self.is_alive())?))
    }

    fn processes(&self) -> Vec<PathBuf> {
        let switch = freezer::switch(self.process).ok().filter(|_| self.is_alive());
        let list = switch.and_then(|switch| fs::read_to_string(switch.with_file_name("cgroup.procs")).ok());
        list.unwrap_or_default().lines().map(|process| Path::new("/proc").join(process)).collect()
    }

    /// The bytes that its present processes and their past children have written to files.
    #[must_use]
    pub fn bytes_written(&self) -> u64 {
        let of = |process: &PathBuf| {
            let counters = fs::read_to_string(process.join("io")).ok()?;
            counters.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse::<u64>().ok())
        };
        self.processes().iter().filter_map(of).sum()
    }

    #[must_use]
    pub fn open_files(&self) -> OpenFiles {
        open_files(&self.processes())
    }
}

fn open_files(processes: &[PathBuf]) -> OpenFiles {
    let (mut written, mut deleted) = (BTreeMap::new(), BTreeMap::new());
    for link in processes.iter().flat_map(|process| fs::read_dir(process.join("fd"))).flatten().flatten() {
        let Some(path) = fs::read_link(link.path()).ok().filter(|path| path.is_absolute()) else { continue };
        // A granted host path is read-only, and can be on a network file system that hangs.
        if !link.metadata().is_ok_and(|it| it.mode() & 0o200 != 0) {
            continue;
        }
        let Some(file) = fs::metadata(link.path()).ok().filter(fs::Metadata::is_file) else { continue };
        if file.nlink() > 0 {
            written.insert((file.dev(), file.ino()), path);
        } else if statfs(link.path()).is_ok_and(|system| u16::try_from(system.f_type) != Ok(TMPFS)) {
            deleted.insert((file.dev(), file.ino()), (path, file.blocks() * 512));
        }
    }
    OpenFiles { written: written.into_values().collect(), deleted: deleted.into_values().collect() }
}

fn upper_directory(mountinfo: &str) -> Option<String> {
    let root = mountinfo.lines().rfind(|line| line.split(' ').nth(4) == Some("/"))?;
    let directory = root.rsplit(' ').next()?.split(',').find_map(|it| it.strip_prefix("upperdir="))?;
    Some(directory.replace("\\040", " "))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn the_layer_is_the_upper_directory_of_the_root_mount() {
        let mounts = "9 8 0:5 / / ro,relatime - overlay overlay rw,lowerdir=/l/A:/l/B,upperdir=/my\\040disk/7/fs,workdir=/w\n\
                      10 9 0:6 / /data rw - overlay overlay rw,upperdir=/other\n";
        assert_eq!(upper_directory(mounts).as_deref(), Some("/my disk/7/fs"));
        assert_eq!(upper_directory("9 8 0:5 /sub / rw - btrfs /dev/vda rw\n"), None);
    }

    #[test]
    fn a_deleted_file_counts_once_while_it_is_open() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let path = dir.path().canonicalize().unwrap().join("log");
        let mut file = fs::File::create(&path).unwrap();
        file.write_all(&vec![1; 1 << 20]).unwrap();
        let (_second, own) = (file.try_clone().unwrap(), [PathBuf::from("/proc/self")]);
        assert!(open_files(&own).written.contains(&path));
        fs::remove_file(&path).unwrap();
        let deleted = open_files(&own).deleted.into_iter();
        let ours = deleted.filter(|(found, _)| found.parent() == path.parent());
        assert_eq!(ours.map(|(_, bytes)| bytes >> 20).collect::<Vec<_>>(), [1]);
    }

    #[test]
    fn a_process_outside_the_container_is_not_killed() {
        assert!(!Footprint { container: "no-such-container".to_owned(), process: std::process::id() }.kill());
    }
}
