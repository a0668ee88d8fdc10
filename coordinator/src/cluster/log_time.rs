//! The platform's time, used to stamp log entries and make decisions.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use muster_core::observe::liveness::Outages;
use muster_core::state::State;
use muster_model::ids::LogIndex;
use muster_model::time::{Millis, Timestamp};
use muster_runtime::clock::SharedClock;
use tokio::sync::watch;

use crate::cluster::replica::Replica;

/// The wall clock, but never behind the log. If an earlier leader's clock was ahead, time advances from its last entry by
/// the monotonic clock. Freezing until the wall clock catches up would stall every deadline and delay.
#[derive(Clone)]
pub struct LogTime {
    clock: SharedClock,
    replica: Replica,
    /// The last log timestamp that was ahead of this clock, the monotonic time at which it was seen, and the last correction.
    ahead: Arc<Mutex<(u64, Duration, Option<LogIndex>)>>,
    outages: Arc<Mutex<Outages>>,
}

impl fmt::Debug for LogTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogTime").field("now", &self.now()).finish_non_exhaustive()
    }
}

impl LogTime {
    #[must_use]
    pub fn new(clock: SharedClock, replica: Replica) -> Self {
        Self { clock, replica, ahead: Arc::default(), outages: Arc::default() }
    }

    #[must_use]
    pub fn now(&self) -> Timestamp {
        let mut ahead = self.ahead.lock().unwrap_or_else(PoisonError::into_inner);
        let (Timestamp(seen), corrected) = self.replica.at();
        let (wall, monotonic) = (self.clock.now_ms(), self.clock.monotonic());
        if ahead.2 != corrected {
            *ahead = (0, monotonic, corrected);
        }
        let passed = Millis::from(monotonic.saturating_sub(ahead.1));
        let now = wall.max(ahead.0.saturating_add(passed.0));
        if seen > now {
            *ahead = (seen, monotonic, corrected);
        }
        Timestamp(now.max(seen))
    }

    /// Samples the log's time whenever an entry is applied. Otherwise a timestamp that is ahead would count from when it is
    /// first read, and this node's time would lag the others': a deadline that it sets could already have passed for them.
    pub async fn follow(self, mut applied: watch::Receiver<u64>) {
        while applied.changed().await.is_ok() {
            let _ = self.now();
            self.outages().follow(&self.replica.state(), self.clock.monotonic().into());
        }
    }

    /// Calls [`Outages::corrected`] with the log time and the monotonic time at which this node became the leader.
    #[must_use]
    pub fn corrected(&self, state: &State, (at, clock): (Timestamp, Duration)) -> Option<State> {
        self.outages().corrected(state, (at, clock.into()))
    }

    fn outages(&self) -> MutexGuard<'_, Outages> {
        self.outages.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use muster_consensus::StateMachine as _;
    use muster_core::state::command::{Command, CommandKind, HostRegistration};
    use muster_core::state::format::encode_command;
    use muster_model::ids::{HostId, Name};
    use muster_runtime::clock::{Clock as _, ManualClock};

    use super::*;

    #[tokio::test]
    async fn time_advances_from_a_log_timestamp_that_is_ahead() {
        let (clock, mut replica) = (Arc::new(ManualClock::new(1_000)), Replica::default());
        let time = LogTime::new(Arc::clone(&clock) as SharedClock, replica.clone());
        let (entries, applied) = watch::channel(0);
        let follow = tokio::task::JoinSet::from_iter([time.clone().follow(applied)]);
        tokio::task::yield_now().await;
        let entry = encode_command(&Command::internal(CommandKind::Audit { action: String::new() }));
        replica.apply(1, 3_600_000, &entry).unwrap();
        entries.send_replace(1);
        drop(entries);
        follow.join_all().await;
        clock.advance(Duration::from_secs(1_200));
        assert_eq!(time.now(), Timestamp(3_600_000 + 1_200_000));
    }

    #[test]
    fn a_correction_returns_to_the_wall_clock() {
        let (clock, mut replica) = (Arc::new(ManualClock::new(1_000)), Replica::default());
        let time = LogTime::new(Arc::clone(&clock) as SharedClock, replica.clone());
        let init = CommandKind::Init { id: "f00d".to_owned(), name: Name::new("demo").unwrap() };
        for (index, what, now) in
            [(1, init, 3_600_000), (2, CommandKind::CorrectTime { to: Timestamp(1_000) }, 1_000)]
        {
            replica.apply(index, 3_600_000, &encode_command(&Command::internal(what))).unwrap();
            assert_eq!(time.now(), Timestamp(now));
        }
    }

    #[tokio::test]
    async fn a_jump_in_log_time_does_not_lengthen_an_outage() {
        let (clock, mut replica) = (Arc::new(ManualClock::new(1_000)), Replica::default());
        let time = LogTime::new(Arc::clone(&clock) as SharedClock, replica.clone());
        // A new host is down until its first heartbeat.
        let host = HostRegistration {
            id: HostId::new("0000000000000001").unwrap(),
            name: Name::new("vps-1").unwrap(),
            address: "203.0.113.1".parse().unwrap(),
            zone: String::new(),
            labels: Default::default(),
            key_digest: String::new(),
        };
        let init = CommandKind::Init { id: "f00d".to_owned(), name: Name::new("demo").unwrap() };
        for (index, what) in (1..).zip([init, CommandKind::RegisterHost(host)]) {
            replica.apply(index, 1_000, &encode_command(&Command::internal(what))).unwrap();
        }
        let (entries, applied) = watch::channel(0);
        entries.send_replace(2);
        drop(entries);
        time.clone().follow(applied).await;
        clock.advance(Duration::from_secs(60));
        let began = Timestamp(1_000 + 60_000 + 1_200_000);
        let corrected = time.corrected(&replica.state(), (began, clock.monotonic())).unwrap();
        let since: Vec<Timestamp> = corrected.hosts.values().map(|host| host.since).collect();
        assert_eq!(since, [Timestamp(1_000 + 1_200_000)]);
    }
}
