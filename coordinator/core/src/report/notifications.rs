//! Decides which problems are announced, and when (ADR 53).

use std::collections::{BTreeMap, BTreeSet};

use muster_model::observed::printable;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{Handling, Notification, ProblemType, ProblemView};

use crate::state::State;
use crate::state::notifications::{NotifyChange, OpenProblem};

/// A problem has ended when it has been absent for this long.
const CLEAR: Millis = Millis::seconds(15);
/// Problems that start, and problems that end, in one message. The others follow in the next.
const BATCH_MAX: usize = 20;
const DETAILS_MAX: usize = 12;
const DETAIL_LEN_MAX: usize = 400;

/// How long a problem must last before it is announced.
fn delay(problem: &ProblemView) -> Millis {
    Millis::seconds(match problem.code {
        // A checkpoint can free enough space to end the refusal of writes within seconds, until the next one.
        ProblemType::DiskFull if problem.id.starts_with("database-full/") => 0,
        ProblemType::HostDown | ProblemType::OperationPaused => 10,
        // Longer than the detection of a lost host, which may turn out to be the cause.
        ProblemType::Failover | ProblemType::HostImpaired => 15,
        // Longer than a single crash is listed.
        ProblemType::CrashLoop => 75,
        ProblemType::ServiceDegraded
        | ProblemType::CoordinatorDown
        | ProblemType::EntryPoint
        | ProblemType::ReceiverFailing
        | ProblemType::StandbyStale => 120,
        _ => 30,
    })
}

/// What one leader remembers between checks.
#[derive(Debug, Default)]
pub struct Tracker {
    /// When each unplanned problem was first and last seen, by id and urgency.
    seen: BTreeMap<(String, bool), (Timestamp, Timestamp)>,
    /// Since when each open problem has been absent.
    absent: BTreeMap<String, Timestamp>,
}

impl Tracker {
    /// The change that the present problems require.
    pub fn check(&mut self, state: &State, problems: &[ProblemView], now: Timestamp) -> Option<NotifyChange> {
        let (open, platform) = (&state.notifications.open, state.platform.as_ref()?);
        self.observe(open, problems, now);
        let (mut changed, mut started, mut resolved) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (id, known) in open {
            let mut kept = known.clone();
            kept.covers.retain(|id| problems.iter().any(|it| it.urgent && it.id == *id));
            if self.absent.get(id).is_some_and(|since| now.since(*since) >= CLEAR)
                && resolved.len() < BATCH_MAX
            {
                resolved.push(kept.problem);
                changed.insert(id.clone(), None);
            } else if kept != *known {
                changed.insert(id.clone(), Some(kept));
            }
        }
        let is_due = |it: &&ProblemView| {
            self.has_lasted(it, now) || it.effects(problems).any(|it| it.urgent && self.has_lasted(it, now))
        };
        for problem in problems.iter().filter(|it| is_new(it, open, problems)).filter(is_due).take(BATCH_MAX)
        {
            let since = problem.since.or_else(|| self.first_seen(problem));
            let stored = ProblemView { since, details: Vec::new(), ..problem.clone() };
            let covers: BTreeSet<_> =
                problem.effects(problems).filter(|it| it.urgent).map(|it| it.id.clone()).collect();
            started.push(ProblemView {
                urgent: stored.urgent || !covers.is_empty(),
                details: details(problem, problems),
                ..stored.clone()
            });
            changed.insert(problem.id.clone(), Some(OpenProblem { problem: stored, covers }));
        }
        let version = state.notifications.version;
        let message = (started.len() + resolved.len() > 0).then(|| Notification {
            id: format!("{}-{version}", now.0),
            platform: platform.name.clone(),
            at: now,
            started,
            resolved,
        });
        (!changed.is_empty()).then_some(NotifyChange::Problems { version, changed, message })
    }

    fn observe(&mut self, open: &BTreeMap<String, OpenProblem>, problems: &[ProblemView], now: Timestamp) {
        self.seen.retain(|_, (_, last)| now.since(*last) < CLEAR);
        for problem in problems.iter().filter(|it| it.handling != Handling::Planned) {
            // These times are exact, so a change of leader does not delay the message.
            let start = problem
                .since
                .filter(|_| matches!(problem.code, ProblemType::HostDown | ProblemType::Failover));
            self.seen
                .entry((problem.id.clone(), problem.urgent))
                .or_insert_with(|| (start.unwrap_or(now), now))
                .1 = now;
        }
        // A problem lasts until its effects have ended too.
        let present: BTreeSet<&String> =
            problems.iter().flat_map(|it| it.cause.iter().chain([&it.id])).collect();
        let absent = open.keys().filter(|id| !present.contains(id));
        self.absent = absent.map(|id| (id.clone(), self.absent.get(id).copied().unwrap_or(now))).collect();
    }

    fn first_seen(&self, problem: &ProblemView) -> Option<Timestamp> {
        self.seen.get(&(problem.id.clone(), problem.urgent)).map(|(first, _)| *first)
    }

    fn has_lasted(&self, problem: &ProblemView, now: Timestamp) -> bool {
        self.first_seen(problem).is_some_and(|first| now.since(first) >= delay(problem))
    }
}

/// Whether no other message reports it, or will. A problem that has become urgent is new again.
fn is_new(problem: &ProblemView, open: &BTreeMap<String, OpenProblem>, all: &[ProblemView]) -> bool {
    let is_announced = open.get(&problem.id).is_some_and(|known| known.problem.urgent || !problem.urgent);
    let is_covered = problem.cause.as_ref().is_some_and(|cause| match open.get(cause) {
        Some(known) => !problem.urgent || known.covers.contains(&problem.id),
        None => all.iter().any(|other| other.id == *cause),
    });
    problem.handling != Handling::Planned && !is_announced && !is_covered
}

/// A problem's reasons and its effects, the urgent ones first.
fn details(problem: &ProblemView, all: &[ProblemView]) -> Vec<String> {
    let mut effects: Vec<_> = problem.effects(all).collect();
    effects.sort_by_key(|effect| (!effect.urgent, effect.code != ProblemType::Failover));
    let effects = effects.into_iter().map(|effect| match effect.urgent {
        true => format!("{}; see `{}`", effect.summary, effect.command),
        false => effect.summary.clone(),
    });
    let all = problem.details.iter().cloned().chain(effects);
    let mut lines: Vec<String> =
        all.map(|line| printable(&line).chars().take(DETAIL_LEN_MAX).collect()).collect();
    if lines.len() > DETAILS_MAX {
        let more = lines.drain(DETAILS_MAX - 1..).count();
        lines.push(format!("and {more} more"));
    }
    lines
}
