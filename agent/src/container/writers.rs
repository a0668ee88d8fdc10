//! The containers that can write to a volume: their open files, and a freeze that cannot outlast its limit.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::OFlags;

use super::freezer;

/// How a process can write to a file, from the easiest to follow to the hardest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// Only at its end.
    Append,
    /// Anywhere.
    Write,
    /// With direct I/O, which can be asynchronous. inotify does not report such writes.
    Direct,
    /// Through a shared mapping. Such writes need not even update the change time.
    Map,
}

impl Access {
    /// From a descriptor's file in `/proc/PID/fdinfo`.
    fn of(info: &str) -> Self {
        let octal = info.lines().find_map(|line| line.strip_prefix("flags:")).unwrap_or_default();
        match OFlags::from_bits_retain(u32::from_str_radix(octal.trim(), 8).unwrap_or(0)) {
            flags if flags.contains(OFlags::DIRECT) => Self::Direct,
            flags if flags.contains(OFlags::APPEND) => Self::Append,
            _ => Self::Write,
        }
    }
}

/// By inode, on any file system; a chance match only causes an extra copy.
pub type OpenFiles = BTreeMap<u64, Access>;

/// Adds the files that a process can write to.
pub fn add_open_files(open: &mut OpenFiles, process: &str) {
    let mut add = |inode: u64, access: Access| {
        let known = open.entry(inode).or_insert(access);
        *known = access.max(*known);
    };
    let directory = Path::new("/proc").join(process);
    let descriptors = fs::read_dir(directory.join("fd")).into_iter().flatten().flatten();
    for link in descriptors.filter(|link| link.metadata().is_ok_and(|it| it.mode() & 0o200 != 0)) {
        if let Some(file) = fs::metadata(link.path()).ok().filter(fs::Metadata::is_file) {
            let info = fs::read_to_string(directory.join("fdinfo").join(link.file_name()));
            add(file.ino(), Access::of(&info.unwrap_or_default()));
        }
    }
    let maps = fs::read(directory.join("maps")).unwrap_or_default();
    let mapped = |line: &str| {
        let mut fields = line.split_whitespace();
        fields.nth(1).filter(|access| access.contains('w') && access.ends_with('s'))?;
        fields.nth(2)?.parse::<u64>().ok()
    };
    String::from_utf8_lossy(&maps).lines().filter_map(mapped).for_each(|inode| add(inode, Access::Map));
}

/// The first processes of the containers.
#[derive(Debug, Clone, Default)]
pub struct Writers(pub Vec<u32>);

impl Writers {
    fn switches(&self) -> io::Result<Vec<PathBuf>> {
        self.0.iter().map(|process| freezer::switch(*process).map_err(io::Error::other)).collect()
    }

    /// The files of all their processes.
    ///
    /// # Errors
    /// A container has stopped.
    pub fn open_files(&self) -> io::Result<OpenFiles> {
        let mut open = OpenFiles::default();
        for switch in self.switches()? {
            for process in fs::read_to_string(switch.with_file_name("cgroup.procs"))?.lines() {
                add_open_files(&mut open, process);
            }
        }
        Ok(open)
    }

    /// Returns once all their processes are frozen.
    ///
    /// # Errors
    /// One is frozen already, has stopped, or does not freeze in time.
    pub fn freeze(&self, limit: Duration) -> io::Result<Freeze> {
        if self.0.iter().any(|process| freezer::is_frozen(*process)) {
            return Err(io::Error::other("the container is paused"));
        }
        let (switches, deadline) = (self.switches()?, Instant::now() + limit);
        let mut command = Command::new("sh");
        command
            .args(["-c", include_str!("freeze.sh"), "muster-freeze", &limit.as_secs_f64().to_string()])
            .args(&switches);
        let mut freeze = Freeze(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
        freeze.0.stdout.as_mut().map_or(Ok(()), |output| output.read_exact(&mut [0]))?;
        while !switches.iter().all(|switch| freezer::has_frozen(switch)) {
            if Instant::now() >= deadline {
                return Err(io::Error::other("the container did not freeze in time"));
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(freeze)
    }
}

/// A freeze. Another process holds it, and ends it even if the agent crashes or hangs.
#[derive(Debug)]
pub struct Freeze(Child);

impl Freeze {
    /// Thaws the containers. Returns whether they were frozen until now.
    #[must_use]
    pub fn end(mut self) -> bool {
        self.0.wait().is_ok_and(|status| status.success())
    }
}

impl Drop for Freeze {
    fn drop(&mut self) {
        self.0.wait().ok();
    }
}
