//! Writes denied calls to the audit log at a bounded rate: outsiders and revoked hosts can cause any number of them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use muster_core::state::command::{Command, CommandKind};
use muster_runtime::audit::{Audit, Refusal};
use muster_runtime::tasks::{OnError, TaskGroup};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::cluster::proposer::Proposer;

/// The capacity of the queue of unwritten refusals.
const WAITING: usize = 64;
/// Minimum time between entries.
const PACE: Duration = Duration::from_millis(500);
/// Longest entry, in characters.
const TEXT_MAX: usize = 300;
/// Minimum time between entries for the same caller and reason.
const REPEAT_INTERVAL: Duration = Duration::from_secs(3_600);
/// How long repetitions are counted after an entry.
const REMEMBERED: Duration = Duration::from_secs(7_200);
/// The most cases tracked for unauthenticated and for authenticated callers.
const ANONYMOUS_MAX: usize = 50;
const AUTHENTICATED_MAX: usize = 1_000;

/// Queues refusals without blocking, and counts those that it drops.
#[derive(Debug)]
pub struct RefusalLog {
    to: mpsc::Sender<String>,
    written: Mutex<Written>,
    dropped: std::sync::Arc<AtomicU64>,
}

/// Who was refused, and why.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Case {
    authenticated: bool,
    who: String,
    /// Only for a deployer, each of whose attempts is of interest.
    method: Option<String>,
    reason: String,
}

/// The time of each case's last entry, and its repetitions since then.
#[derive(Debug, Default)]
struct Written(BTreeMap<Case, (Instant, u64)>);

/// How a refusal is handled.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// Written, with the number of repetitions suppressed before it.
    Write(u64),
    /// Only counted, because the same case was written recently.
    Counted,
    /// Dropped, because too many cases are tracked.
    Dropped,
}

impl Written {
    fn classify(&mut self, refusal: &Refusal, now: Instant) -> Verdict {
        let identity = refusal.identity.as_ref();
        let case = Case {
            authenticated: identity.is_some(),
            method: refusal
                .method
                .clone()
                .filter(|_| identity.is_some_and(|it| it.role == muster_runtime::identity::Role::Deployer)),
            who: identity.map_or_else(|| refusal.address.ip().to_string(), ToString::to_string),
            reason: refusal.reason.chars().take(TEXT_MAX).collect(),
        };
        self.0.retain(|_, (at, _)| now.duration_since(*at) < REMEMBERED);
        if let Some((at, since)) = self.0.get_mut(&case) {
            if now.duration_since(*at) < REPEAT_INTERVAL {
                *since += 1;
                return Verdict::Counted;
            }
            *at = now;
            return Verdict::Write(std::mem::take(since));
        }
        let most = if case.authenticated { AUTHENTICATED_MAX } else { ANONYMOUS_MAX };
        if self.0.keys().filter(|other| other.authenticated == case.authenticated).count() >= most {
            return Verdict::Dropped;
        }
        self.0.insert(case, (now, 0));
        Verdict::Write(0)
    }
}

impl RefusalLog {
    /// Starts the task that writes the entries.
    #[must_use]
    pub fn start(tasks: &TaskGroup, proposer: Proposer) -> Self {
        let (to, from) = mpsc::channel(WAITING);
        let dropped = std::sync::Arc::new(AtomicU64::new(0));
        let stop = tasks.token();
        let write = write(from, proposer, std::sync::Arc::clone(&dropped));
        tasks.spawn("refusals", OnError::Log, async move {
            stop.run_until_cancelled(write).await;
            Ok::<(), std::convert::Infallible>(())
        });
        Self { to, written: Mutex::default(), dropped }
    }
}

impl Audit for RefusalLog {
    fn refused(&self, refusal: &Refusal) {
        tracing::warn!(%refusal, "refused");
        let verdict =
            self.written.lock().unwrap_or_else(PoisonError::into_inner).classify(refusal, Instant::now());
        let mut text: String = refusal.to_string().chars().take(TEXT_MAX).collect();
        match verdict {
            Verdict::Write(0) => {}
            Verdict::Write(before) => text.push_str(&format!(" (and {before} times since its last entry)")),
            Verdict::Counted => return,
            Verdict::Dropped => {
                self.dropped.fetch_add(1, Ordering::Relaxed);
                return;
            }
        }
        if self.to.try_send(text).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

async fn write(mut from: mpsc::Receiver<String>, proposer: Proposer, dropped: std::sync::Arc<AtomicU64>) {
    while let Some(mut action) = from.recv().await {
        let missed = dropped.swap(0, Ordering::Relaxed);
        if missed > 0 {
            action.push_str(&format!(" (and {missed} earlier refusals that are not listed)"));
        }
        let command =
            Command::from_actor("access", None, CommandKind::Audit { action: format!("refused: {action}") });
        if let Err(error) = proposer.propose(&command).await {
            tracing::warn!(%error, "cannot write a refusal to the audit log");
        }
        tokio::time::sleep(PACE).await;
    }
}

#[cfg(test)]
mod tests {
    use muster_runtime::identity::Identity;

    use super::*;

    fn refusal(last: u8, reason: &str) -> Refusal {
        let address = ([203, 0, 113, last], 40_000).into();
        Refusal { address, identity: None, method: None, reason: reason.to_owned() }
    }

    #[test]
    fn a_repeated_refusal_is_written_hourly_with_its_count() {
        let (mut written, start) = (Written::default(), Instant::now());
        let mut at = |minutes: u64, reason| {
            written.classify(&refusal(7, reason), start + Duration::from_secs(60 * minutes))
        };
        assert_eq!(at(0, "revoked"), Verdict::Write(0));
        assert_eq!([at(1, "revoked"), at(59, "revoked")], [Verdict::Counted, Verdict::Counted]);
        assert_eq!(at(59, "expired"), Verdict::Write(0), "another reason");
        assert_eq!(at(60, "revoked"), Verdict::Write(2));
        assert_eq!(at(61, "revoked"), Verdict::Counted);
    }

    #[test]
    fn anonymous_callers_cannot_fill_the_log_or_crowd_out_others() {
        let (mut written, now) = (Written::default(), Instant::now());
        let fresh = (0..=u8::MAX).map(|last| written.classify(&refusal(last, "no"), now));
        assert_eq!(fresh.filter(|verdict| *verdict == Verdict::Write(0)).count(), ANONYMOUS_MAX);
        let identity = Identity::from_uri("muster://shop/agent/0123456789abcdef", "h3").unwrap();
        let known = Refusal { identity: Some(identity), ..refusal(1, "no") };
        assert_eq!(written.classify(&known, now), Verdict::Write(0));
    }
}
