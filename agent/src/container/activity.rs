//! What the processes of a container are doing, from `/proc`. Programs started with `exec` are not among them.

use std::collections::BTreeMap;
use std::fs;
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
    /// The time spent waiting for one.
    pub queued: Duration,
}

impl Activity {
    /// Samples a process and its descendants.
    #[must_use]
    pub fn of(first: u32) -> Self {
        let mut children: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
            if let Ok(process) = entry.file_name().to_string_lossy().parse()
                && let Some((_, parent)) = stat(&entry.path())
            {
                children.entry(parent).or_default().push(process);
            }
        }
        let (mut sample, mut remaining) = (Self::default(), vec![first]);
        while let Some(process) = remaining.pop() {
            remaining.extend(children.remove(&process).unwrap_or_default());
            for thread in fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten() {
                sample.add(&thread.path());
            }
        }
        sample
    }

    fn add(&mut self, thread: &Path) {
        let Some((state, _)) = stat(thread) else { return };
        self.is_suspended |= state == 'T';
        self.is_active |= matches!(state, 'R' | 'D');
        let times = fs::read_to_string(thread.join("schedstat")).unwrap_or_default();
        let mut times = times.split(' ').map_while(|nanos| nanos.parse().ok()).map(Duration::from_nanos);
        self.ran += times.next().unwrap_or_default();
        self.queued += times.next().unwrap_or_default();
    }
}

/// The state and the parent. The program's name precedes them, and can contain any character.
fn stat(directory: &Path) -> Option<(char, u32)> {
    let bytes = fs::read(directory.join("stat")).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let mut fields = text.rsplit_once(") ")?.1.split(' ');
    Some((fields.next()?.chars().next()?, fields.next()?.parse().ok()?))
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
            .args(["-c", "sleep 60 & echo $!; wait"])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let line = BufReader::new(shell.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let child = Pid::from_raw(line.parse().unwrap()).unwrap();
        let before = Activity::of(shell.id()).is_suspended;
        kill_process(child, Signal::STOP).unwrap();
        let after = (0..500).any(|_| {
            std::thread::sleep(Duration::from_millis(10));
            Activity::of(shell.id()).is_suspended
        });
        kill_process(child, Signal::KILL).unwrap();
        shell.wait().unwrap();
        assert_eq!((before, after), (false, true));
    }
}
