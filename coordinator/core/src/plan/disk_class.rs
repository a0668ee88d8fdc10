//! The members that yield disk space earlier than their class says.

use muster_model::plan::Class;

use super::class;
use crate::kind::clone::CloneSettings;
use crate::kinds::backup::is_backup;
use crate::state::{Member, State};

/// `None` if the member's class applies.
pub(super) fn of(state: &State, member: &Member) -> Option<Class> {
    let spec = &state.services.get(&member.slot.service)?.spec;
    // A clone is not production, and making it read-only would not stop the base copies of its replicas.
    let of_clone = || CloneSettings::of(spec).map(|_| Class::App);
    let own = is_backup(spec).then_some(Class::Background).or_else(of_clone)?;
    (own < class::of(state, member)?).then_some(own)
}
