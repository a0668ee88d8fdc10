//! Terms of a replicated service. Each term has one primary, and is recorded in the platform state and in the data itself. A member
//! starts as a replica without a primary; the term that it reports tells how old its data is.

use std::fmt;
use std::net::Ipv4Addr;

use muster_model::ids::MemberId;

use super::observe::{FOLLOWS, LOADING, MASTER, REPLICA, TERM};
use super::settings::Settings;
use super::{occupied, replicas};
use crate::kind::{MemberFacts, ServiceFacts, parts};

/// The record key of the newest term: `EPOCH MEMBER [BASE]`. `BASE` is the epoch of the primary's data when it was
/// chosen, unless that is the preceding epoch; the terms in between were never written to it. 0 means that the term key
/// had been deleted.
pub const RECORD: &str = "master";
/// The key that carries the term to every replica.
pub const KEY: &str = "muster:master";
/// The placeholder primary of a member that has not been assigned one.
pub const NO_PRIMARY: Ipv4Addr = Ipv4Addr::LOCALHOST;
/// The placeholder primary during a failover. Nothing listens there either, but it shows a returning primary that it
/// must not resume its term.
pub const PRIMARY_PENDING: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// A period with one primary. In the data, a term may instead name the target of a switchover, whose own term is about
/// to be recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Term {
    /// The term's number, which only increases.
    pub epoch: u64,
    /// The primary.
    pub member: MemberId,
}

impl Term {
    /// Parses the record or the value of the term key.
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        Some(Self { epoch: words.next()?.parse().ok()?, member: MemberId(words.next()?.parse().ok()?) })
    }

    /// The [`RECORD`] value of the next term, with this member as its primary.
    pub fn next(self, candidate: &MemberFacts) -> String {
        let next = Self { epoch: self.epoch + 1, member: candidate.member };
        match reported(candidate) {
            Some(data) if data.epoch < self.epoch => format!("{next} {}", data.epoch),
            None if is_missing(candidate) => format!("{next} 0"),
            _ => next.to_string(),
        }
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.epoch, self.member)
    }
}

/// The newest term in the platform state.
pub fn recorded(service: &ServiceFacts<'_>) -> Option<Term> {
    Term::parse(service.records.get(RECORD)?)
}

/// The newest term in any member's data, if it is newer than the recorded one. Terms are recorded before they are
/// written, so this means that an older state was restored.
///
/// The exception is a recorded primary that runs with another member's term in its data. That key was copied from
/// another service along with its other keys, and will be overwritten.
pub fn unrecorded(service: &ServiceFacts<'_>) -> Option<Term> {
    let newest = service.members.iter().filter_map(reported).max_by_key(|term| term.epoch)?;
    let Some(recorded) = recorded(service) else { return Some(newest) };
    let leads = |m: &&MemberFacts| m.member == recorded.member && is_master(m);
    let copied = service.members.iter().find(leads).and_then(reported);
    let copied = copied.is_some_and(|term| term.member != recorded.member);
    (newest.epoch > recorded.epoch && !copied).then_some(newest)
}

/// Whether a member's data is at least from the term that the newest one is based on. The newest may not have been
/// written yet.
pub fn is_recent(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    let least = base_epoch(service).filter(|epoch| *epoch > 0);
    let least = least.or_else(|| Some(recorded(service)?.epoch.saturating_sub(1)));
    reported(member).zip(least).is_some_and(|(reported, least)| reported.epoch >= least)
}

/// The `BASE` field of the [`RECORD`].
fn base_epoch(service: &ServiceFacts<'_>) -> Option<u64> {
    service.records.get(RECORD)?.split(' ').nth(2)?.parse().ok()
}

/// Whether the newest term started from data without a term key, and has not been seen in the data yet.
pub fn started_without_key(service: &ServiceFacts<'_>) -> bool {
    base_epoch(service) == Some(0)
}

/// The term in a member's data.
pub fn reported(member: &MemberFacts) -> Option<Term> {
    Term::parse(fact(member, TERM)?)
}

/// Whether a term has ever been written. A primary without one has then lost it.
pub fn is_written(service: &ServiceFacts<'_>) -> bool {
    service.formed || service.members.iter().any(|member| reported(member).is_some())
}

/// Whether the member reports no valid term: it has no data, or the key was deleted or overwritten.
pub fn is_missing(member: &MemberFacts) -> bool {
    word(member).is_some_and(|word| Term::parse(word).is_none())
}

/// The raw value of the term key, which is empty if the key does not exist.
pub fn word(member: &MemberFacts) -> Option<&str> {
    fact(member, TERM)
}

/// Whether the member's term key could not be read.
pub fn is_unreported(member: &MemberFacts) -> bool {
    fact(member, TERM).is_none()
}

/// Whether the member is loading its data, and so cannot report its term yet.
pub fn is_loading(member: &MemberFacts) -> bool {
    fact(member, LOADING).is_some()
}

fn fact<'a>(member: &'a MemberFacts, key: &str) -> Option<&'a str> {
    member.seen.as_ref().filter(|seen| seen.running)?.facts.get(key).map(String::as_str)
}

/// The address that the member replicates from.
pub fn follows(member: &MemberFacts) -> Option<Ipv4Addr> {
    fact(member, FOLLOWS)?.parse().ok()
}

/// The member's address in the service's network.
pub fn address(member: &MemberFacts, settings: &Settings) -> Ipv4Addr {
    member.addresses.get(&settings.network).copied().unwrap_or(Ipv4Addr::UNSPECIFIED)
}

/// Whether the member reports the primary role, legitimately or not.
pub fn is_master(member: &MemberFacts) -> bool {
    parts::has_role(member, MASTER)
}

/// The legitimate primary: the recorded member, or the target of its switchover.
pub fn leader<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a MemberFacts> {
    let term = recorded(service)?;
    let rightful = |m: &&MemberFacts| {
        let is_of_term =
            m.member == term.member || reported(m).is_some_and(|reported| reported.epoch >= term.epoch);
        is_master(m) && is_of_term && !occupied::is_hung(service, m)
    };
    let mut leaders = service.members.iter().filter(rightful);
    leaders.clone().find(|member| member.member == term.member).or_else(|| leaders.next())
}

/// Whether the member is a replica that could replace the primary without data loss.
pub fn in_sync(member: &MemberFacts, leader: &MemberFacts, settings: &Settings) -> bool {
    parts::has_role(member, REPLICA)
        && follows(member) == Some(address(leader, settings))
        && member.seen.as_ref().is_some_and(|seen| seen.ready && seen.caught_up)
        && !replicas::denies(leader, address(member, settings))
}
