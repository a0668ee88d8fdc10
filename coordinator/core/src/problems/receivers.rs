//! The receivers that get no notifications. The other receivers report them.

use muster_model::spec::{ReceiverSpec, declared_secret};
use muster_model::view::ProblemType;

use super::check::{Found, Platform, checks};
use crate::facts::receivers;

checks!(
    fn receiver(Platform { state, .. }: &Platform<'_>, found: &mut Found) {
        for (name, ReceiverSpec { secret, .. }) in receivers(state) {
            if !state.secrets.contains_key(&declared_secret(secret)) {
                let summary = format!("receiver {name} gets no notifications, because its secret is not set");
                found.problem(
                    ProblemType::ReceiverFailing,
                    name,
                    summary,
                    format!("muster secret set {secret}"),
                );
            } else if let Some(error) = state.notifications.errors.get(name) {
                let waiting = state.notifications.waiting(name).count();
                found
                    .problem(
                        ProblemType::ReceiverFailing,
                        name,
                        format!("receiver {name} is failing"),
                        format!("muster notify test {name}"),
                    )
                    .details([error])
                    .details((waiting > 0).then(|| format!("{waiting} queued")));
            }
        }
    }
);
