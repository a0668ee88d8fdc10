//! The faults injected in a trial. They depend only on the seed and on which node is the leader.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use muster_cluster_tests::random::Random;

/// The largest clock offset: 50 minutes. Certificates are backdated by an hour, so a clock that is further ahead would issue
/// ones that are not yet valid.
const CLOCK_MS: u64 = 50 * 60 * 1000;

/// The direction in which a host's packets are dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    In,
    Out,
    Both,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FaultKind {
    /// A partition from the other coordinators, and also from the clients if `alone`.
    Partition { way: Direction, alone: bool },
    /// Packets to and from the other coordinators are delayed until the fault ends.
    Delayed,
    /// The process is killed; its unsynced writes survive.
    Killed,
    /// The process shuts down gracefully, and transfers leadership first.
    Ended,
    /// Power loss: the host stops responding and loses its unsynced writes.
    PowerLoss,
    /// Each commit takes up to this many milliseconds.
    Slow(u64),
    /// The clock is wrong by this many milliseconds.
    Clock(i64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub what: FaultKind,
    /// The indexes of the affected coordinators.
    pub hosts: Vec<usize>,
    /// When the fault ends, measured from the start of the trial.
    pub until: Duration,
}

impl Fault {
    /// A random fault in a group of `count` coordinators, biased towards the leader.
    pub fn random(random: &mut Random, count: usize, leader: Option<usize>, now: Duration) -> Self {
        let any = usize::try_from(random.below(count as u64)).unwrap_or_default();
        let host = leader.filter(|_| random.below(10) < 6).unwrap_or(any);
        let way = [Direction::In, Direction::Out, Direction::Both]
            [usize::try_from(random.below(3)).unwrap_or_default()];
        let what = match random.below(12) {
            0 | 1 => FaultKind::Partition { way, alone: false },
            2 => FaultKind::Partition { way: Direction::Both, alone: true },
            3 => FaultKind::Delayed,
            4 | 5 => FaultKind::Killed,
            6..9 => FaultKind::PowerLoss,
            9 => FaultKind::Ended,
            10 => FaultKind::Slow(30 + random.below(600)),
            _ => FaultKind::Clock(
                i64::try_from(random.below(2 * CLOCK_MS)).unwrap_or_default() - CLOCK_MS as i64,
            ),
        };
        // Some power losses affect all hosts, or all but one.
        let hosts = match (&what, random.below(4)) {
            (FaultKind::PowerLoss, 0) => (0..count).collect(),
            (FaultKind::PowerLoss, 1) => (0..count).filter(|other| *other != any).collect(),
            _ => vec![host],
        };
        Self { what, hosts, until: now + Duration::from_millis(200 + random.below(3_800)) }
    }

    /// Whether the fault stops the affected coordinators.
    #[must_use]
    pub const fn stops(&self) -> bool {
        matches!(self.what, FaultKind::Killed | FaultKind::Ended | FaultKind::PowerLoss)
    }

    /// Adds the (source, destination) pairs whose packets this fault drops.
    pub fn cut(&self, coordinators: &[IpAddr], clients: &[IpAddr], out: &mut BTreeSet<(IpAddr, IpAddr)>) {
        let (way, alone) = match self.what {
            FaultKind::Partition { way, alone } => (way, alone),
            FaultKind::PowerLoss => (Direction::Both, true),
            _ => return,
        };
        for host in self.hosts.iter().map(|at| coordinators[*at]) {
            let others = coordinators.iter().chain(clients.iter().filter(|_| alone));
            for other in others.filter(|other| **other != host) {
                if way != Direction::Out {
                    out.insert((*other, host));
                }
                if way != Direction::In {
                    out.insert((host, *other));
                }
            }
        }
    }

    /// Adds the pairs of hosts whose packets this fault delays.
    pub fn hold(&self, coordinators: &[IpAddr], out: &mut BTreeSet<(IpAddr, IpAddr)>) {
        if self.what != FaultKind::Delayed {
            return;
        }
        for host in self.hosts.iter().map(|at| coordinators[*at]) {
            out.extend(coordinators.iter().filter(|o| **o != host).map(|o| (host.min(*o), host.max(*o))));
        }
    }
}
