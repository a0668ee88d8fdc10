//! The containers that can write to a volume: their open files, and a freeze that cannot outlast its limit.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::freezer;

/// Inodes on any file system; a chance match only causes an extra copy.
#[derive(Debug, Default)]
pub struct OpenFiles {
    /// Open for writing.
    pub written: BTreeSet<u64>,
    /// In a shared, writable mapping. Such writes need not update the change time.
    pub mapped: BTreeSet<u64>,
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
                let descriptors = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
                let writable =
                    descriptors.filter(|link| link.metadata().is_ok_and(|it| it.mode() & 0o200 != 0));
                let files =
                    writable.filter_map(|link| fs::metadata(link.path()).ok()).filter(fs::Metadata::is_file);
                open.written.extend(files.map(|file| file.ino()));
                let maps = fs::read(format!("/proc/{process}/maps")).unwrap_or_default();
                open.mapped.extend(String::from_utf8_lossy(&maps).lines().filter_map(|line| {
                    let mut fields = line.split_whitespace();
                    fields.nth(1).filter(|access| access.contains('w') && access.ends_with('s'))?;
                    fields.nth(2)?.parse::<u64>().ok()
                }));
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
