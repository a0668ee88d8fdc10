//! What the processes of a container are doing, from `/proc`. Programs started with `exec` are not among them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

/// One sample. Times are summed over all threads since their start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Activity {
    /// A process is stopped by a signal.
    pub is_suspended: bool,
    /// A thread is running, or waits for a CPU or a disk.
    pub is_active: bool,
    /// The time on a CPU.
    pub ran: Duration,
    /// The part of it that the suspended processes have used.
    pub suspended_ran: Duration,
    /// The time spent waiting for one.
    pub queued: Duration,
}

impl Activity {
    /// Samples a process and its descendants.
    #[must_use]
    pub fn of(first: u32) -> Self {
        let mut sample = Self::default();
        for (process, _) in descendants(first) {
            for thread in fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten() {
                sample.add(&thread.path());
            }
        }
        sample
    }

    fn add(&mut self, thread: &Path) {
        let Some(Stat { state, .. }) = Stat::read(thread) else { return };
        let times = fs::read_to_string(thread.join("schedstat")).unwrap_or_default();
        let mut times = times.split(' ').map_while(|nanos| nanos.parse().ok()).map(Duration::from_nanos);
        let ran = times.next().unwrap_or_default();
        self.is_active |= matches!(state, 'R' | 'D');
        self.ran += ran;
        self.queued += times.next().unwrap_or_default();
        if state == SUSPENDED {
            self.is_suspended = true;
            self.suspended_ran += ran;
        }
    }
}

/// The first process of each program in a container. Checking those is cheap enough for a healthy member.
#[derive(Debug, Default)]
pub struct Programs(Vec<File>);

impl Programs {
    /// Those that a process and its descendants run now.
    #[must_use]
    pub fn of(first: u32) -> Self {
        let own = descendants(first).into_iter().filter(|(_, is_fork)| !is_fork).take(PROGRAMS_MAX);
        Self(own.filter_map(|(id, _)| File::open(format!("/proc/{id}/task/{id}/stat")).ok()).collect())
    }

    /// Whether one of them is stopped by a signal.
    #[must_use]
    pub fn any_suspended(&self) -> bool {
        let mut bytes = [0; 64];
        let mut stat = |file: &File| {
            let length = file.read_at(&mut bytes, 0).ok()?;
            Stat::parse(&bytes[..length])
        };
        self.0.iter().any(|file| stat(file).is_some_and(|it| it.state == SUSPENDED))
    }
}

const SUSPENDED: char = 'T';
const PROGRAMS_MAX: usize = 8;

/// A process and its descendants, nearest first, each with whether it runs the same program as its parent.
fn descendants(first: u32) -> Vec<(u32, bool)> {
    let (mut children, mut names) = (BTreeMap::<u32, Vec<u32>>::new(), BTreeMap::new());
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        if let Ok(process) = entry.file_name().to_string_lossy().parse()
            && let Some(stat) = Stat::read(&entry.path())
        {
            children.entry(stat.parent).or_default().push(process);
            names.insert(process, stat.name);
        }
    }
    let (mut found, mut next) = (vec![(first, false)], 0);
    while let Some(&(parent, _)) = found.get(next) {
        let own = children.remove(&parent).unwrap_or_default();
        found.extend(own.into_iter().map(|child| (child, names.get(&child) == names.get(&parent))));
        next += 1;
    }
    found
}

/// The first fields of a `stat` file.
struct Stat {
    name: String,
    state: char,
    parent: u32,
}

impl Stat {
    fn read(directory: &Path) -> Option<Self> {
        Self::parse(&fs::read(directory.join("stat")).ok()?)
    }

    /// The program's name can contain any character.
    fn parse(bytes: &[u8]) -> Option<Self> {
        let text = String::from_utf8_lossy(bytes);
        let (name, rest) = text.split_once(" (")?.1.rsplit_once(") ")?;
        let mut fields = rest.split(' ');
        let (state, parent) = (fields.next()?.chars().next()?, fields.next()?.parse().ok()?);
        Some(Self { name: name.to_owned(), state, parent })
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    use rustix::process::{Pid, Signal, kill_process};

    use super::*;

    #[test]
    fn a_suspended_descendant_is_found() {
        let mut shell = Command::new("sh")
            .args(["-c", "sleep 60 & until [ $(cat /proc/$!/comm) = sleep ]; do :; done; echo $!; wait"])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let line = BufReader::new(shell.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let child = Pid::from_raw(line.parse().unwrap()).unwrap();
        let programs = Programs::of(shell.id());
        let before = Activity::of(shell.id()).is_suspended || programs.any_suspended();
        kill_process(child, Signal::STOP).unwrap();
        let after = (0..500).any(|_| {
            std::thread::sleep(Duration::from_millis(10));
            Activity::of(shell.id()).is_suspended && programs.any_suspended()
        });
        kill_process(child, Signal::KILL).unwrap();
        shell.wait().unwrap();
        assert_eq!((before, after), (false, true));
    }
}
