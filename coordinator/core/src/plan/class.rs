//! The class of a member. It is not part of the rendering, so running members get it without a new container.

use muster_model::capabilities::CLASSES;
use muster_model::plan::Class;

use crate::facts::kind_of;
use crate::kinds::backup;
use crate::state::{Member, State};

/// `None` until the coordinators and the member's agent know classes.
pub(super) fn of(state: &State, member: &Member) -> Option<Class> {
    let host = state.hosts.get(&member.host)?;
    let service = state.services.get(&member.slot.service)?;
    let class = if backup::is_urgent(&service.spec) { Class::App } else { kind_of(service)?.class() };
    CLASSES.is_available(state.format, &host.facts).then_some(class)
}
