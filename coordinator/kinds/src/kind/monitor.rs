//! What a kind measures beyond health: conditions that precede an outage, and whether the data fits a spec.

use std::net::Ipv4Addr;

use muster_model::ids::Name;
use muster_model::observed::{MemberStatus, printable};
use muster_model::plan::{ProbeSpec, Rendered};
use muster_model::reason::Reason;
use muster_model::spec::{ServiceSpec, Span};
use muster_model::time::{Millis, Timestamp};
use muster_state::model::findings::Usage;
use muster_state::model::observed::Observed;

use super::parts::MIB;
use super::statements::Sessions;
use super::{MemberFacts, Problem, ServiceFacts, UpdateStep};

/// The name of [`Monitor::probe`], and the prefix of other probes that are no part of a rendering.
pub const PROBE: &str = "monitor";
/// A stored size is lowered at most this often, so that a queue that fills and drains does not flood the Raft log.
const SHRINK_AFTER: Millis = Millis::seconds(60);
/// The values to which an age is rounded down, in seconds. Beyond them, it is rounded to days.
const AGES: [u64; 10] = [10, 30, 60, 120, 300, 600, 1_800, 3_600, 14_400, 43_200];
const DAY: u64 = 86_400;
const NAME_LEN_MAX: usize = 200;

muster_model::reasons! {
    "data-does-not-fit" fn does_not_fit(problem: &str, hint: &str) => "{problem}; {hint}";
}

/// A member, with its service's newest spec.
pub struct Watched<'a> {
    /// The service's name.
    pub service: &'a Name,
    /// It can be newer than the rendering.
    pub spec: &'a ServiceSpec,
    /// What the member runs.
    pub rendered: &'a Rendered,
    /// Its last report.
    pub seen: Option<&'a Observed>,
    /// A switchover waits for it, or no other member can serve.
    pub is_needed: bool,
    /// The addresses of the service's fenced members on impaired hosts. Only the first of the other members gets them.
    pub fenced_peers: Vec<Ipv4Addr>,
}

/// The measurements of a kind.
pub trait Monitor: Sync {
    /// A probe named [`PROBE`]. It is added to the host plan and not to the rendering, so running members get it too.
    fn probe(&self, _service: &Name, _spec: &ServiceSpec) -> Option<ProbeSpec> {
        None
    }

    /// Probes that also act on the member, from state format 6. Their names start with [`PROBE`].
    fn watches(&self, _member: &Watched<'_>) -> Vec<ProbeSpec> {
        Vec::new()
    }

    /// A memory limit that the member's container gets without waiting for its update.
    fn raised_memory(&self, _member: &Watched<'_>) -> Option<u64> {
        None
    }

    /// A member's warnings. Each change is an entry of the Raft log, so numbers must be rounded.
    fn warnings(&self, _status: &MemberStatus) -> Vec<Reason> {
        Vec::new()
    }

    /// The sessions of an SQL server.
    fn sessions(&self) -> Option<Sessions> {
        None
    }

    /// The scripts of `muster top` for an SQL server.
    fn activity(&self) -> Option<super::activity::Activity> {
        None
    }

    /// The exact size of a member's data, if it is known.
    fn usage(&self, _status: &MemberStatus) -> Option<Usage> {
        None
    }

    /// Why the present data would not survive a change to `spec`.
    fn refusal(&self, _service: &ServiceFacts<'_>, _spec: &ServiceSpec) -> Option<Problem> {
        None
    }
}

/// The step that stops an update whose data does not fit. Data can grow after a plan was accepted.
pub fn blocked_update(monitor: &dyn Monitor, service: &ServiceFacts<'_>) -> Option<UpdateStep> {
    let is_pending = service.members.iter().any(|member| !member.current);
    let problem = monitor.refusal(service, service.spec).filter(|_| is_pending)?;
    Some(UpdateStep::Fail(does_not_fit(&problem.message, &problem.help)))
}

/// The usage to store: an upper bound of `measured` that rarely changes. Without a measurement, the last one stays.
#[must_use]
pub fn rounded(stored: Option<Usage>, measured: Option<Usage>) -> Option<Usage> {
    let Some(measured) = measured else { return stored };
    let bytes = measured.bytes.saturating_add(measured.bytes / 32).div_ceil(MIB).saturating_mul(MIB);
    let holds = |old: &Usage| {
        let is_recent = measured.at.0.abs_diff(old.at.0) < SHRINK_AFTER.0;
        let is_close = old.bytes <= bytes.saturating_add((bytes / 32).max(MIB));
        (old.limit, old.evicts) == (measured.limit, measured.evicts)
            && measured.bytes <= old.bytes
            && (is_close || is_recent)
    };
    stored.filter(holds).or(Some(Usage { bytes, ..measured }))
}

/// The members whose usage is known.
pub fn usages<'a>(service: &'a ServiceFacts<'_>) -> impl Iterator<Item = (&'a MemberFacts, Usage)> {
    service.members.iter().filter_map(|member| Some((member, member.seen.as_ref()?.findings.usage?)))
}

/// When a probe last ended.
pub fn measured_at(status: &MemberStatus, probe: &str) -> Option<Timestamp> {
    status.probes.iter().find(|result| result.name == probe).map(|result| result.at)
}

/// An age, rounded down.
#[must_use]
pub fn age(seconds: u64) -> Span {
    let step = AGES.into_iter().rfind(|step| *step <= seconds).unwrap_or_default();
    Span(Millis(step.max(seconds / DAY * DAY).saturating_mul(1_000)))
}

/// The highest of `base`, twice `base`, four times `base` and so on that `value` has reached.
#[must_use]
pub fn doubling(value: u64, base: u64) -> Option<u64> {
    value.checked_div(base)?.checked_ilog2().map(|steps| base << steps)
}

/// A name that a client chose, fit for display.
#[must_use]
pub fn name(text: &str) -> String {
    printable(text).chars().take(NAME_LEN_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often the stored value changes in an hour with a sample every two seconds.
    fn changes(size_at: impl Fn(u64) -> u64) -> usize {
        let mut stored = None;
        let changes = (0..1_800).filter(|sample| {
            let measured =
                Usage { bytes: size_at(*sample), limit: 1, evicts: false, at: Timestamp(sample * 2_000) };
            let new = rounded(stored, Some(measured));
            assert!(new.unwrap().bytes >= measured.bytes);
            std::mem::replace(&mut stored, new) != new
        });
        changes.count()
    }

    #[test]
    fn a_changing_size_is_an_upper_bound_that_is_rarely_stored() {
        assert_eq!(changes(|sample| 170 * MIB + sample % 7 * 100_000), 1);
        assert!(changes(|sample| sample % 2 * 50 * MIB) <= 120, "a queue");
        assert!(changes(|sample| sample * MIB) < 150, "steady growth");
        assert_eq!(changes(|sample| if sample < 5 { 170 * MIB } else { MIB }), 2, "keys were deleted");
    }

    #[test]
    fn numbers_are_rounded_down() {
        assert_eq!(
            [59, 3_599, 3_600, 3 * DAY + 5].map(|it| age(it).0.0 / 1_000),
            [30, 1_800, 3_600, 3 * DAY]
        );
        assert_eq!([99, 100, 399, 400].map(|it| doubling(it, 100)), [None, Some(100), Some(200), Some(400)]);
        assert_eq!(doubling(5, 0), None);
    }
}
