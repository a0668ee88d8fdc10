//! `muster notify test`.

use futures::future::join_all;
use muster_core::facts::receivers;
use muster_core::state::command::CommandKind;
use muster_core::state::notifications::NotifyChange;
use muster_model::view::DeliveryView;
use tonic::Status;

use super::Controls;
use crate::notify;

impl Controls {
    /// Tests one receiver, or all if `only` is empty.
    pub(super) async fn test_receivers(
        &self,
        actor: String,
        only: &str,
    ) -> Result<Vec<DeliveryView>, Status> {
        let state = self.read().await?;
        self.must_lead()?;
        let chosen: Vec<_> =
            receivers(&state).filter(|(name, _)| only.is_empty() || name.as_str() == only).collect();
        let message = notify::empty_message(&state, self.now(&state), "test").filter(|_| !chosen.is_empty());
        let message = message.ok_or_else(|| {
            let name = if only.is_empty() { String::new() } else { format!(" `{only:.63}`") };
            Status::not_found(format!("there is no receiver{name}; add one under `notify:` in the spec (docs/guides/notifications.md)"))
        })?;
        self.propose(
            actor.clone(),
            None,
            CommandKind::Audit { action: "send a test notification".to_owned() },
        )
        .await?;
        let results =
            join_all(chosen.iter().map(|(_, receiver)| notify::send(&self.parts, receiver, &message))).await;
        let mut views = Vec::new();
        for ((name, _), result) in chosen.into_iter().zip(results) {
            let error = result.err().map(|failure| failure.text);
            let change = NotifyChange::Delivery { receiver: name.clone(), done: None, error: error.clone() };
            self.propose(actor.clone(), None, CommandKind::Notify(Box::new(change))).await?;
            views.push(DeliveryView { receiver: name.clone(), error });
        }
        Ok(views)
    }
}
