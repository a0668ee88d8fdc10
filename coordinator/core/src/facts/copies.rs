//! Which members move together with their volumes, and what their copies mean for other members (ADR 50).

use muster_model::capabilities::STANDBY;
use muster_model::ids::{HostId, MemberId, Name};
use muster_model::plan::CopyStage;
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};

use super::policy_of;
use crate::kind::Standby;
use crate::state::format::FORMAT_4;
use crate::state::{Member, Operation, OperationKind, Phase, State, VolumeCopy};

/// A member can serve for this long after its host counts as lost, until its lease expires.
const LEASE_OVERRUN: Millis = Millis::seconds(3);

muster_model::reasons! {
    "standby-missing" fn no_copy() => "it has no complete standby copy";
    "standby-host-unavailable" fn unavailable(host: &str) => "its standby's host {host} is unavailable";
    "standby-manual" fn manual() => "its `standby.failover` is manual";
    "standby-too-old" fn too_old(limit: Millis) => "its standby copy lacks more than {limit} of changes (`max_loss`)";
    "standby-not-leased" fn not_leased() => "its host has not confirmed the lease that would fence it";
    "standby-grantor-down" fn grantor_down(host: &str) => "host {host}, which renews its lease, is down";
}

/// The members of one host that are connected by shared volumes.
#[derive(Debug)]
pub struct Group<'a> {
    state: &'a State,
    /// Their host.
    pub host: &'a HostId,
    /// Those with volumes of their own, by id; at least one.
    pub owners: Vec<(MemberId, &'a Member)>,
    /// All of them, including jobs and backup containers.
    pub members: Vec<(MemberId, &'a Member)>,
}

impl<'a> Group<'a> {
    /// The group of a member; absent unless it mounts an app's volume that can move.
    #[must_use]
    pub fn of(state: &'a State, id: MemberId) -> Option<Self> {
        let first =
            state.members.get(&id).filter(|row| state.format >= FORMAT_4 && row.phase == Phase::Active)?;
        let (mut members, mut rest): (Vec<_>, Vec<_>) = state
            .members_on(&first.host)
            .filter(|(_, row)| row.phase == Phase::Active)
            .partition(|(other, _)| *other == id);
        let shares = |a: &(MemberId, &Member), b: &(MemberId, &Member)| mounts(a.1, b.0) || mounts(b.1, a.0);
        while let Some(at) = rest.iter().position(|other| members.iter().any(|member| shares(member, other)))
        {
            members.push(rest.swap_remove(at));
        }
        members.sort_by_key(|(id, _)| *id);
        let owners: Vec<_> = members.iter().copied().filter(|(_, row)| is_owner(state, row)).collect();
        (!owners.is_empty()).then_some(Self { state, host: &first.host, owners, members })
    }

    /// The groups of a service's members on these hosts that have a standby.
    pub fn with_standby(state: &'a State, name: &Name, hosts: &[HostId]) -> Vec<(Self, Standby)> {
        let there = state.members.of(name).filter(|(_, row)| hosts.contains(&row.host));
        let groups = there.filter_map(|(id, _)| Self::of(state, id));
        groups.filter_map(|group| group.standby().map(|standby| (group, standby))).collect()
    }

    /// The member that stands for the group in messages and operations.
    #[must_use]
    pub fn first(&self) -> (MemberId, &'a Member) {
        self.owners[0]
    }

    /// The standby that all owners have in the spec.
    #[must_use]
    pub fn standby(&self) -> Option<Standby> {
        let of = |row: &Member| policy_of(self.state.services.get(&row.slot.service)?).standby;
        of(self.first().1).filter(|first| self.owners.iter().all(|(_, row)| of(row) == Some(*first)))
    }

    /// The copies that exist.
    pub fn copies(&self) -> impl Iterator<Item = &'a VolumeCopy> {
        self.owners.iter().filter_map(|(_, row)| row.copy.as_deref())
    }

    /// Whether every owner has a copy on the same host, of which this holds.
    pub fn all_copies(&self, holds: impl Fn(&VolumeCopy) -> bool) -> bool {
        self.copies().filter(|copy| Some(&copy.host) == self.target() && holds(copy)).count()
            == self.owners.len()
    }

    /// The host of the copies.
    #[must_use]
    pub fn target(&self) -> Option<&'a HostId> {
        self.copies().next().map(|copy| &copy.host)
    }

    /// The instant that the oldest copy shows.
    #[must_use]
    pub fn as_of(&self) -> Option<Timestamp> {
        self.copies()
            .filter_map(|copy| copy.as_of)
            .min()
            .filter(|_| self.all_copies(|copy| copy.as_of.is_some()))
    }

    /// The open operations that replace one of the owners.
    pub fn replacements(&self) -> impl Iterator<Item = &'a Operation> {
        self.owners.iter().filter_map(|(id, row)| {
            let (_, operation) = self.state.holder(&row.slot.service)?;
            (matches!(operation.kind, OperationKind::Replace { .. }) && operation.todo.contains(id))
                .then_some(operation)
        })
    }

    /// Whether the host cannot send the volumes, because it is down or has lost one.
    #[must_use]
    pub fn is_unavailable(&self) -> bool {
        !is_usable(self.state, self.host) || self.owners.iter().any(|(_, row)| row.has_lost_data())
    }

    /// Whether the standby can take over at an operator's command.
    ///
    /// # Errors
    /// There is no complete copy, or its host is unavailable.
    pub fn has_usable_copy(&self) -> Result<Timestamp, Reason> {
        let (as_of, target) = self.as_of().zip(self.target()).ok_or_else(no_copy)?;
        let works = self.state.hosts.get(target).is_some_and(|host| host.works());
        if works { Ok(as_of) } else { Err(unavailable(&self.state.host_name(target))) }
    }

    /// Checks that it may be given another host without an operator's request.
    ///
    /// # Errors
    /// One of its members has run out of disk space.
    pub fn may_move(&self) -> Result<(), Reason> {
        self.members.iter().try_for_each(|(id, _)| super::disk_space::may_move(self.state, *id))
    }

    /// Whether the standby takes over automatically if the host counts as lost at this time.
    ///
    /// # Errors
    /// The condition for an automatic failover that is not met.
    pub fn is_armed(&self, lost_at: Timestamp) -> Result<(), Reason> {
        let as_of = self.has_usable_copy()?;
        self.may_move()?;
        let standby = self.standby().filter(|standby| standby.automatic).ok_or_else(manual)?;
        let is_fencing = self.all_copies(|copy| copy.stage == CopyStage::Fencing);
        // A takeover that has begun ends only if the copy turns out to be older, as after a restore of its host.
        let down_since = self.state.hosts.get(self.host).filter(|_| is_fencing).map(|host| host.since);
        if down_since.unwrap_or_else(|| lost_at.after(LEASE_OVERRUN)).since(as_of) > standby.max_loss {
            return Err(too_old(standby.max_loss));
        }
        for copy in self.copies() {
            let lease = copy.lease.as_ref().filter(|lease| lease.enforced).ok_or_else(not_leased)?;
            if let Some(host) = lease.grantors.iter().find(|host| !is_usable(self.state, host)) {
                return Err(grantor_down(&self.state.host_name(host)));
            }
        }
        Ok(())
    }
}

/// Whether a host is up and can take part in copies.
#[must_use]
pub fn is_usable(state: &State, host: &HostId) -> bool {
    state.hosts.get(host).is_some_and(|host| host.is_up() && STANDBY.is_supported_by(&host.facts))
}

/// Whether this is an app's member with volumes that can move.
#[must_use]
pub fn is_owner(state: &State, member: &Member) -> bool {
    member.rendering.as_ref().is_some_and(|it| !it.rendered.volumes.is_empty())
        && state.hosts.get(&member.host).is_some_and(|host| STANDBY.is_supported_by(&host.facts))
        && state.services.get(&member.slot.service).is_some_and(|service| {
            let policy = policy_of(service);
            let is_written = service.parent.is_none() && service.internal.is_none();
            is_written && policy.independent_members && !policy.per_host && !policy.auxiliary
        })
}

fn lenders(member: &Member) -> impl Iterator<Item = MemberId> {
    member.rendering.iter().flat_map(|it| &it.rendered.options.shared_volumes).map(|volume| volume.owner)
}

fn mounts(member: &Member, owner: MemberId) -> bool {
    lenders(member).any(|lender| lender == owner)
}

/// A member, and those that mount its volumes.
pub fn users<'a>(state: &'a State, id: MemberId, owner: &'a Member) -> impl Iterator<Item = &'a Member> {
    state
        .members_on(&owner.host)
        .filter(move |(other, row)| *other == id || mounts(row, id))
        .map(|(_, row)| row)
}

/// The copies of all volumes that a member mounts.
fn mounted<'a>(state: &'a State, member: &'a Member) -> impl Iterator<Item = &'a VolumeCopy> {
    let owners = lenders(member).filter_map(|id| state.members.get(&id)).chain([member]);
    owners.filter_map(|owner| owner.copy.as_deref())
}

/// Whether a member is stopped for the last pass of a move or a failover.
#[must_use]
pub fn is_sealing(state: &State, member: &Member) -> bool {
    mounted(state, member).any(|copy| matches!(copy.ordered_stage(), CopyStage::Sealing(_)))
}

/// Whether the other hosts refuse a member, because a standby replaces the volumes that it mounts.
#[must_use]
pub fn is_fenced(state: &State, member: &Member) -> bool {
    mounted(state, member).any(|copy| copy.stage == CopyStage::Fencing)
}

/// The active members that would move to this host with their copies.
pub fn expected_on<'a>(state: &'a State, host: &'a HostId) -> impl Iterator<Item = &'a Member> {
    let comes = move |row: &Member| {
        row.phase == Phase::Active && row.copy.as_ref().is_some_and(|it| it.host == *host)
    };
    let owners = state.members.iter().filter(move |(_, row)| comes(row));
    // A member that mounts the volumes of several owners is listed with the first.
    owners.flat_map(move |(id, owner)| {
        let borrows = move |row: &&Member| {
            row.copy.is_none() && row.phase == Phase::Active && lenders(row).next() == Some(*id)
        };
        users(state, *id, owner).filter(borrows).chain([owner])
    })
}
