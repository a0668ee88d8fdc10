//! The copies and leases of fake hosts. The agent's own code decides about leases; transfers and the kernel are modelled.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use muster_agent::decide::leases::{Grantor, Holder};
use muster_model::ids::MemberId;
use muster_model::plan::{CopyReports, CopyStage, CopyStamp, HostPlan, Received, Run, SendOrder, Sent};
use muster_model::time::Millis;

use crate::engines::reach;
use crate::host::{FakeHost, Volume};
use crate::world::World;

/// One host's part.
#[derive(Debug, Default)]
pub struct Copies {
    /// Leases never expire, to see that this is caught.
    is_unguarded: bool,
    /// The agent's run and the host's power cuts, as last seen.
    run: (u32, u32),
    grantor: Grantor,
    holder: Holder,
    reports: CopyReports,
    /// The kernel's leases: their grantors, and when they expire.
    kernel: BTreeMap<MemberId, (Vec<Ipv4Addr>, u64)>,
    stored: BTreeMap<MemberId, (CopyStamp, Volume)>,
    /// The last passes that it has started, each with the volume's position. An agent of 0.4 records none.
    pub(super) seals: Option<BTreeMap<MemberId, (CopyStamp, u64)>>,
}

impl Copies {
    /// Without `is_guarded`, leases never expire.
    #[must_use]
    pub fn new(is_guarded: bool) -> Self {
        Self { is_unguarded: !is_guarded, seals: Some(BTreeMap::new()), ..Self::default() }
    }

    /// The stamp of a member's last pass, if its volume has not changed since.
    #[must_use]
    pub fn sealed(&self, member: MemberId, volume: &Volume) -> Option<CopyStamp> {
        let (stamp, position) = self.seals.as_ref()?.get(&member)?;
        (*position == volume.position).then_some(*stamp)
    }

    /// Whether the kernel drops a member's traffic.
    #[must_use]
    pub fn cuts_off(&self, member: MemberId, now: u64) -> bool {
        !self.is_unguarded && self.kernel.get(&member).is_some_and(|(_, until)| *until <= now)
    }

    /// Whether the kernel has a lease for a member, expired or not.
    #[must_use]
    pub fn has_lease(&self, member: MemberId) -> bool {
        self.kernel.contains_key(&member)
    }

    /// What the agent reports.
    #[must_use]
    pub fn report(&self, host: &FakeHost, now: u64) -> CopyReports {
        let reports = if self.run.0 == host.boots { self.reports.clone() } else { CopyReports::default() };
        CopyReports { clock: host.stamp(now), ..reports }
    }
}

fn address(host: &FakeHost) -> Option<Ipv4Addr> {
    Some(host.agent.plan()?.network.mesh.as_ref()?.address)
}

fn reachable(world: &World, at: usize, to: Ipv4Addr) -> Option<usize> {
    world.hosts.iter().position(|peer| address(peer) == Some(to) && reach(&world.hosts[at], peer, world.now))
}

/// One step of each host that has power.
pub fn tick_all(world: &mut World) {
    for at in 0..world.hosts.len() {
        if world.hosts[at].awake(world.now) {
            tick(world, at);
        }
    }
}

fn tick(world: &mut World, at: usize) -> Option<()> {
    let (now, host) = (world.now, &mut world.hosts[at]);
    let (plan, mut own, clock) = (host.agent.ledger.plan.clone()?, host.copies.take()?, host.stamp(now));
    if own.run != (host.boots, host.cuts) {
        own.kernel.retain(|_, _| own.run.1 == host.cuts);
        (own.grantor, own.holder) = (Grantor::new(clock), Holder::new(&plan.copies.leases));
        (own.run, own.reports) = ((host.boots, host.cuts), CopyReports::default());
    }
    receive(host, &mut own, &plan);
    let leases = plan.copies.leases.iter().map(|(id, lease)| {
        let until = own.kernel.get(id).map_or(0, |(_, until)| *until);
        (
            *id,
            (
                lease.grantors.clone(),
                if own.holder.starts_valid(*id, lease) { now + lease.term.0 } else { until },
            ),
        )
    });
    own.kernel = leases.collect();
    own.holder.loaded(&plan.copies.leases, clock);
    let (silent, from) = (
        host.unanswered.iter().map(|(id, since)| (id.clone(), Millis(now - since))).collect(),
        address(host),
    );
    for (id, grant) in &plan.copies.grants {
        if own.grantor.renews(grant, &silent, clock) {
            own.grantor.renewed(*id, grant, clock);
            let lease = reachable(world, at, grant.to)
                .and_then(|to| world.hosts[to].copies.as_mut()?.kernel.get_mut(id));
            if let Some((_, until)) =
                lease.filter(|(grantors, _)| from.is_some_and(|it| grantors.contains(&it)))
            {
                *until = now + grant.term.0;
            }
        }
    }
    own.reports.enforced = own.holder.enforced(clock);
    own.reports.expired = own.grantor.expired(&plan.copies.grants, clock);
    let sent = plan.copies.send.iter().map(|(id, order)| {
        let caught_up = send(world, at, &mut own, *id, order).is_some() && order.stage == CopyStage::Moving;
        (*id, Sent { to: Some(order.to), caught_up, ..Sent::default() })
    });
    let sent = sent.collect();
    own.reports.sent = sent;
    world.hosts[at].copies = Some(own);
    Some(())
}

fn receive(host: &mut FakeHost, own: &mut Copies, plan: &HostPlan) {
    own.stored.retain(|id, _| host.agent.ledger.unconfirmed || plan.copies.receive.contains_key(id));
    for member in &plan.members {
        if let Some((_, volume)) = member.inherits.and_then(|from| own.stored.remove(&from)) {
            host.volumes.insert(member.member, volume);
            host.agent.note_volumes(member.member);
        }
    }
    for (id, old) in plan.copies.receive.iter().filter_map(|(id, order)| Some((*id, order.reuses?))) {
        let stamp = host.quarantine.as_ref().and_then(|all| own.sealed(old.member, all.get(&old.member)?));
        if let Some(stamp) = stamp.filter(|it| it.seal == Some(old.seal) && !own.stored.contains_key(&id))
            && let Some(volume) = host.quarantine.as_mut().and_then(|all| all.remove(&old.member))
        {
            own.stored.insert(id, (CopyStamp { seal: None, ..stamp }, volume));
        }
    }
    let orders = plan.copies.receive.iter().filter(|(_, order)| order.from.is_some());
    own.reports.received = orders
        .map(|(id, _)| (*id, Received { stamp: own.stored.get(id).map(|it| it.0), has_images: true }))
        .collect();
}

/// `None` if the receiver cannot take the volume.
fn send(world: &mut World, at: usize, own: &mut Copies, id: MemberId, order: &SendOrder) -> Option<()> {
    let (now, host, to) = (world.now, &world.hosts[at], reachable(world, at, order.to)?);
    let is_withheld = host.agent.disk.is_pending() || host.agent.ledger.has_older_data(id);
    let volume = host.volumes.get(&id).filter(|_| !host.disk_stall.contains(&now) && !is_withheld)?.clone();
    let is_stopped = host.agent.member(id)?.run != Run::Running
        && !host.agent.busy.contains(&id)
        && host.containers.get(&id).is_none_or(|it| !it.seen.running());
    if let (CopyStage::Sealing(seal), true, Some(seals)) = (order.stage, is_stopped, &mut own.seals)
        && seals.get(&id).is_none_or(|(stamp, _)| stamp.seal != Some(seal))
    {
        seals.insert(id, (CopyStamp { taken: host.stamp(now), seal: Some(seal) }, volume.position));
    }
    world.hosts[to].agent.plan()?.copies.receive.get(&id).filter(|it| it.from == address(host))?;
    let (taken, stored) = (world.hosts[to].stamp(now), &mut world.hosts[to].copies.as_mut()?.stored);
    let last = stored.get(&id).map(|it| it.0);
    let (is_due, seal) = match order.stage {
        CopyStage::Sealing(seal) => (is_stopped && last.is_none_or(|it| it.seal != Some(seal)), Some(seal)),
        _ => {
            (order.schedule.is_some_and(|due| last.is_none_or(|it| taken.since(it.taken) >= due.every)), None)
        }
    };
    if is_due && world.rng.chance(400) {
        stored.insert(id, (CopyStamp { taken, seal }, volume));
    }
    Some(())
}
