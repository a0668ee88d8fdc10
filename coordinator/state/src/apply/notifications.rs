//! Changes to the state of notifications.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_model::ids::Name;
use muster_model::spec::ReceiverKind;
use muster_model::time::Timestamp;

use crate::state::State;
use crate::state::format::FORMAT_5;
use crate::state::notifications::{NotifyChange, OUTBOX_MAX};

pub fn change(state: &mut State, change: &NotifyChange, at: Timestamp) {
    let receivers = message_receivers(state);
    let row = Arc::make_mut(&mut state.notifications);
    match change {
        NotifyChange::Problems { version, .. } if *version != row.version => {}
        NotifyChange::Problems { changed, message, .. } => {
            row.version += 1;
            row.open.retain(|id, _| !changed.contains_key(id));
            row.open.extend(changed.iter().filter_map(|(id, open)| Some((id.clone(), open.clone()?))));
            row.outbox.extend(message.clone().map(|message| (message, receivers)));
            row.outbox.drain(..row.outbox.len().saturating_sub(OUTBOX_MAX));
        }
        NotifyChange::Delivery { receiver, done, error } => {
            for (_, pending) in
                row.outbox.iter_mut().filter(|(message, _)| Some(&message.id) == done.as_ref())
            {
                pending.remove(receiver);
            }
            row.accepted
                .extend((error.is_none() && state.format >= FORMAT_5).then(|| (receiver.clone(), at)));
            row.errors.remove(receiver);
            row.errors.extend(error.clone().map(|error| (receiver.clone(), error)));
        }
    }
    prune(state);
}

/// Removes delivered messages, and everything about receivers that have left the spec.
pub fn prune(state: &mut State) {
    let (receivers, Some(spec)) = (message_receivers(state), state.spec().cloned()) else { return };
    let row = Arc::make_mut(&mut state.notifications);
    row.errors.retain(|name, _| spec.notify.contains_key(name));
    row.accepted.retain(|name, _| spec.notify.contains_key(name));
    row.outbox.retain_mut(|(_, pending)| {
        pending.retain(|name| receivers.contains(name));
        !pending.is_empty()
    });
    if spec.notify.is_empty() {
        row.open.clear();
    }
}

fn message_receivers(state: &State) -> BTreeSet<Name> {
    let all = state.spec().into_iter().flat_map(|spec| &spec.notify);
    all.filter(|(_, receiver)| receiver.kind != ReceiverKind::Heartbeat)
        .map(|(name, _)| name.clone())
        .collect()
}
