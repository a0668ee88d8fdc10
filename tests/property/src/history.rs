//! Records the calls of concurrent clients to a register, and checks them for linearizability.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use todc_utils::{Action, History as CheckedHistory, WGLChecker};

use crate::register::{Call, Operation, Outcome, Register};

/// One call of one client. Times count from the start of the history.
#[derive(Debug, Clone, Copy)]
struct Entry {
    client: usize,
    invoked: Duration,
    /// Its position among all invocations and responses.
    order: usize,
    call: Call,
    end: Option<End>,
}

#[derive(Debug, Clone, Copy)]
struct End {
    returned: Duration,
    order: usize,
    outcome: Outcome,
}

#[derive(Debug, Clone, Default)]
struct Log {
    entries: Vec<Entry>,
    /// The number of invocations and responses so far.
    order: usize,
}

impl Log {
    /// For each value: the position of the first response that read it, and the log index of its write.
    fn first_reads(&self) -> BTreeMap<u64, (usize, Option<u64>)> {
        let mut first = BTreeMap::new();
        for end in self.entries.iter().filter_map(|entry| entry.end) {
            if let Outcome::Value { value, index } = end.outcome {
                let known = first.entry(value).or_insert((end.order, index));
                *known = (*known).min((end.order, index));
            }
        }
        first
    }
}

/// The subset of a history that is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    Whole,
    /// Without open writes whose value was never read.
    WithoutUnseen,
    /// Also without refused writes.
    WithoutRefusals,
}

/// Identifies a call, to record its outcome later.
#[derive(Debug, Clone, Copy)]
pub struct Ticket(usize);

/// Returns the time since the start of the history.
type Watch = Box<dyn Fn() -> Duration + Send + Sync>;

/// The calls of several clients.
pub struct History {
    elapsed: Watch,
    log: Mutex<Log>,
}

impl Default for History {
    fn default() -> Self {
        let began = Instant::now();
        Self::timed(move || began.elapsed())
    }
}

impl History {
    /// Uses a custom clock. Times are only displayed; the check uses the order of events.
    pub fn timed(elapsed: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self { elapsed: Box::new(elapsed), log: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an invocation. Call it before sending the request.
    pub fn invoke(&self, client: usize, call: Call) -> Ticket {
        let mut log = self.lock();
        log.order += 1;
        let (invoked, order) = ((self.elapsed)(), log.order);
        log.entries.push(Entry { client, invoked, order, call, end: None });
        Ticket(log.entries.len() - 1)
    }

    /// Records a response. A write without one, or with [`Outcome::Open`], stays open. Such a read is ignored.
    pub fn returned(&self, Ticket(at): Ticket, outcome: Outcome) {
        if outcome == Outcome::Open {
            return;
        }
        let mut log = self.lock();
        log.order += 1;
        let (returned, order) = ((self.elapsed)(), log.order);
        log.entries[at].end = Some(End { returned, order, outcome });
    }

    /// The numbers of completed calls and of open writes.
    #[must_use]
    pub fn counts(&self) -> (usize, usize) {
        let log = self.lock();
        let known = log.entries.iter().filter(|entry| entry.end.is_some()).count();
        let open = |entry: &&Entry| entry.end.is_none() && matches!(entry.call, Call::Write { .. });
        (known, log.entries.iter().filter(open).count())
    }

    /// Whether each call could have taken effect atomically between its invocation and its response.
    #[must_use]
    pub fn is_linearizable(&self) -> bool {
        // Each open write doubles the search. One that was never read can only explain a refusal, so those are included only
        // if the refusals need them.
        self.fits(Part::WithoutUnseen) || self.fits(Part::WithoutRefusals) && self.fits(Part::Whole)
    }

    /// Whether this subset is linearizable.
    fn fits(&self, part: Part) -> bool {
        let mut actions = Vec::new();
        let log = self.lock();
        let seen = log.first_reads();
        for (process, entry) in log.entries.iter().enumerate() {
            let (order, outcome) = match (entry.end, entry.call) {
                (Some(End { outcome: Outcome::Never, .. }), _) => continue,
                (Some(End { outcome: Outcome::Refused, .. }), _) if part == Part::WithoutRefusals => continue,
                (Some(end), _) => (end.order, end.outcome),
                // A read of its value proves that the write had taken effect by then, and at which index.
                (None, Call::Write { value, .. }) if seen.contains_key(&value) => {
                    let (order, index) = seen[&value];
                    (order, index.map_or(Outcome::Open, Outcome::Index))
                }
                (None, Call::Write { .. }) if part == Part::Whole => (usize::MAX, Outcome::Open),
                (None, _) => continue,
            };
            let operation = Operation { call: entry.call, outcome };
            actions.push((entry.order, process, Action::Call(operation)));
            actions.push((order, process, Action::Response(operation)));
        }
        drop(log);
        actions.sort_by_key(|(order, process, _)| (*order, *process));
        if actions.is_empty() {
            return true;
        }
        let actions = actions.into_iter().map(|(_, process, action)| (process, action)).collect();
        WGLChecker::<Register>::is_linearizable(CheckedHistory::from_actions(actions))
    }

    /// One line per call: the client, the start and end in milliseconds, the request and the outcome.
    #[must_use]
    pub fn lines(&self) -> String {
        let mut out = String::new();
        for entry in &self.lock().entries {
            let end = entry.end.map_or_else(
                || "open".to_owned(),
                |end| format!("{} ms: {:?}", end.returned.as_millis(), end.outcome),
            );
            let begin = entry.invoked.as_millis();
            writeln!(out, "client {} {begin} ms {:?} -> {end}", entry.client, entry.call).expect("memory");
        }
        out
    }

    /// A copy whose last read returns an overwritten value, to prove that the check rejects it. `None` if the history has no
    /// suitable reads.
    #[must_use]
    pub fn with_stale_read(&self) -> Option<Self> {
        let mut log = self.lock().clone();
        let value = |entry: &Entry| match entry.end?.outcome {
            Outcome::Value { value, .. } => Some(value),
            _ => None,
        };
        let last = log.entries.iter().rposition(|entry| value(entry).is_some())?;
        let (now, began) = (value(&log.entries[last])?, log.entries[last].order);
        // A value is certainly overwritten if a different one was read between the two reads.
        let reads: Vec<(usize, usize, u64, Outcome)> = log
            .entries
            .iter()
            .filter_map(|entry| Some((entry.order, entry.end?.order, value(entry)?, entry.end?.outcome)))
            .collect();
        let old = reads.iter().find(|(_, end, old, _)| {
            let seen_later = |(order, later, value, _): &&(usize, usize, u64, Outcome)| {
                order > end && *later < began && value != old
            };
            *old != now && reads.iter().any(|read| seen_later(&read))
        })?;
        let outcome = old.3;
        log.entries[last].end = log.entries[last].end.map(|end| End { outcome, ..end });
        Some(Self { log: Mutex::new(log), ..Self::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn write(value: u64) -> Call {
        Call::Write { value, at: None }
    }

    const fn read(value: u64, index: u64) -> Outcome {
        Outcome::Value { value, index: Some(index) }
    }

    /// A history without concurrency.
    fn of(steps: &[(Call, Outcome)]) -> History {
        let history = History::default();
        for (client, (call, outcome)) in steps.iter().enumerate() {
            let ticket = history.invoke(client, *call);
            history.returned(ticket, *outcome);
        }
        history
    }

    fn good() -> Vec<(Call, Outcome)> {
        vec![
            (Call::Read, read(0, 1)),
            (write(1), Outcome::Index(5)),
            (Call::Read, read(1, 5)),
            (write(2), Outcome::Index(7)),
            (Call::Read, read(2, 7)),
            (Call::Write { value: 3, at: Some(5) }, Outcome::Refused),
            (Call::Write { value: 3, at: Some(7) }, Outcome::Index(9)),
            (Call::Look, Outcome::Index(9)),
            (Call::Read, read(3, 9)),
        ]
    }

    fn with(at: usize, step: (Call, Outcome)) -> History {
        let mut steps = good();
        steps[at] = step;
        of(&steps)
    }

    #[test]
    fn a_valid_history_passes_and_each_injected_violation_fails() {
        assert!(of(&good()).is_linearizable());
        let wrong = [
            ("a stale read", with(4, (Call::Read, read(1, 5)))),
            ("a stale look", with(7, (Call::Look, Outcome::Index(8)))),
            ("a lost write", with(8, (Call::Read, read(2, 7)))),
            ("a write from nowhere", with(8, (Call::Read, read(4, 9)))),
            ("another place than was told", with(8, (Call::Read, read(3, 10)))),
            ("a place that was given twice", with(3, (write(2), Outcome::Index(5)))),
            (
                "a stale condition that was not refused",
                with(5, (Call::Write { value: 8, at: Some(5) }, Outcome::Index(8))),
            ),
            (
                "a refusal without a reason",
                with(6, (Call::Write { value: 3, at: Some(7) }, Outcome::Refused)),
            ),
        ];
        for (what, history) in wrong {
            assert!(!history.is_linearizable(), "{what}:\n{}", history.lines());
        }
        let mut twice = good();
        // The write of 2 is applied a second time, after the write of 3.
        twice.push((Call::Read, read(2, 12)));
        assert!(!of(&twice).is_linearizable(), "a double apply");
        assert!(!of(&good()).with_stale_read().unwrap().is_linearizable());
    }

    #[test]
    fn an_open_write_may_take_effect_at_any_time_or_never() {
        let seen = |values: &[u64]| {
            let mut steps = vec![(write(1), Outcome::Index(5)), (write(2), Outcome::Open)];
            steps.extend(
                values.iter().map(|value| (Call::Read, Outcome::Value { value: *value, index: None })),
            );
            of(&steps)
        };
        for values in [&[][..], &[1, 1], &[2, 2], &[1, 2]] {
            assert!(seen(values).is_linearizable(), "{values:?}");
        }
        assert!(!seen(&[2, 1]).is_linearizable(), "happened and was lost, or happened twice");
        assert_eq!(seen(&[1]).counts(), (2, 1));
        // A write that certainly failed must never be read.
        let never = (write(2), Outcome::Never);
        let told = |value| (Call::Read, Outcome::Value { value, index: None });
        assert!(of(&[(write(1), Outcome::Index(5)), never, told(1)]).is_linearizable());
        assert!(!of(&[(write(1), Outcome::Index(5)), never, told(2)]).is_linearizable());
        // Only the open write can explain this refusal.
        let refused = (Call::Write { value: 3, at: Some(5) }, Outcome::Refused);
        assert!(of(&[(write(1), Outcome::Index(5)), (write(2), Outcome::Open), refused]).is_linearizable());
        assert!(!of(&[(write(1), Outcome::Index(5)), refused]).is_linearizable());
    }

    #[test]
    fn concurrent_operations_are_taken_in_the_order_that_fits() {
        let history = History::default();
        let (one, two) = (history.invoke(0, write(1)), history.invoke(1, write(2)));
        let early = history.invoke(2, Call::Read);
        history.returned(early, Outcome::Value { value: 2, index: None });
        let late = history.invoke(2, Call::Read);
        history.returned(late, Outcome::Value { value: 1, index: None });
        history.returned(two, Outcome::Index(5));
        history.returned(one, Outcome::Index(6));
        assert!(history.is_linearizable(), "{}", history.lines());
        let after = history.invoke(2, Call::Read);
        history.returned(after, Outcome::Value { value: 2, index: None });
        assert!(!history.is_linearizable(), "{}", history.lines());
    }
}
