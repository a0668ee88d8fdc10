//! Snapshot files for operators, saved on request and on a schedule. Raft's own snapshots are in `muster-consensus`.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use muster_core::state::State;
use muster_core::state::format::encode_state;
use muster_model::time::Millis;
use muster_runtime::simulated;
use muster_runtime::snapshot_file::{self, Head};
use muster_runtime::state_dir::{PRIVATE, create_private_dir, write_atomic};
use muster_runtime::tasks::OnError;

use crate::cluster::hello::PROGRAM;
use crate::data_dir::DataDir;
use crate::shared::Parts;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const SUFFIX: &str = ".muster-snapshot";

/// The interval and retention of scheduled snapshots.
#[derive(Debug, Clone, Copy)]
pub struct Schedule {
    /// The interval once `keep` snapshots exist; zero disables snapshots.
    pub every: Duration,
    /// The number to retain; 0 disables snapshots.
    pub keep: usize,
}

/// The most times that the interval is halved, which turns six hours into ten seconds.
const HALVINGS: usize = 11;

impl Schedule {
    const fn is_off(self) -> bool {
        self.keep == 0 || self.every.is_zero()
    }

    /// The interval while `kept` snapshots exist. It is halved for each missing one, so that a new platform's setup is saved
    /// promptly.
    fn due(self, kept: usize) -> Duration {
        self.every / (1 << self.keep.saturating_sub(kept).min(HALVINGS))
    }
}

/// Encodes the state as a snapshot file; `None` before the platform is initialized.
#[must_use]
pub fn file(state: &State, term: u64) -> Option<Vec<u8>> {
    let platform = state.platform.as_ref()?;
    let head = Head {
        muster_snapshot: snapshot_file::FORMAT,
        platform_id: platform.id.clone(),
        platform: platform.name.clone(),
        incarnation: platform.incarnation,
        index: state.index.0,
        term,
        at_ms: state.at.0,
        program: PROGRAM.to_owned(),
        length: 0,
        sha256: String::new(),
    };
    Some(snapshot_file::encode(head, &encode_state(state)))
}

/// Starts the task that saves scheduled snapshots in `snapshots/`. Failures are logged and retried.
pub fn start(data_dir: &DataDir, parts: &Parts, schedule: Schedule) {
    if schedule.is_off() {
        return;
    }
    let (dir, parts) = (data_dir.path("snapshots"), parts.clone());
    let (tasks, stop) = (parts.tasks.clone(), parts.tasks.token());
    tasks.spawn("snapshots", OnError::Log, async move {
        let mut tick = tokio::time::interval(POLL_INTERVAL);
        while stop.run_until_cancelled(tick.tick()).await.is_some() {
            if let Err(error) = save_if_due(&dir, &parts, schedule).await {
                tracing::warn!(error = format!("{error:#}"), "cannot save a scheduled snapshot; retrying");
                let again = tokio::time::sleep(schedule.every.min(Duration::from_secs(60)));
                stop.run_until_cancelled(again).await;
            }
        }
        Ok::<(), Infallible>(())
    });
}

async fn save_if_due(dir: &Path, parts: &Parts, schedule: Schedule) -> Result<()> {
    let at = dir.to_owned();
    if !simulated::blocking(move || is_due(&at, schedule)).await?? {
        return Ok(());
    }
    // A lagging node would otherwise save stale state as the newest snapshot, and delete another for it.
    if parts.consensus.linearizable(POLL_INTERVAL).await.is_err() {
        return Ok(());
    }
    let (dir, state, term) = (dir.to_owned(), parts.replica.state(), parts.consensus.status().term);
    simulated::blocking(move || keep(&dir, schedule.keep, &state, term)).await?
}

/// One line per scheduled snapshot, newest first, with its age and either its header or its decoding error.
///
/// # Errors
/// The directory cannot be read.
pub fn list(data_dir: &DataDir) -> Result<Vec<String>> {
    let dir = data_dir.path("snapshots");
    let kept = kept(&dir).with_context(|| format!("reading {}", dir.display()))?;
    kept.into_iter().map(|(at, path)| line(at, &path)).collect()
}

fn line(at: SystemTime, path: &Path) -> Result<String> {
    let age = Millis::from(at.elapsed().unwrap_or_default());
    let file = std::fs::read(path).with_context(|| format!("reading {}", path.display()))?;
    let what = match snapshot_file::decode(&file) {
        Ok((head, _)) => {
            format!("platform {}  incarnation {}  index {}", head.platform, head.incarnation, head.index)
        }
        Err(error) => error.to_string(),
    };
    Ok(format!("{}  {age} old  {what}", path.display()))
}

/// The snapshot files with their modification times, newest first.
fn kept(dir: &Path) -> Result<Vec<(SystemTime, PathBuf)>> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with(SUFFIX) {
            all.push((std::fs::metadata(&path)?.modified()?, path));
        }
    }
    all.sort();
    all.reverse();
    Ok(all)
}

fn is_due(dir: &Path, schedule: Schedule) -> Result<bool> {
    create_private_dir(dir)?;
    let kept = kept(dir)?;
    let Some((at, newest)) = kept.first() else { return Ok(true) };
    let Ok(age) = at.elapsed() else {
        // The clock was set back. A file dated in the future would stay the newest, and if it counted as due, every poll
        // would save a snapshot.
        std::fs::File::open(newest)?.set_modified(SystemTime::now())?;
        return Ok(false);
    };
    Ok(age >= schedule.due(kept.len()))
}

/// Saves a snapshot, and deletes all but the `newest` most recent ones.
fn keep(dir: &Path, newest: usize, state: &State, term: u64) -> Result<()> {
    let Some(file) = file(state, term) else { return Ok(()) };
    let incarnation = state.platform.as_ref().map_or(0, |platform| platform.incarnation);
    let name = format!("{incarnation:04}-{:012}{SUFFIX}", state.index.0);
    write_atomic(&dir.join(name), &file, PRIVATE)?;
    for (_, old) in kept(dir)?.into_iter().skip(newest) {
        std::fs::remove_file(old)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use muster_core::apply::apply;
    use muster_core::state::command::{Command, CommandKind, LogMeta};
    use muster_model::ids::{LogIndex, Name};
    use muster_model::time::Timestamp;

    use super::*;

    #[test]
    fn a_new_platform_gets_snapshots_more_often() {
        let schedule = Schedule { every: Duration::from_secs(6 * 3600), keep: 12 };
        assert_eq!(schedule.due(1).as_secs(), 10);
        assert_eq!(schedule.due(6).as_secs(), 337);
        assert_eq!(schedule.due(11), Duration::from_secs(3 * 3600));
        assert_eq!(schedule.due(12), schedule.every);
    }

    #[test]
    fn a_zero_interval_or_retention_disables_snapshots() {
        let schedule = Schedule { every: Duration::from_secs(1), keep: 1 };
        assert!(!schedule.is_off());
        assert!(Schedule { keep: 0, ..schedule }.is_off());
        assert!(Schedule { every: Duration::ZERO, ..schedule }.is_off());
    }

    #[test]
    fn the_newest_are_kept_and_each_can_be_read() {
        let data_dir =
            DataDir::new(&std::env::temp_dir().join(format!("muster-saved-{}", std::process::id())));
        let root = data_dir.path("snapshots");
        let save_if_due = |schedule: Schedule, state: &State| {
            if is_due(&root, schedule).unwrap() {
                keep(&root, schedule.keep, state, 1).unwrap();
            }
        };
        let mut state = State::default();
        let schedule = Schedule { every: Duration::ZERO, keep: 2 };
        save_if_due(schedule, &state);
        assert!(kept(&root).unwrap().is_empty());
        let init = CommandKind::Init { id: "x".to_owned(), name: Name::new("shop").unwrap() };
        let meta = |index| LogMeta { index: LogIndex(index), at: Timestamp(index) };
        apply(&mut state, &Command::internal(init), meta(1)).unwrap();
        for index in 2..6 {
            let audit = CommandKind::Audit { action: "test".to_owned() };
            apply(&mut state, &Command::internal(audit), meta(index)).unwrap();
            save_if_due(schedule, &state);
        }
        let left = kept(&root).unwrap();
        assert_eq!(left.len(), 2);
        let file = std::fs::read(&left[0].1).unwrap();
        assert_eq!(snapshot_file::decode(&file).unwrap().0.index, 5);
        let long = Schedule { every: Duration::from_secs(3600), keep: 2 };
        apply(&mut state, &Command::internal(CommandKind::Audit { action: String::new() }), meta(7)).unwrap();
        save_if_due(long, &state);
        assert_eq!(kept(&root).unwrap(), left);
        let ahead = SystemTime::now() + schedule.every + Duration::from_secs(3600);
        std::fs::File::open(&left[0].1).unwrap().set_modified(ahead).unwrap();
        save_if_due(schedule, &state);
        let after = kept(&root).unwrap();
        assert!(after[0].0 < ahead && after[0].1 == left[0].1 && after.len() == 2, "{after:?}");
        std::fs::write(&left[1].1, "half").unwrap();
        let lines = list(&data_dir).unwrap();
        // The order is undefined, because the files may have the same modification time.
        let listed = |name: &str, end: &str| lines.iter().any(|l| l.contains(name) && l.ends_with(end));
        assert!(listed("000005.muster-snapshot", "old  platform shop  incarnation 1  index 5"), "{lines:?}");
        assert!(listed("000004.muster-snapshot", "not a Muster snapshot"), "{lines:?}");
        std::fs::remove_dir_all(data_dir.path("")).unwrap();
    }
}
