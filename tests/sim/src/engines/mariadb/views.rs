//! Galera's group membership: components, quorum, joiners, and the writes in a view.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::MemberId;

use super::process::Stage;
use super::rows::Row;
use super::{CATCH_UP, COPY, Galera, SUSPECT, View};
use crate::engines::{MARIADB, Moment};
use crate::plant::Plant;

/// A set of members, usually those that can communicate.
pub type Group = BTreeSet<MemberId>;

impl Galera {
    /// The connected components. Two reachable processes connect if either has the other's address.
    pub(super) fn groups(&self, moment: &Moment<'_>) -> Vec<Group> {
        let speaks = self.processes.iter().filter(|(_, process)| process.stage.speaks());
        let mut left: BTreeMap<MemberId, _> =
            speaks.collect::<Vec<_>>().into_iter().map(|(id, p)| (*id, p)).collect();
        let mut groups = Vec::new();
        while let Some((first, process)) = left.pop_first() {
            let mut group = Group::from([first]);
            let mut edge = vec![process];
            while let Some(one) = edge.pop() {
                let near: Vec<MemberId> = left
                    .iter()
                    .filter(|(_, other)| {
                        let dials = other.own.is_some_and(|own| one.peers.contains(&own))
                            || one.own.is_some_and(|own| other.peers.contains(&own));
                        dials && one.cluster && other.cluster && moment.links(one.host, other.host, MARIADB)
                    })
                    .map(|(id, _)| *id)
                    .collect();
                for id in near {
                    group.insert(id);
                    edge.extend(left.remove(&id));
                }
            }
            groups.push(group);
        }
        groups
    }

    /// Creates a view of members that had none.
    pub(super) fn install(&mut self, members: Group, at: Row, now: u64) {
        for member in &members {
            if let Some(process) = self.processes.get_mut(member) {
                process.arrive();
            }
        }
        self.renew(members, at, now);
    }

    /// Creates the next view, and saves it on the members' disks. Without a synced member it is not a primary component.
    pub(super) fn renew(&mut self, members: Group, at: Row, now: u64) {
        self.last_view += 1;
        let id = self.last_view;
        let synced = |id: &MemberId| self.processes.get(id).is_some_and(|p| p.stage == Stage::Synced);
        let serves = members.iter().any(synced);
        for member in &members {
            if let Some(disk) = self.disks.get_mut(member) {
                disk.view = Some((id, members.clone()));
            }
            let Some(process) = self.processes.get_mut(member) else { continue };
            process.last = Some((id, members.clone()));
            process.view = Some(id);
            if process.stage == Stage::Synced {
                process.at = Some(at);
            }
            if !serves {
                process.fall(now);
            }
        }
        if serves {
            self.views.insert(id, View { members, begun: at, at, missing_since: None });
        }
    }

    /// One tick after a view starts, its synced members have all earlier rows on disk, and record that.
    pub(super) fn note(&mut self) {
        for (member, process) in self.processes.iter().filter(|(_, process)| process.stage == Stage::Synced) {
            let Some((id, view)) = process.view.and_then(|id| Some((id, self.views.get(&id)?))) else {
                continue;
            };
            let Some(disk) = self.disks.get_mut(member).filter(|disk| disk.complete != Some(id)) else {
                continue;
            };
            let further = |own: &Row| self.rows.seqno(*own) > self.rows.seqno(view.begun);
            disk.at = disk.at.filter(further).or(Some(view.begun));
            disk.complete = Some(id);
        }
    }

    /// Evicts members that have been silent for long enough. A part without a majority becomes non-primary.
    pub(super) fn split(&mut self, groups: &[Group], moment: &Moment<'_>) {
        let now = moment.now;
        let ids: Vec<u64> = self.views.keys().copied().collect();
        let minority_serves = self.plant == Some(Plant::MinorityServes);
        for id in ids {
            let Some(view) = self.views.get_mut(&id) else { continue };
            let here = |member: &MemberId| self.processes.get(member).is_some_and(|p| p.view == Some(id));
            let parts: Vec<Group> = groups
                .iter()
                .map(|group| view.members.iter().copied().filter(|m| group.contains(m) && here(m)).collect())
                .filter(|part: &Group| !part.is_empty())
                .collect();
            if parts.len() == 1 && parts[0].len() == view.members.len() {
                view.missing_since = None;
                continue;
            }
            let since = *view.missing_since.get_or_insert(now);
            // A restarted member announces its own crash, except in a view with an arbitrator, which would not hear it.
            let arbitrated = view.members.iter().any(|id| self.arbiters.contains(id));
            let announced = |member: &MemberId| {
                let back = self
                    .processes
                    .get(member)
                    .filter(|process| process.stage == Stage::AwaitsEviction && !arbitrated);
                let hear = |other: &MemberId| {
                    back.is_some_and(|back| moment.links(back.host, self.processes[other].host, MARIADB))
                };
                parts.iter().flatten().any(hear)
            };
            let all_announced = parts.len() == 1 && view.members.iter().all(|m| here(m) || announced(m));
            if now - since < SUSPECT && !parts.is_empty() && !all_announced {
                continue;
            }
            let (all, at) = (view.members.len(), view.at);
            let absent = usize::from(arbitrated && self.plant == Some(Plant::CountsAbsent));
            self.views.remove(&id);
            for part in parts {
                let arbiter = part.iter().any(|id| self.arbiters.contains(id));
                if (part.len() + if arbiter { 0 } else { absent }) * 2 > all || minority_serves {
                    self.renew(part, at, now);
                    continue;
                }
                for member in part {
                    if let Some(process) = self.processes.get_mut(&member) {
                        process.fall(now);
                    }
                }
            }
        }
    }

    /// Adds members to a view that they reach. Those whose position is in its history need only an incremental transfer.
    pub(super) fn join(&mut self, groups: &[Group], moment: &mut Moment<'_>) -> Result<(), String> {
        for group in groups {
            let ids: BTreeSet<u64> = group.iter().filter_map(|id| self.processes.get(id)?.view).collect();
            if ids.len() > 1 {
                return Err("two components with a majority meet".to_owned());
            }
            let Some(id) = ids.first().copied() else { continue };
            let Some(view) = self.views.get(&id).filter(|view| view.missing_since.is_none()).cloned() else {
                continue;
            };
            let apart = |id: &&MemberId| {
                self.processes.get(id).is_some_and(|p| p.stage == Stage::NonPrimary && p.cluster)
            };
            let joiners: Vec<MemberId> = group.iter().filter(apart).copied().collect();
            for member in &joiners {
                self.take(moment, *member, view.at);
            }
            if !joiners.is_empty() {
                let members = view.members.iter().copied().chain(joiners).collect();
                self.views.remove(&id);
                self.renew(members, view.at, moment.now);
            }
        }
        self.arrive(moment.now);
        Ok(())
    }

    fn take(&mut self, moment: &mut Moment<'_>, member: MemberId, at: Row) {
        let Some(process) = self.processes.get_mut(&member) else { return };
        if process.arbiter {
            return process.arrive();
        }
        let host = process.host;
        let disk = self.disks.entry(member).or_default();
        let part = disk.at.is_some_and(|own| self.rows.contains(at, own));
        let span = if part { CATCH_UP } else { moment.rng.between(COPY.0, COPY.1) };
        if !part {
            // A full state transfer first discards the old data.
            disk.at = None;
        }
        process.stage = Stage::Joining { until: moment.now + span, complete: !part };
        let volume = moment.hosts[host].volumes.entry(member).or_default();
        volume.data = true;
    }

    fn arrive(&mut self, now: u64) {
        for (member, process) in &mut self.processes {
            let Stage::Joining { until, .. } = process.stage else { continue };
            let view = process.view.and_then(|id| self.views.get(&id));
            let Some(view) = view.filter(|view| view.missing_since.is_none() && until <= now) else {
                continue;
            };
            process.stage = Stage::Synced;
            process.responded = true;
            process.at = Some(view.at);
            if let Some(disk) = self.disks.get_mut(member) {
                disk.at = Some(view.at);
            }
        }
    }

    /// In each complete view, the writer commits one row. The others apply it in a later tick.
    pub(super) fn write(&mut self, groups: &[Group], moment: &mut Moment<'_>) -> Result<(), String> {
        let mut writing = Vec::new();
        let ids: Vec<u64> = self.views.keys().copied().collect();
        for id in ids {
            let Some(view) = self.views.get(&id).filter(|view| view.missing_since.is_none()).cloned() else {
                continue;
            };
            if !groups.iter().any(|group| view.members.is_subset(group)) {
                continue;
            }
            let synced = |id: &MemberId| {
                self.processes.get(id).is_some_and(|p| p.stage == Stage::Synced && !p.leaving)
            };
            let Some(first) = view.members.iter().copied().find(|id| synced(id)) else { continue };
            let named = self.rows.writer(view.at);
            let writer = if view.members.contains(&named) { named } else { first };
            if !synced(&writer) {
                continue;
            }
            let at = self.rows.write(view.at, writer);
            if let Some(before) = self.acknowledged.filter(|before| !self.rows.contains(at, *before)) {
                let (has, lacks) = (self.rows.seqno(at), self.rows.seqno(before));
                return Err(format!(
                    "member {writer} acknowledges row {has} of history {} without acknowledged row {lacks} of history {}",
                    self.rows.history(at),
                    self.rows.history(before)
                ));
            }
            self.acknowledged = Some(at);
            writing.push(writer);
            if let Some(view) = self.views.get_mut(&id) {
                view.at = at;
            }
            self.apply(&view.members, writer, at, moment);
        }
        match writing.as_slice() {
            [one, other, ..] => Err(format!("members {one} and {other} both acknowledge rows")),
            _ => Ok(()),
        }
    }

    fn apply(&mut self, members: &Group, writer: MemberId, at: Row, moment: &mut Moment<'_>) {
        for member in members {
            let Some(process) = self.processes.get_mut(member).filter(|p| p.stage == Stage::Synced) else {
                continue;
            };
            let before = process.at;
            process.at = Some(at);
            process.committed_at = (*member == writer).then_some(moment.now);
            let applied = if *member == writer { Some(at) } else { before };
            if let Some(disk) = self.disks.get_mut(member)
                && (*member == writer || moment.rng.chance(700))
            {
                disk.at = applied.or(disk.at);
            }
        }
    }
}
