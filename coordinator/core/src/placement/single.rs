//! Keeps a single server and the child services that it needs, such as its etcd and its pooler, on one host.

use muster_model::ids::{HostId, Name};
use muster_model::spec::ServiceSpec;

use crate::facts::{kind_of, layout_of};
use crate::kind::Layout;
use crate::kinds;
use crate::state::{Service, State};

fn is_single(name: &Name, service: &Service) -> bool {
    layout_of(name, service).is_some_and(|layout| layout.slots == 1 && layout.has_data)
}

/// The layout of a child service that has one member and no placement rule of its own.
fn follower(owner: &Name, child: &ServiceSpec) -> Option<Layout> {
    let kind = kinds::kind(child.kind.as_str()).filter(|kind| !kind.policy(child).sidecar)?;
    Some(kind.layout(owner, child)).filter(|layout| layout.slots == 1)
}

/// The host of the single server that this child service belongs to.
#[must_use]
pub fn server_host<'a>(state: &'a State, child: &Service) -> Option<&'a HostId> {
    let owner = &child.parent.as_ref()?.owner;
    follower(owner, &child.spec)?;
    state.services.get(owner).filter(|row| is_single(owner, row))?;
    state.members_of(owner).into_values().next().map(|(_, member)| &member.host)
}

/// The memory of the child services that follow this one to its host, in bytes.
#[must_use]
pub fn followers_memory(name: &Name, service: &Service) -> u64 {
    let kind = kind_of(service).filter(|_| is_single(name, service));
    let children = kind.into_iter().flat_map(|kind| kind.children(name, &service.spec));
    children.filter_map(|child| follower(name, &child.spec)).map(|layout| layout.limits.memory_bytes).sum()
}
