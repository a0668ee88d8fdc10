//! The steps around a rotation that keep apps logged in, and the procedure that completes them after an interruption (ADR 68).

use muster_model::ids::Name;
use muster_model::observed::TaskOutcome;
use muster_model::plan::retained_secret;
use muster_model::reason::Reason;

use super::reason::procedure as reason;
use crate::kind::overlap::{Overlap, user_of};
use crate::kind::{ProcedureStep, SecretRotation, ServiceFacts, rotate};
use crate::model::procedure::Procedure;
use crate::plan::secret_clients::{Clients, overlap};
use crate::plan::secret_versions::{INTERIM_CREATED, retained_of};
use crate::state::State;
use crate::state::command::{Act, TaskDraft};

/// The procedure that ends the validity of retained passwords. Its arguments map each secret to the retained version.
pub const RETIRE: &str = "retire-passwords";
/// The prefix of this module's labels.
const LABEL: &str = "overlap: ";

/// The procedure for the passwords that an interrupted rotation has retained, once no app needs them.
pub fn due(state: &State, service: &Name) -> Option<Procedure> {
    let unused = retained_of(state, service)
        .filter(|(secret, _)| Clients::of(state, secret).using_retained().is_none());
    let procedure = Procedure {
        name: RETIRE.to_owned(),
        why: "no app uses the passwords from before an interrupted rotation".to_owned(),
        can_wait: true,
        arguments: unused.map(|(secret, version)| (secret.to_owned(), version.to_string())).collect(),
    };
    (!procedure.arguments.is_empty()).then_some(procedure)
}

/// The act that precedes a promotion, if a user keeps its old password beside the new one.
pub fn retention(state: &State, secrets: &[String]) -> Option<Act> {
    let names: Vec<String> = secrets.iter().filter(|secret| keeps_two(state, secret)).cloned().collect();
    (!names.is_empty()).then_some(Act::RetainSecrets { names })
}

fn keeps_two(state: &State, secret: &str) -> bool {
    overlap(state, secret) == Some(Overlap::TwoPasswords) && !Clients::of(state, secret).is_empty()
}

/// Whether an operation is waiting for apps. It resumes by itself when they are updated, also after a timeout.
pub fn awaits_apps(status: &Reason) -> bool {
    status.code() == reason::awaiting_app("").code()
}

pub struct Run<'a> {
    pub state: &'a State,
    pub kind: &'a dyn SecretRotation,
    pub service: &'a ServiceFacts<'a>,
    pub procedure: &'a Procedure,
    pub answers: &'a [(String, TaskOutcome)],
}

impl Run<'_> {
    /// The next step of a rotation or of [`RETIRE`].
    pub fn next(&self) -> ProcedureStep {
        if self.procedure.name == RETIRE {
            return self.complete().unwrap_or_else(|| ProcedureStep::Done(reason::old_secrets_deleted()));
        }
        let others =
            Vec::from_iter(self.answers.iter().filter(|(label, _)| !label.starts_with(LABEL)).cloned());
        // After its first task, a rotation may have locked clients out, and must not wait for an app.
        let is_early = others.is_empty() && !rotate::is_promoted(self.procedure, self.service.secrets);
        match rotate::proceed(self.kind, self.service, self.procedure, &others) {
            step @ (ProcedureStep::Task { .. } | ProcedureStep::Promote(_)) if is_early => {
                self.prepare().unwrap_or(step)
            }
            step @ ProcedureStep::Done(_) => self.complete().unwrap_or(step),
            step => step,
        }
    }

    fn secrets(&self) -> impl Iterator<Item = &str> {
        self.procedure.arguments.keys().map(String::as_str)
    }

    fn clients<'b>(&'b self, secret: &'b str) -> Clients<'b> {
        Clients::of(self.state, secret)
    }

    fn version(&self, secret: &str) -> Option<u64> {
        self.state.secrets.get(secret).map(|row| row.version)
    }

    /// What must happen before any password changes.
    fn prepare(&self) -> Option<ProcedureStep> {
        let mut earlier =
            self.secrets().filter(|secret| self.version(&retained_secret(secret)) < self.version(secret));
        let mut interim =
            self.secrets().filter(|secret| self.clients(secret).with_interim().next().is_some());
        let awaited = |secret| self.clients(secret).lacking_interim().or_else(|| self.clients(secret).busy());
        earlier
            .find_map(|secret| self.retire(secret))
            .or_else(|| interim.find_map(|secret| self.create_interim(secret)))
            .or_else(|| self.secrets().find_map(awaited).map(wait_for))
    }

    fn create_interim(&self, secret: &str) -> Option<ProcedureStep> {
        if self.version(&retained_secret(secret)).is_none() {
            return Some(ProcedureStep::Retain(vec![secret.to_owned()]));
        }
        self.set_interim(secret, true, format!("{INTERIM_CREATED}{secret}"))
    }

    /// What follows when the servers accept the new passwords.
    fn complete(&self) -> Option<ProcedureStep> {
        self.secrets().find_map(|secret| self.retire(secret)).or_else(|| {
            let secrets =
                Vec::from_iter(self.secrets().filter(|it| keeps_two(self.state, it)).map(str::to_owned));
            let tasks = self.kind.enforce(self.service, &secrets).into_iter().filter(|_| !secrets.is_empty());
            let tasks: Vec<(String, TaskDraft)> =
                tasks.map(|(label, task)| (format!("{LABEL}{label}"), task)).collect();
            rotate::next_task(self.service, tasks, self.answers)
        })
    }

    /// Ends the validity of a retained password; `None` if there is none.
    fn retire(&self, secret: &str) -> Option<ProcedureStep> {
        let version = self.version(&retained_secret(secret))?;
        if let Some(app) = self.clients(secret).using_retained() {
            return Some(wait_for(app));
        }
        let has_interim = self.kind.overlap() == Some(Overlap::InterimLogin);
        let label = format!("{LABEL}no interim login for version {version} of {secret}");
        let removal = has_interim.then(|| self.set_interim(secret, false, label)).flatten();
        Some(removal.unwrap_or_else(|| ProcedureStep::ForgetRetained(vec![secret.to_owned()])))
    }

    /// `None` once the task has had its effect.
    fn set_interim(&self, secret: &str, exists: bool, label: String) -> Option<ProcedureStep> {
        if self.answers.iter().any(|(given, outcome)| *given == label && self.kind.is_interim_set(outcome)) {
            return None;
        }
        match self.kind.set_interim(self.service, user_of(secret)?.1, exists) {
            Some(task) => rotate::next_task(self.service, vec![(label, task)], self.answers),
            None => Some(ProcedureStep::Wait(reason::awaiting_primary())),
        }
    }
}

fn wait_for(app: &Name) -> ProcedureStep {
    ProcedureStep::Wait(reason::awaiting_app(app.as_str()))
}
