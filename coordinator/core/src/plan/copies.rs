//! Each host's part in the copies of volumes.

use std::collections::BTreeMap;

use muster_model::ids::{HostId, MemberId};
use muster_model::network::{PortRule, Protocol};
use muster_model::plan::{COPY_PORT, Copies, CopyStage, Grant, Lease, ReceiveOrder, SendOrder};

use crate::facts::copies::users;
use crate::facts::standby::{schedule, sends_patches, takes_patches};
use crate::facts::{leases, superseded};
use crate::images;
use crate::kind::parts::known_name;
use crate::state::{CopyLease, Member, Phase, State, VolumeCopy};

/// By host; hosts without a part are absent.
pub type AllCopies<'a> = BTreeMap<&'a HostId, Copies>;

pub fn all(state: &State) -> AllCopies<'_> {
    let mut all = AllCopies::new();
    for (id, member) in state.members.iter() {
        // Its predecessor's row can be gone before it has taken the copy.
        if let Some(from) =
            member.inherits.filter(|_| member.resumes.is_some() && member.last_start.is_none())
        {
            all.entry(&member.host).or_default().receive.entry(from).or_default();
        }
        if let Some(lease) = &member.lease {
            add_lease(state, &mut all, *id, member, lease, leases::is_revoked(state, *id, member));
        }
        let Some(copy) = &member.copy else { continue };
        all.entry(&copy.host).or_default().receive.entry(*id).or_default();
        if let Some(lease) = &copy.lease {
            add_lease(state, &mut all, *id, member, lease, copy.stage == CopyStage::Fencing);
        }
        if member.is_planned() {
            add_transfer(state, &mut all, *id, member, copy);
            if let Some(previous) = &copy.previous {
                let order =
                    ReceiveOrder { images: images::of_copy(state, *id, member), ..ReceiveOrder::default() };
                all.entry(&previous.host).or_default().receive.insert(*id, order);
            }
        }
    }
    for (_, copies) in all.iter_mut().filter(|(host, _)| takes_patches(state, host)) {
        for (id, order) in &mut copies.receive {
            let member = state.members.get(id);
            order.slot = member.map(|member| member.slot.clone());
            order.may_be_last = member.is_none_or(|member| may_be_lost(state, member));
        }
    }
    all
}

/// Whether a member's own volumes may be gone, although nobody has asked for their deletion.
fn may_be_lost(state: &State, member: &Member) -> bool {
    let is_up = state.hosts.get(&member.host).is_some_and(|host| host.is_up());
    !matches!(member.phase, Phase::Retiring { destroy: true, .. }) && (!is_up || member.has_lost_data())
}

fn add_transfer<'a>(
    state: &State,
    all: &mut AllCopies<'a>,
    id: MemberId,
    member: &'a Member,
    copy: &'a VolumeCopy,
) -> Option<()> {
    let (from, to) = (state.hosts.get(&member.host)?.mesh_address, state.hosts.get(&copy.host)?.mesh_address);
    let (schedule, patches) = (schedule(state, member), sends_patches(state, member));
    all.entry(&member.host)
        .or_default()
        .send
        .insert(id, SendOrder { to, stage: copy.ordered_stage(), schedule, patches });
    let images = images::of_copy(state, id, member);
    let reuses = superseded::reused(state, member);
    let order = ReceiveOrder { from: Some(from), images, reuses, ..ReceiveOrder::default() };
    all.entry(&copy.host).or_default().receive.insert(id, order);
    Some(())
}

/// The lease of a fenced member stays in its host's plan until its container is gone, and nobody renews it.
fn add_lease<'a>(
    state: &State,
    all: &mut AllCopies<'a>,
    id: MemberId,
    member: &'a Member,
    lease: &'a CopyLease,
    revoked: bool,
) -> Option<()> {
    (member.is_planned() || revoked).then_some(())?;
    let (epoch, term, to) = (lease.epoch, lease.term, state.hosts.get(&member.host)?.mesh_address);
    let addresses = users(state, id, member).flat_map(|row| &row.addresses).map(|it| it.address).collect();
    let grantors = lease.grantors.iter().filter_map(|host| state.hosts.get(host)).filter(|_| !revoked);
    let grantors = grantors.map(|host| host.mesh_address).collect();
    let spares_host = member.lease.is_some();
    all.entry(&member.host)
        .or_default()
        .leases
        .insert(id, Lease { epoch, addresses, grantors, term, spares_host });
    for grantor in lease.grantors.iter().filter(|_| member.is_planned()) {
        all.entry(grantor)
            .or_default()
            .grants
            .insert(id, Grant { epoch, host: member.host.clone(), to, term, revoked });
    }
    Some(())
}

/// Opens a host's transfer port to its senders.
pub fn rule(state: &State, host: &HostId, copies: &Copies) -> Option<PortRule> {
    let sources: Vec<_> = copies.receive.values().filter_map(|order| Some(order.from?.into())).collect();
    let address = state.hosts.get(host).filter(|_| !sources.is_empty())?.mesh_address;
    let network = known_name("mesh");
    Some(PortRule {
        network,
        address,
        port: COPY_PORT,
        protocol: Protocol::Tcp,
        sources,
        public: false,
        allow: None,
    })
}
