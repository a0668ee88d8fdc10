//! Password rotation on a running service: the steps that all kinds share.
//!
//! The next value is generated beside the current one, and the servers accept both where they can. It then becomes the
//! current value, and the previous one is forgotten once no server needs it. Each step is stored in the state, so a new
//! leader resumes the rotation. This module never sees a secret's value.

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::TaskOutcome;
use muster_model::plan::{Guard, Rendered, TaskKind, next_secret, previous_secret};
use muster_model::reason::Reason;
use muster_model::spec::ServiceSpec;
use muster_state::model::procedure::Procedure;
use muster_state::state::SecretRow;
use muster_state::state::command::TaskDraft;

use super::overlap::Overlap;
use super::{ProcedureStep, ServiceFacts, parts, reason};

/// Changes the passwords of a running service.
pub trait SecretRotation: Sync {
    /// How one secret is rotated and what clients notice. `what` is its name without the service prefix.
    ///
    /// # Errors
    /// The secret cannot be rotated.
    fn rotation(&self, spec: &ServiceSpec, what: &str) -> Result<Rotation, Reason>;

    /// Labelled tasks that make the members accept the next values in addition to the current ones.
    fn introduce(&self, _service: &ServiceFacts<'_>, _secrets: &[String]) -> Vec<(String, TaskDraft)> {
        Vec::new()
    }

    /// Labelled tasks that make the members accept only the new values.
    fn enforce(&self, _service: &ServiceFacts<'_>, _secrets: &[String]) -> Vec<(String, TaskDraft)> {
        Vec::new()
    }

    /// Labelled tasks that verify that the new values work.
    fn confirm(&self, _service: &ServiceFacts<'_>, _secrets: &[String]) -> Vec<(String, TaskDraft)> {
        Vec::new()
    }

    /// How apps keep a valid login; `None` if they cannot.
    fn overlap(&self) -> Option<Overlap> {
        None
    }

    /// Whether [`Self::overlap`] works for this user on this member.
    fn can_overlap(&self, _spec: &ServiceSpec, _user: &str, _member: &Rendered) -> bool {
        true
    }

    /// Makes a member of the service, or of a child, accept the retained password of `user`. The edit is not stored.
    fn accept_retained(&self, _rendered: &mut Rendered, _service: &Name, _user: &str) {}

    /// The task that creates or removes the interim login of `user`; `None` if no member can run it.
    fn set_interim(&self, _service: &ServiceFacts<'_>, _user: &str, _exists: bool) -> Option<TaskDraft> {
        None
    }

    /// Whether [`Self::set_interim`] has had its effect.
    fn is_interim_set(&self, outcome: &TaskOutcome) -> bool {
        matches!(outcome, TaskOutcome::Done { .. })
    }
}

/// The procedure's name. Its arguments map each secret to its version at the time of the request.
pub const NAME: &str = "rotate-secrets";
/// The attempts of one task. They have no delay, so all together take a few seconds.
const TRIES_MAX: usize = 20;
/// The most logins that are verified after a rotation.
pub const CONFIRMED_MAX: usize = 8;

/// The impact of rotating a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rotation {
    /// What a connected client sees, in one sentence.
    pub clients: String,
    /// Whether all members must be restarted at the same time.
    pub stops: bool,
}

impl Rotation {
    /// A rotation without a restart.
    pub fn smooth(clients: &str) -> Self {
        Self { clients: clients.to_owned(), stops: false }
    }
}

/// The secrets to rotate, with their versions at the time of the request.
fn requested(procedure: &Procedure) -> impl Iterator<Item = (&str, u64)> {
    procedure.arguments.iter().map(|(name, version)| (name.as_str(), version.parse().unwrap_or(0)))
}

/// The names of the next values that still have to be generated.
pub fn next_values_needed(procedure: &Procedure, secrets: &BTreeMap<String, SecretRow>) -> Vec<String> {
    if procedure.name != NAME {
        return Vec::new();
    }
    let present = |name: &str, version| secrets.get(name).is_some_and(|row| row.version == version);
    let wanted = requested(procedure).filter(|(name, version)| present(name, *version));
    wanted.map(|(name, _)| next_secret(name)).filter(|next| !secrets.contains_key(next)).collect()
}

/// Whether the new values have become current.
pub fn is_promoted(procedure: &Procedure, secrets: &BTreeMap<String, SecretRow>) -> bool {
    requested(procedure).all(|(name, before)| secrets.get(name).is_some_and(|row| row.version > before))
}

/// The next step of a rotation.
pub fn proceed(
    kind: &dyn SecretRotation,
    service: &ServiceFacts<'_>,
    procedure: &Procedure,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    let names: Vec<String> = requested(procedure).map(|(name, _)| name.to_owned()).collect();
    if let Some(gone) = names.iter().find(|name| !service.secrets.contains_key(*name)) {
        return ProcedureStep::Failed(reason::secret_gone(gone));
    }
    if !next_values_needed(procedure, service.secrets).is_empty() {
        return ProcedureStep::Wait(reason::generating_passwords());
    }
    let promoted = is_promoted(procedure, service.secrets);
    let whole = names.iter().any(|name| stops(kind, service, name));
    let members: Vec<MemberId> = service.members.iter().map(|member| member.member).collect();
    let before = || next_task(service, kind.introduce(service, &names), answers);
    match (promoted, whole) {
        (false, false) => match before() {
            // The servers have the new values, and some now reject the old ones, so do not wait for members.
            None if answers.iter().any(|(_, outcome)| matches!(outcome, TaskOutcome::Done { .. })) => {
                ProcedureStep::Promote(names)
            }
            // The task may have taken effect and locked clients out, so retry without waiting for a host that was lost
            // since.
            Some(again) if can_retry(service, &again, answers) => again,
            task => all_ready(service).or(task).unwrap_or(ProcedureStep::Promote(names)),
        },
        (false, true) if service.members.iter().all(is_stopped) => ProcedureStep::Promote(names),
        (false, true) => {
            let begun = service.members.iter().any(|member| !member.started);
            all_ready(service).filter(|_| !begun).unwrap_or(ProcedureStep::Stop(members))
        }
        (true, true) if service.members.iter().any(|member| !member.started) => ProcedureStep::Start(members),
        (true, _) => all_ready(service).unwrap_or_else(|| finish(kind, service, names, answers)),
    }
}

/// The steps after the new values have become current.
fn finish(
    kind: &dyn SecretRotation,
    service: &ServiceFacts<'_>,
    names: Vec<String>,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    if names.iter().any(|name| service.secrets.contains_key(&previous_secret(name))) {
        let task = next_task(service, kind.enforce(service, &names), answers);
        return task.unwrap_or(ProcedureStep::ForgetPrevious(names));
    }
    // Verify only now: while the previous values exist, a login could succeed with one of them.
    let task = next_task(service, kind.confirm(service, &names), answers);
    task.unwrap_or_else(|| ProcedureStep::Done(reason::secrets_rotated(&names.join(", "))))
}

fn stops(kind: &dyn SecretRotation, service: &ServiceFacts<'_>, name: &str) -> bool {
    kind.rotation(service.spec, what(name)).is_ok_and(|rotation| rotation.stops)
}

/// A secret's name without the service prefix.
pub fn what(name: &str) -> &str {
    name.split_once('/').map_or(name, |(_, what)| what)
}

/// A member on a lost host counts as stopped, so that it does not keep the others down. It cannot serve alone, and gets the
/// new values when it returns.
fn is_stopped(member: &super::MemberFacts) -> bool {
    !member.started && (member.stopped || !member.host_up)
}

/// A step that waits, unless all members are placed and ready.
fn all_ready(service: &ServiceFacts<'_>) -> Option<ProcedureStep> {
    if service.members.len() < service.slots as usize {
        return Some(ProcedureStep::Wait(reason::slots_unfilled(service.members.len(), service.slots)));
    }
    let late = service.members.iter().find(|member| !parts::is_ready(member))?;
    Some(ProcedureStep::Wait(reason::rotation_awaits_member(&parts::why_not_ready(service, late))))
}

/// The first task that has not succeeded yet.
pub fn next_task(
    service: &ServiceFacts<'_>,
    tasks: Vec<(String, TaskDraft)>,
    answers: &[(String, TaskOutcome)],
) -> Option<ProcedureStep> {
    let done = |label: &String| {
        answers.iter().any(|(other, outcome)| other == label && matches!(outcome, TaskOutcome::Done { .. }))
    };
    let (label, task) = tasks.into_iter().find(|(label, _)| !done(label))?;
    let tries: Vec<&TaskOutcome> =
        answers.iter().filter(|(other, _)| *other == label).map(|(_, outcome)| outcome).collect();
    let why = match tries.last() {
        Some(TaskOutcome::Failed { why } | TaskOutcome::Refused { why }) => why.as_str(),
        _ => "the agent was interrupted",
    };
    let slot =
        service.members.iter().find(|member| member.member == task.member).map_or(1, |member| member.slot);
    if tries.len() >= TRIES_MAX {
        return Some(ProcedureStep::stuck(service, 1, reason::rotation_task_failed(service.name, slot, why)));
    }
    Some(ProcedureStep::Task {
        label,
        status: reason::rotation_task(service.name, slot),
        task: Box::new(task),
    })
}

/// Whether this task was attempted before, and its member is ready for a retry.
fn can_retry(service: &ServiceFacts<'_>, step: &ProcedureStep, answers: &[(String, TaskOutcome)]) -> bool {
    let ProcedureStep::Task { label, task, .. } = step else { return false };
    let mut serving = service.members.iter().filter(|member| parts::is_ready(member));
    serving.any(|member| member.member == task.member) && answers.iter().any(|(given, _)| given == label)
}

/// A task without effects that succeeds if the guard holds.
pub fn check(member: MemberId, guard: Guard) -> TaskDraft {
    TaskDraft { member, guard: Some(guard), what: TaskKind::FreeSpace, timeout_ms: 5_000 }
}

/// A task that runs one of the member's named actions.
pub fn action(member: MemberId, name: &str, timeout_ms: u64) -> TaskDraft {
    TaskDraft { member, guard: None, what: TaskKind::Action { name: name.to_owned() }, timeout_ms }
}

#[cfg(test)]
mod tests {
    use muster_model::time::Timestamp;

    use super::*;
    use crate::golden::{facts, member, name, spec};
    use crate::kind;
    use crate::kind::MemberFacts;

    /// The next step for one secret of an S3 service, whose next value already exists.
    fn next(secret: &str, members: Vec<MemberFacts>, answers: &[(String, TaskOutcome)]) -> ProcedureStep {
        let (service, spec) = (name("files"), spec(r#"{"kind":"s3"}"#));
        let row = SecretRow { sealed: String::new(), version: 1, changed: Timestamp(0), certificate: None };
        let secrets = BTreeMap::from([(secret.to_owned(), row.clone()), (next_secret(secret), row)]);
        let procedure = Procedure {
            name: NAME.to_owned(),
            why: String::new(),
            can_wait: false,
            arguments: BTreeMap::from([(secret.to_owned(), "1".to_owned())]),
        };
        let facts = ServiceFacts { secrets: &secrets, ..facts(&service, &spec, members) };
        proceed(
            kind("s3").and_then(|kind| kind.secret_rotation()).expect("it rotates"),
            &facts,
            &procedure,
            answers,
        )
    }

    #[test]
    fn members_are_stopped_together_only_while_all_serve_and_then_to_the_last_one() {
        let step = |begun: bool| {
            let mut members = vec![member(1, "", true), member(2, "", false), member(3, "", true)];
            members[0].started = !begun;
            next("files/root", members, &[])
        };
        assert!(matches!(step(false), ProcedureStep::Wait(_)), "{:?}", step(false));
        assert_eq!(step(true), ProcedureStep::Stop([1, 2, 3].map(MemberId).to_vec()));
    }

    #[test]
    fn what_may_have_been_done_is_done_again_by_the_only_member_that_serves() {
        let members = vec![member(1, "", false), member(2, "", true)];
        let given = [("the users get their new keys".to_owned(), TaskOutcome::Interrupted)];
        let ProcedureStep::Task { label, task, .. } = next("files/user-app", members, &given) else {
            panic!("clients are refused until then")
        };
        assert_eq!((&label, task.member), (&given[0].0, MemberId(2)));
    }
}
