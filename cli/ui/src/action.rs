//! The changes that the console can request, and what an operator confirms for each.

use muster_model::ids::{Name, OperationId, Revision, Slot};
use muster_model::reason::Signal;
use muster_model::view::PlatformView;
use serde::{Deserialize, Serialize};

/// One change. Each is a command of the CLI too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "verb", rename_all = "lowercase")]
pub enum Action {
    /// A rolling restart.
    Restart { service: Name },
    /// A switchover to a slot, or to the best replica.
    Switchover { service: Name, to: Option<u32> },
    /// A rollback, refused unless `from` is still the newest revision.
    Rollback { service: Name, from: Revision, to: Option<Revision> },
    /// Resumes an operation, unless its question has changed.
    Continue { id: OperationId, question: String },
    /// Cancels an operation.
    Cancel { id: OperationId },
    /// Cancels the statement of a database's session, or terminates the session.
    Interrupt { slot: Slot, session: String, terminate: bool },
    /// Starts a built-in drill.
    Drill { service: Name, drill: Name },
}

/// The content of a confirmation dialog.
pub struct Prompt {
    pub title: String,
    pub effect: String,
    /// The arguments of `muster`.
    pub arguments: String,
    /// The name that must be typed, because data can be lost.
    pub typed: Option<Name>,
}

impl Action {
    /// An error if what the page showed no longer applies.
    pub(crate) fn prompt(&self, view: &PlatformView) -> Result<Prompt, String> {
        let prompt = |title, effect: &str, arguments| Prompt {
            title,
            effect: effect.to_owned(),
            arguments,
            typed: None,
        };
        Ok(match self {
            Self::Restart { service } => {
                let is_redis =
                    view.services.iter().any(|one| one.name == *service && one.kind.as_str() == "redis");
                let effect = match is_redis {
                    true => {
                        "Its members restart one at a time. Keys that are neither persisted nor replicated are lost."
                    }
                    false => {
                        "Its members restart one at a time. A service with one member can be unavailable meanwhile."
                    }
                };
                Prompt {
                    typed: is_redis.then(|| service.clone()),
                    ..prompt(format!("Restart {service}"), effect, format!("service restart {service}"))
                }
            }
            Self::Switchover { service, to } => {
                let target = to.map_or_else(|| "The best replica".to_owned(), |to| format!("{service}/{to}"));
                let effect = format!("{target} becomes the primary. Writes pause briefly.");
                prompt(
                    format!("Switch over {service}"),
                    &effect,
                    format!("service switchover {service}{}", option(*to)),
                )
            }
            Self::Rollback { service, to, .. } => {
                let effect =
                    "Its members are updated one at a time. Data and migrations are not rolled back.";
                prompt(
                    format!("Roll back {service}"),
                    effect,
                    format!("service rollback {service}{}", option(*to)),
                )
            }
            Self::Continue { id, question } => {
                let operation = view.operations.iter().find(|one| one.id == *id && one.step == *question);
                let operation = operation.ok_or_else(|| {
                    format!("Operation {id} has changed. Close this dialog, and read it again.")
                })?;
                let effect = format!("{question}\n\n{}", operation.remedy.as_deref().unwrap_or_default());
                Prompt {
                    typed: operation.has(Signal::NeedsConfirmation).then(|| operation.service.clone()),
                    ..prompt(format!("Continue operation {id}"), &effect, format!("op continue {id}"))
                }
            }
            Self::Cancel { id } => prompt(
                format!("Cancel operation {id}"),
                "Steps that are complete may remain in effect.",
                format!("op cancel {id}"),
            ),
            Self::Interrupt { slot, session, terminate: false } => prompt(
                format!("Cancel the statement of {session}"),
                "Its client gets an error.",
                format!("top {slot} --cancel {session}"),
            ),
            Self::Interrupt { slot, session, terminate: true } => prompt(
                format!("Terminate session {session}"),
                "Its transaction is rolled back, and its client is disconnected.",
                format!("top {slot} --terminate {session}"),
            ),
            Self::Drill { service, drill } => {
                let effect = "This injects a real fault, and interrupts clients. A service that replicates asynchronously can lose writes.";
                Prompt {
                    typed: Some(service.clone()),
                    ..prompt(
                        format!("Run {drill} on {service}"),
                        effect,
                        format!("drill run {drill} --service {service}"),
                    )
                }
            }
        })
    }
}

fn option(to: Option<impl std::fmt::Display>) -> String {
    to.map(|to| format!(" --to {to}")).unwrap_or_default()
}
