//! Finds the member that causes a disk to run out of space or inodes (ADR 57). Pure.
//!
//! The evidence is each member's net growth while the disk lost its latest share of free space. That period is measured in
//! space and not in time, so one rule covers a single `fallocate` and a leak that takes months.

use std::collections::{BTreeMap, VecDeque};

use muster_model::ids::MemberId;
use muster_model::plan::Class;
use muster_model::time::{Millis, Timestamp};

use crate::state::disk_stops::Outgrowing;
use crate::storage::disk::{inode_reserve, reserve};

/// How long a member grows on after the decision: the agent kills an app, and the coordinators restrict an engine.
const APP_LEAD_SECONDS: u64 = 2;
const ENGINE_LEAD_SECONDS: u64 = 6;
/// A rate counts only if it lasts for two such periods, so that one large allocation is not extrapolated.
const RATE_PERIOD: Millis = Millis(500);
/// How long an engine stays restricted if nothing is freed, although there is ample space.
const RESTRICTED_FOR: Millis = Millis::seconds(60);
/// How much a member above its limit may grow, so that it can start and its owner can delete files.
const LIMIT_SLACK: i64 = 8 << 20;

/// The thresholds of one resource of a file system, in bytes or in inodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scale {
    pub reserve: u64,
    /// Less growth than this is no evidence.
    material: u64,
    /// The most by which a high rate raises the reserve.
    lead_max: u64,
}

impl Scale {
    /// A database allocates its log in segments of 16 MiB, so two of them are no evidence yet.
    #[must_use]
    pub fn of_bytes(size: u64) -> Self {
        let reserve = reserve(size);
        Self { reserve, material: (reserve / 16).max(33 << 20), lead_max: reserve.max(1 << 30) }
    }

    #[must_use]
    pub fn of_inodes(count: u64) -> Self {
        let reserve = inode_reserve(count);
        Self { reserve, material: (reserve / 16).max(256), lead_max: reserve.max(50_000) }
    }

    /// The loss of free space that the evidence covers.
    fn window(self) -> u64 {
        (self.reserve / 2).max(4 * self.material)
    }

    fn lead(self, rate: u64, seconds: u64) -> u64 {
        rate.saturating_mul(seconds).min(self.lead_max)
    }

    /// Whether so much is free that an engine may grow again.
    #[must_use]
    pub const fn has_room(self, free: u64) -> bool {
        free >= self.reserve + self.reserve / 2
    }

    /// Whether an engine's restriction ends. A fast one is restricted above the reserve, and must not resume right away.
    #[must_use]
    pub fn releases(self, mark: Outgrowing, free: u64, now: Timestamp) -> bool {
        let is_old = !(mark.at..mark.at.after(RESTRICTED_FOR)).contains(&now);
        self.has_room(free) && (free >= mark.free + self.reserve / 2 || is_old && free >= 2 * self.reserve)
    }
}

/// A member that can write to the file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Writer {
    pub member: MemberId,
    pub class: Class,
    /// Its net growth since the agent first saw it.
    pub grown: i64,
    /// It is stopped or restricted already. Its growth until it resumes is no evidence against it.
    pub is_exempt: bool,
}

/// The member to stop or, if it is an engine, to restrict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cause {
    pub member: MemberId,
    pub class: Class,
    /// Its growth per second.
    pub rate: u64,
}

#[derive(Debug, Clone)]
struct Sample {
    at: Timestamp,
    free: u64,
    grown: BTreeMap<MemberId, i64>,
}

impl Sample {
    fn growth(&self, writer: &Writer) -> u64 {
        let before = self.grown.get(&writer.member).copied().unwrap_or_default();
        u64::try_from(writer.grown - before).unwrap_or_default()
    }

    /// The cause among the suspects. Muster's own work yields even if it is a minor one, and an app before an engine.
    fn cause(&self, suspects: &[&Writer], now: Timestamp) -> Option<Cause> {
        let most = suspects.iter().map(|it| self.growth(it)).max()?;
        let major = suspects.iter().filter(|it| it.class == Class::Background || self.growth(it) >= most / 2);
        let first = major.min_by_key(|it| (it.class, std::cmp::Reverse(self.growth(it))))?;
        let rate = per_second(self.growth(first), now.since(self.at));
        Some(Cause { member: first.member, class: first.class, rate })
    }
}

/// An amount per second.
#[must_use]
pub fn per_second(amount: u64, span: Millis) -> u64 {
    amount.saturating_mul(1_000) / span.0.max(1)
}

/// The recent history of one resource of a file system.
#[derive(Debug, Clone, Default)]
pub struct Watch {
    /// Each sample is newer than the one before, and has less free space.
    history: Vec<Sample>,
    /// The sample at which the reserve was reached.
    low: Option<Sample>,
    /// A cause has been found, or the reserve was in use from the start. Until space is freed, the others may use half of it.
    is_spent: bool,
    /// The free space during the last two rate periods.
    latest: VecDeque<(Timestamp, u64)>,
}

impl Watch {
    /// Records a sample. The writers must have been measured before `free`.
    pub fn observe(&mut self, now: Timestamp, scale: Scale, free: u64, writers: &[Writer]) -> Option<Cause> {
        let grown = writers.iter().map(|it| (it.member, it.grown)).collect();
        self.is_spent =
            !scale.has_room(free) && (self.is_spent || self.history.is_empty() && free < scale.reserve);
        self.record(Sample { at: now, free, grown }, scale);
        for writer in writers.iter().filter(|it| it.is_exempt) {
            for sample in self.history.iter_mut().chain(&mut self.low) {
                sample.grown.insert(writer.member, writer.grown);
            }
        }
        let rate = self.rate();
        let threshold = scale.reserve + scale.lead(rate, APP_LEAD_SECONDS);
        if free >= threshold + scale.material {
            self.low = None;
        } else if free < threshold && self.low.is_none() {
            self.low = self.history.last().cloned();
        }
        let is_due = |cause: &Cause, reserve: u64| {
            let seconds = if cause.class == Class::Engine { ENGINE_LEAD_SECONDS } else { APP_LEAD_SECONDS };
            free < reserve + scale.lead(rate.min(cause.rate.saturating_mul(4)), seconds)
        };
        let candidates = || writers.iter().filter(|it| !it.is_exempt && it.class != Class::Control);
        let reserve = if self.is_spent { scale.reserve / 2 } else { scale.reserve };
        let main = self.main_cause(now, scale, free, candidates()).filter(|it| is_due(it, reserve));
        self.is_spent |= main.is_some();
        // Something else has filled the disk. Members may use half of the reserve.
        main.or_else(|| {
            let low = self.low.as_ref()?;
            let suspects: Vec<&Writer> = candidates().filter(|it| low.growth(it) >= scale.material).collect();
            low.cause(&suspects, now).filter(|it| is_due(it, scale.reserve / 2))
        })
    }

    /// The cause, if members that still grow have taken at least half of the latest space.
    fn main_cause<'a>(
        &self,
        now: Timestamp,
        scale: Scale,
        free: u64,
        candidates: impl Iterator<Item = &'a Writer>,
    ) -> Option<Cause> {
        let (start, lately) = (self.before(free + scale.window())?, self.before(free + scale.window() / 4)?);
        let growing: Vec<&Writer> = candidates.filter(|it| lately.growth(it) >= scale.material / 8).collect();
        let (taken, lost) = (growing.iter().map(|it| start.growth(it)).sum::<u64>(), start.free - free);
        if lost < scale.material || taken < lost / 2 {
            return None;
        }
        let is_suspect = |it: &&Writer| start.growth(it) >= scale.material.min(taken / growing.len() as u64);
        start.cause(&growing.iter().copied().filter(is_suspect).collect::<Vec<_>>(), now)
    }

    /// The last sample with this much free space, or else the oldest.
    fn before(&self, free: u64) -> Option<&Sample> {
        self.history.iter().rfind(|it| it.free >= free).or_else(|| self.history.first())
    }

    /// When the period of the evidence began.
    #[must_use]
    pub fn since(&self, scale: Scale) -> Option<Timestamp> {
        let start = self.before(self.history.last()?.free + scale.window())?;
        Some(self.low.as_ref().map_or(start.at, |low| low.at.min(start.at)))
    }

    /// Whether a decision may be due soon, so that measurements are urgent.
    #[must_use]
    pub fn is_near(&self, scale: Scale) -> bool {
        let lead = self.rate().saturating_mul(3 * ENGINE_LEAD_SECONDS);
        self.history.last().is_some_and(|it| it.free < scale.reserve + scale.window() + lead)
    }

    fn record(&mut self, sample: Sample, scale: Scale) {
        self.latest.push_back((sample.at, sample.free));
        while self.latest.get(1).is_some_and(|(at, _)| sample.at.since(*at).0 >= 2 * RATE_PERIOD.0) {
            self.latest.pop_front();
        }
        self.history.retain(|it| it.free > sample.free);
        if let [.., older, _] = self.history.as_slice()
            && older.free - sample.free < scale.window() / 16
        {
            self.history.pop();
        }
        let oldest = self.history.iter().rposition(|it| it.free >= sample.free + 2 * scale.window());
        self.history.drain(..oldest.unwrap_or_default());
        self.history.push(sample);
    }

    /// The sustained loss of free space per second.
    fn rate(&self) -> u64 {
        let (Some(first), Some(last)) = (self.latest.front(), self.latest.back()) else { return 0 };
        let Some(middle) = self.latest.iter().rfind(|(at, _)| last.0.since(*at) >= RATE_PERIOD) else {
            return 0;
        };
        let between = |from: &(Timestamp, u64), to: &(Timestamp, u64)| {
            per_second(from.1.saturating_sub(to.1), to.0.since(from.0))
        };
        between(first, middle).min(between(middle, last))
    }
}

/// Enforces a member's own limit.
#[derive(Debug, Clone, Copy, Default)]
pub struct LimitWatch {
    /// The time and the member's net growth when it was last well below its limit, exempt, or at its smallest.
    base: Option<(Timestamp, i64)>,
}

impl LimitWatch {
    /// Returns the member's growth per second if it must be stopped.
    pub fn observe(
        &mut self,
        now: Timestamp,
        limit: Option<u64>,
        bytes: u64,
        writer: &Writer,
    ) -> Option<u64> {
        let (at, base) = *self.base.get_or_insert((now, 0));
        let excess = limit.map_or(i64::MIN, |limit| bytes.cast_signed() - limit.min(1 << 62).cast_signed());
        if writer.is_exempt || excess <= -LIMIT_SLACK || writer.grown < base {
            self.base = Some((now, writer.grown));
            return None;
        }
        let growth = writer.grown - base;
        (excess > 0 && growth >= LIMIT_SLACK).then(|| per_second(growth.cast_unsigned(), now.since(at)))
    }
}

#[cfg(test)]
#[path = "space_tests.rs"]
mod tests;
