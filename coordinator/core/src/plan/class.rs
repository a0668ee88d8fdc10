//! The class of a member. It is not part of the rendering, so running members get it without a new container.

use muster_model::capabilities::CLASSES;
use muster_model::plan::Class;

use crate::facts::kind_of;
use crate::state::{Member, State};

/// `None` until the coordinators and the member's agent know classes.
pub(super) fn of(state: &State, member: &Member) -> Option<Class> {
    let host = state.hosts.get(&member.host)?;
    let kind = kind_of(state.services.get(&member.slot.service)?)?;
    CLASSES.is_available(state.format, &host.facts).then(|| kind.class())
}
