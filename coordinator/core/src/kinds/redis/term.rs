//! Terms of a replicated service. Each term has one primary, and is recorded in the platform state and in the data itself. A member
//! starts as a replica without a primary; the term that it reports tells how old its data is.

use std::fmt;
use std::net::Ipv4Addr;

use muster_model::ids::MemberId;

use super::observe::{FOLLOWS, LOADING, MASTER, REPLICA, TERM};
use super::settings::Settings;
use super::{occupied, replicas};
use crate::kind::{MemberFacts, ServiceFacts, parts};

/// Record: the newest term; after it the one that its master had data of when it was chosen, if that is not the one before. Whom
/// those in between were for, they never wrote them. 0 = its data was of no term: somebody had deleted the key.
pub const RECORD: &str = "master";
/// The key that carries the term to every replica.
pub const KEY: &str = "muster:master";
/// Whom a member follows that was told nothing.
pub const NOBODY: Ipv4Addr = Ipv4Addr::LOCALHOST;
/// Whom a member follows while another master is chosen. Nobody answers there either; but a lost master that comes back sees
/// by it that its term does not go on, and does not take it up again by itself.
pub const NOBODY_YET: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// One member leads from its beginning to the next one's. Numbers only grow. In the data it may name another member: the one to which
/// its master gave the role, whose own term is about to be recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Term {
    /// Its number.
    pub epoch: u64,
    /// Who leads.
    pub member: MemberId,
}

impl Term {
    /// As it is recorded and written.
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        Some(Self { epoch: words.next()?.parse().ok()?, member: MemberId(words.next()?.parse().ok()?) })
    }

    /// What is recorded of the one after it, whose master has this data.
    pub fn next(self, heir: &MemberFacts) -> String {
        let next = Self { epoch: self.epoch + 1, member: heir.member };
        match said(heir) {
            Some(data) if data.epoch < self.epoch => format!("{next} {}", data.epoch),
            None if has_none(heir) => format!("{next} 0"),
            _ => next.to_string(),
        }
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.epoch, self.member)
    }
}

/// The newest term.
pub fn recorded(service: &ServiceFacts<'_>) -> Option<Term> {
    Term::parse(service.records.get(RECORD)?)
}

/// The newest term that anybody has data of, if it is newer than the recorded one. Terms are recorded before
/// they are written, so State was restored from an earlier time.
///
/// Not where the recorded master leads with another one's term in its data: somebody copied the keys of another
/// service, and that key with them. Its own term is written over it.
pub fn unrecorded(service: &ServiceFacts<'_>) -> Option<Term> {
    let newest = service.members.iter().filter_map(said).max_by_key(|term| term.epoch)?;
    let Some(recorded) = recorded(service) else { return Some(newest) };
    let leads = |m: &&MemberFacts| m.member == recorded.member && is_master(m);
    let copied = service.members.iter().find(leads).and_then(said);
    let copied = copied.is_some_and(|term| term.member != recorded.member);
    (newest.epoch > recorded.epoch && !copied).then_some(newest)
}

/// Its data is of the newest term, or of the last one that anybody had data of when that began: its master may not have written it.
pub fn is_recent(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    let least = chosen_of(service).filter(|epoch| *epoch > 0);
    let least = least.or_else(|| Some(recorded(service)?.epoch.saturating_sub(1)));
    said(member).zip(least).is_some_and(|(said, least)| said.epoch >= least)
}

/// What is recorded after the newest term.
fn chosen_of(service: &ServiceFacts<'_>) -> Option<u64> {
    service.records.get(RECORD)?.split(' ').nth(2)?.parse().ok()
}

/// The newest term began with data of none, and is not seen in it yet.
pub fn begins_without(service: &ServiceFacts<'_>) -> bool {
    chosen_of(service) == Some(0)
}

/// The term that a member's data is of.
pub fn said(member: &MemberFacts) -> Option<Term> {
    Term::parse(fact(member, TERM)?)
}

/// Somebody has data of a term: a master without any lost it.
pub fn is_written(service: &ServiceFacts<'_>) -> bool {
    service.formed || service.members.iter().any(|member| said(member).is_some())
}

/// Its data is of no term that can be read: it has no data, or somebody deleted the key or wrote something else there.
pub fn has_none(member: &MemberFacts) -> bool {
    word(member).is_some_and(|word| Term::parse(word).is_none())
}

/// What its data has in the place of the term; empty = nothing.
pub fn word(member: &MemberFacts) -> Option<&str> {
    fact(member, TERM)
}

/// It does not say which data it has, if any.
pub fn is_unread(member: &MemberFacts) -> bool {
    fact(member, TERM).is_none()
}

/// It reads its data, and says nothing of it yet.
pub fn loads(member: &MemberFacts) -> bool {
    fact(member, LOADING).is_some()
}

fn fact<'a>(member: &'a MemberFacts, key: &str) -> Option<&'a str> {
    member.seen.as_ref().filter(|seen| seen.running)?.facts.get(key).map(String::as_str)
}

/// The address that it follows.
pub fn follows(member: &MemberFacts) -> Option<Ipv4Addr> {
    fact(member, FOLLOWS)?.parse().ok()
}

/// Where clients and the others reach it.
pub fn address(member: &MemberFacts, settings: &Settings) -> Ipv4Addr {
    member.addresses.get(&settings.network).copied().unwrap_or(Ipv4Addr::UNSPECIFIED)
}

/// It says that it takes writes, whether it should or not.
pub fn is_master(member: &MemberFacts) -> bool {
    parts::has_role(member, MASTER)
}

/// The member that takes writes rightly: the recorded one, or one that it gave its role to.
pub fn leader<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a MemberFacts> {
    let term = recorded(service)?;
    let rightful = |m: &&MemberFacts| {
        let is_of_term = m.member == term.member || said(m).is_some_and(|said| said.epoch >= term.epoch);
        is_master(m) && is_of_term && !occupied::is_hung(service, m)
    };
    let mut leaders = service.members.iter().filter(rightful);
    leaders.clone().find(|member| member.member == term.member).or_else(|| leaders.next())
}

/// Could take the leader's place without a loss.
pub fn in_sync(member: &MemberFacts, leader: &MemberFacts, settings: &Settings) -> bool {
    parts::has_role(member, REPLICA)
        && follows(member) == Some(address(leader, settings))
        && member.seen.as_ref().is_some_and(|seen| seen.ready && seen.caught_up)
        && !replicas::denies(leader, address(member, settings))
}
