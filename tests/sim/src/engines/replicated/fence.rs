//! A master that another one replaced behind a fence. It keeps its role until it restarts, and only clients on its own host can reach
//! it. Ground truth: it acknowledges none of their writes, the fence outlasts it, and its successor was in sync before the loss.

use muster_model::ids::MemberId;

use super::rows::Row;
use super::{REPLICATED, Replicated};
use crate::engines::Moment;
use crate::engines::redis::is_fenced;
use crate::host::{Container, FakeHost};

/// The lag with which a replica still counts as in sync, the time for which that report is valid, and the detection timeout.
const BEHIND_MAX: u64 = 10_000 + 120_000 + 10_000;

/// Whether a container of another service runs in this member's network, on its host. A leased member always counts as having one,
/// because Muster does not look for its clients.
fn has_client(host: &FakeHost, member: MemberId) -> bool {
    let Some(own) = host.containers.get(&member) else { return false };
    let is_client = |other: &Container| {
        other.seen.running()
            && !other.seen.slot.service.as_str().starts_with(REPLICATED)
            && other.seen.addresses.keys().any(|network| own.seen.addresses.contains_key(network))
    };
    host.copies.as_ref().is_some_and(|it| it.has_lease(member)) || host.containers.values().any(is_client)
}

impl Replicated {
    /// Follows the fences, and marks the masters that have a successor.
    pub(super) fn watch_fences(&mut self, moment: &Moment<'_>) -> Result<(), String> {
        let now = moment.now;
        if let Some(last) = self.last.filter(|last| is_fenced(moment.hosts, *last)) {
            self.fenced = Some(last);
        }
        let masters: Vec<MemberId> =
            self.processes.iter().filter(|(_, p)| p.leads()).map(|(id, _)| *id).collect();
        for &member in &masters {
            let process = &self.processes[&member];
            let (host, fenced) = (process.host, is_fenced(moment.hosts, member));
            if process.superseded && !fenced && !self.is_confirmed_off(host, now) {
                return Err(format!("member {member} is no longer fenced, and still a master"));
            }
            let has_successor = masters.len() > 1 || process.promotion.is_none() && self.last != Some(member);
            if fenced && has_successor && !process.superseded {
                let host = &moment.hosts[host];
                if self.takes_writes(member, now)
                    && has_client(host, member)
                    && !host.cuts_off(REPLICATED, now)
                {
                    return Err(format!("member {member} was replaced while it takes its own host's writes"));
                }
                self.processes.entry(member).and_modify(|process| process.superseded = true);
            }
            if !fenced && self.last == Some(member) {
                self.fenced = None;
            }
            if (0..moment.hosts.len()).any(|other| other != host && moment.links(host, other, REPLICATED)) {
                self.disks.entry(member).or_default().reached = now;
            }
        }
        Ok(())
    }

    /// Without an operator, a successor lacks nothing that other hosts wrote long before the loss.
    pub(super) fn check_fenced_loss(&self, member: MemberId, lost: &[Row]) -> Result<(), String> {
        let old = self.fenced.filter(|old| *old != member).and_then(|old| self.disks.get(&old));
        let Some((old, oldest)) = old.zip(lost.last()) else { return Ok(()) };
        let is_confirmed = self.confirmations.values().any(|at| *at >= old.reached);
        let behind = old.reached.saturating_sub(self.rows.at(*oldest));
        if behind > BEHIND_MAX && !is_confirmed {
            return Err(format!("member {member} was promoted behind a fence although it lacks {behind} ms"));
        }
        Ok(())
    }
}
