//! The procedure `declare`: applies the spec's buckets, policies and users with signed requests, one at a time. A user that
//! is removed from the spec is deleted, and a public bucket becomes private; buckets and their objects are never deleted.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, S3Operation, S3User, TaskKind, hash_of, next_secret, retained_secret};
use muster_model::reason::Reason;
use muster_state::model::procedure::{OPERATOR_CONFIRMATION, Procedure};
use muster_state::state::RECORD_LEN_MAX;
use muster_state::state::command::TaskDraft;
use serde_json::Value;

use super::render::{secret, signed};
use super::settings::Settings;
use super::{reason, rights};
use crate::kind::overlap::interim_user;
use crate::kind::rotate::Rotation;
use crate::kind::{ProcedureStep, ServiceFacts, parts};

/// The name of the secret that holds the root password.
const ROOT: &str = "root";
pub const NAME: &str = "declare";
/// Record: the hash of the buckets, policies and users that were last applied.
const DECLARED: &str = "declared";
/// Record: a comma-separated list of the users that may exist.
const USERS: &str = "users";
/// Record: a comma-separated list of the buckets that have or had versioning, shortened by [`short_name`].
const VERSIONED: &str = "versioned";
/// The maximum number of entries in [`VERSIONED`], because the size of a record is limited.
const VERSIONED_MAX: usize = 50;
/// Record: a comma-separated list of the buckets that may be public.
const PUBLIC: &str = "public";
/// The label prefix of a call that makes a bucket private. These calls precede all others.
const PRIVATE: &str = "private ";
/// The error code for a bucket that was deleted by hand, and so is not public either.
const NO_BUCKET: &str = "NoSuchBucket";
/// Procedure argument: the hash of the settings being applied.
const WANTED: &str = "wanted";
/// The label prefix of a call that removes a user.
const REMOVE_USER: &str = "no user ";
/// The label prefix of a call that removes a user early, to free space in the record. All regular calls
/// follow it.
const REMOVE_USER_FIRST: &str = "first no user ";
/// Error codes of S3 and MinIO which mean that a request has nothing left to do.
const ALREADY_DONE: [&str; 2] = ["BucketAlreadyOwnedByYou", "XMinioAdminNoSuchUser"];
/// The number of attempts per call.
const TRIES_MAX: usize = 10;
/// Failed imports of the users after which their policies are sent again. A server that receives a policy while it starts can
/// drop it from its cache.
const RESEND_POLICIES_AFTER: usize = 3;
/// The timeout of one call.
const TIMEOUT_MS: u64 = 10_000;

/// One request, with its stored label and the status that is shown while it runs.
struct Call {
    label: String,
    status: Reason,
    what: S3Operation,
}

fn put(label: String, status: Reason, path: String, body: String) -> Call {
    Call { label, status, what: S3Operation::Request { method: "PUT".to_owned(), path, body } }
}

fn remove_user(label: String, user: &str) -> Call {
    let path = format!("/minio/admin/v3/remove-user?accessKey={user}");
    let status = reason::removing_user(user);
    Call {
        label,
        status,
        what: S3Operation::Request { method: "DELETE".to_owned(), path, body: String::new() },
    }
}

/// The hash of the spec's buckets, policies and users.
pub fn wanted(settings: &Settings) -> String {
    hash_of(&(&settings.buckets, &settings.policies, &settings.users))
}

/// The procedure, if the spec has changes that are not applied yet.
pub fn due(service: &ServiceFacts<'_>, settings: &Settings) -> Option<Procedure> {
    let declared = service.records.get(DECLARED) == Some(&wanted(settings));
    let serves = service.members.iter().any(parts::is_ready);
    (service.formed && serves && !declared).then(|| Procedure {
        name: NAME.to_owned(),
        why: "applying the buckets, policies and users of the spec".to_owned(),
        arguments: BTreeMap::from([(WANTED.to_owned(), wanted(settings))]),
        can_wait: true,
    })
}

/// The names in a comma-separated record.
fn recorded_names<'a>(service: &ServiceFacts<'a>, record: &str) -> BTreeSet<&'a str> {
    let names = service.records.get(record).map(String::as_str).unwrap_or_default();
    names.split(',').filter(|name| !name.is_empty()).collect()
}

/// A bucket's name as it is recorded. Long names are hashed to save space; a hash is short enough to map to
/// itself.
fn short_name(bucket: &str) -> String {
    if bucket.len() > 16 { hash_of(&bucket) } else { bucket.to_owned() }
}

/// The buckets that have or had versioning. Older records contain full names.
fn versioned(service: &ServiceFacts<'_>) -> BTreeSet<String> {
    recorded_names(service, VERSIONED).into_iter().map(short_name).collect()
}

fn calls(service: &ServiceFacts<'_>, settings: &Settings) -> Vec<Call> {
    let mut calls = Vec::new();
    let versioned = versioned(service);
    for bucket in &settings.buckets {
        let name = &bucket.name;
        calls.push(put(
            format!("bucket {name}"),
            reason::creating_bucket(name),
            format!("/{name}"),
            String::new(),
        ));
        if bucket.public {
            let (path, policy) = (format!("/{name}?policy="), rights::public(name).to_string());
            calls.push(put(format!("public {name}"), reason::making_public(name), path, policy));
        }
        let state = match (bucket.versioning, versioned.contains(&short_name(name))) {
            (true, _) => "Enabled",
            (false, true) => "Suspended",
            (false, false) => continue,
        };
        let body = format!("<VersioningConfiguration><Status>{state}</Status></VersioningConfiguration>");
        calls.push(put(
            format!("versioning of {name}"),
            reason::setting_versioning(name),
            format!("/{name}?versioning="),
            body,
        ));
    }
    for (name, document) in &settings.policies {
        let path = format!("/minio/admin/v3/add-canned-policy?name={name}");
        calls.push(put(
            format!("policy {name}"),
            reason::applying_policy(name),
            path,
            Value::to_string(document),
        ));
    }
    let user = |user: &super::settings::User| S3User {
        name: user.name.clone(),
        secret: key(service, user),
        policy: user.policy.clone(),
    };
    let users = settings.users.iter().map(user).collect();
    calls.push(Call {
        label: USERS.to_owned(),
        status: reason::applying_users(),
        what: S3Operation::ImportUsers(users),
    });
    let (known, named) = (recorded_names(service, USERS), user_names(settings));
    calls.extend(known.difference(&named).map(|gone| remove_user(format!("{REMOVE_USER}{gone}"), gone)));
    calls
}

/// The error of a call, unless it succeeded or had nothing to do.
pub fn failure(outcome: &TaskOutcome) -> Option<String> {
    match outcome {
        TaskOutcome::Done { .. } => None,
        TaskOutcome::Failed { why } if ALREADY_DONE.iter().any(|code| why.contains(code)) => None,
        TaskOutcome::Failed { why } | TaskOutcome::Refused { why } => Some(why.clone()),
        TaskOutcome::Interrupted => Some("the agent was interrupted".to_owned()),
    }
}

fn user_names(settings: &Settings) -> BTreeSet<&str> {
    settings.users.iter().map(|user| user.name.as_str()).collect()
}

/// Formats names for a record.
fn list(names: &BTreeSet<&str>) -> String {
    names.iter().copied().collect::<Vec<_>>().join(",")
}

/// Records users before they are created, so that one who later leaves the spec is removed even if this run
/// is interrupted. If the record would overflow, obsolete users are removed first.
fn record_users_first(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    answers: &[(String, TaskOutcome)],
) -> Option<ProcedureStep> {
    let remember = |value: String| Some(ProcedureStep::Record { key: USERS.to_owned(), value });
    let mut known = recorded_names(service, USERS);
    let done = answers.last().filter(|(_, outcome)| failure(outcome).is_none());
    let gone = done.and_then(|(label, _)| label.strip_prefix(REMOVE_USER_FIRST));
    if gone.is_some_and(|gone| known.remove(gone)) {
        return remember(list(&known));
    }
    let named = user_names(settings);
    let all: BTreeSet<&str> = known.union(&named).copied().collect();
    if all.len() == known.len() {
        return None;
    }
    let value = list(&all);
    match known.difference(&named).next() {
        Some(gone) if value.len() > RECORD_LEN_MAX => {
            Some(attempt(service, remove_user(format!("{REMOVE_USER_FIRST}{gone}"), gone), answers))
        }
        _ => remember(value),
    }
}

/// Makes buckets private that should no longer be public, then records the public ones before their policies
/// are set. Even if this run is interrupted, every public bucket is in the record.
fn reconcile_public(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    answers: &[(String, TaskOutcome)],
) -> Option<ProcedureStep> {
    let remember =
        |names: &BTreeSet<&str>| ProcedureStep::Record { key: PUBLIC.to_owned(), value: list(names) };
    let public = settings.buckets.iter().filter(|bucket| bucket.public);
    let named: BTreeSet<&str> = public.map(|bucket| bucket.name.as_str()).collect();
    let mut known = recorded_names(service, PUBLIC);
    let Some(&bucket) = known.difference(&named).next() else {
        return (known != named).then(|| remember(&named));
    };
    let label = format!("{PRIVATE}{bucket}");
    let is_done = |outcome| failure(outcome).is_none_or(|why| why.contains(NO_BUCKET));
    if answers.last().is_some_and(|(last, outcome)| *last == label && is_done(outcome)) {
        known.remove(bucket);
        return Some(remember(&known));
    }
    let what = S3Operation::Request {
        method: "DELETE".to_owned(),
        path: format!("/{bucket}?policy="),
        body: String::new(),
    };
    Some(attempt(service, Call { label, status: reason::making_private(bucket), what }, answers))
}

pub fn proceed(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    procedure: &Procedure,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    if procedure.arguments.get(WANTED).is_some_and(|hash| *hash != wanted(settings)) {
        return ProcedureStep::Done(reason::spec_changed());
    }
    // Clear the hash before the first call, so that a revert to the previous spec is applied even if this run
    // is interrupted.
    let is_other = |declared: &String| !declared.is_empty() && *declared != wanted(settings);
    if service.records.get(DECLARED).is_some_and(is_other) {
        return ProcedureStep::Record { key: DECLARED.to_owned(), value: String::new() };
    }
    if let Some(step) = reconcile_public(service, settings, answers)
        .or_else(|| record_users_first(service, settings, answers))
    {
        return step;
    }
    let calls = calls(service, settings);
    let mut at = 0;
    // When an operator resumes the operation, all calls are repeated.
    let is_call = |label: &str| {
        label != OPERATOR_CONFIRMATION && !label.starts_with(REMOVE_USER_FIRST) && !label.starts_with(PRIVATE)
    };
    if let Some((label, outcome)) = answers.last().filter(|(label, _)| is_call(label)) {
        let last = match calls.iter().position(|call| call.label == *label) {
            Some(last) => last,
            // This was the last call, and the removed user has already left the record.
            None if label.starts_with(REMOVE_USER) => calls.len(),
            // The spec has changed; a new operation applies it.
            None => return ProcedureStep::Done(reason::spec_changed()),
        };
        let tries = answers.iter().filter(|(earlier, _)| earlier == label).count();
        at = match failure(outcome) {
            None => last + 1,
            Some(_) if label == USERS && tries == RESEND_POLICIES_AFTER => last - settings.policies.len(),
            Some(_) => last,
        };
    }
    match calls.into_iter().nth(at) {
        Some(call) => attempt(service, call, answers),
        None => record(service, settings),
    }
}

/// Runs a call, or pauses for an operator after repeated failures.
fn attempt(service: &ServiceFacts<'_>, call: Call, answers: &[(String, TaskOutcome)]) -> ProcedureStep {
    let tries = answers.iter().rev().take_while(|(label, _)| *label == call.label).count();
    let why = answers.last().and_then(|(_, outcome)| failure(outcome));
    if let Some(why) = why.filter(|_| tries >= TRIES_MAX) {
        return ProcedureStep::stuck(service, 1, reason::request_failed(&call.status, &why));
    }
    let ready: Vec<_> = service.members.iter().filter(|member| parts::is_ready(member)).collect();
    // Rotate through the members, in case one does not respond.
    let Some(through) = ready.get(tries % ready.len().max(1)) else {
        return ProcedureStep::Wait(reason::no_ready_member());
    };
    let task = TaskDraft {
        member: through.member,
        guard: None,
        what: TaskKind::Act { act: Act::S3(signed(service.name, call.what)) },
        timeout_ms: TIMEOUT_MS,
    };
    ProcedureStep::Task { label: call.label, status: call.status, task: Box::new(task) }
}

/// How a secret is rotated. The root password is read at startup and must always be the same on all members.
pub fn rotation(what: &str) -> Rotation {
    if what == ROOT {
        let clients = "all members are restarted together: reads and writes stop for about 10 s";
        return Rotation { clients: clients.to_owned(), stops: true };
    }
    Rotation::smooth("a user has one key, so other clients need the new one at once")
}

/// The task that installs the users' new keys. The servers then reject the old ones.
pub fn introduce(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    secrets: &[String],
) -> Vec<(String, TaskDraft)> {
    let changed = |user: &&super::settings::User| secrets.contains(&key(service, user));
    let users = settings.users.iter().filter(changed).map(|user| S3User {
        name: user.name.clone(),
        secret: next_secret(&key(service, user)),
        policy: user.policy.clone(),
    });
    let users: Vec<S3User> = users.collect();
    let through = service.members.iter().find(|member| parts::is_ready(member)).filter(|_| !users.is_empty());
    let task = through.map(|through| TaskDraft {
        member: through.member,
        guard: None,
        what: TaskKind::Act { act: Act::S3(signed(service.name, S3Operation::ImportUsers(users))) },
        timeout_ms: TIMEOUT_MS,
    });
    task.map(|task| ("the users get their new keys".to_owned(), task)).into_iter().collect()
}

/// The task that creates or removes a user with the policy and the old key of `user`.
pub fn set_interim(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    user: &str,
    exists: bool,
) -> Option<TaskDraft> {
    let name = interim_user(user);
    let what = if exists {
        let user = settings.users.iter().find(|it| it.name == user)?;
        let secret = retained_secret(&key(service, user));
        S3Operation::ImportUsers(vec![S3User { name, secret, policy: user.policy.clone() }])
    } else {
        remove_user(String::new(), &name).what
    };
    Some(TaskDraft {
        member: service.members.iter().find(|member| parts::is_ready(member))?.member,
        guard: None,
        what: TaskKind::Act { act: Act::S3(signed(service.name, what)) },
        timeout_ms: TIMEOUT_MS,
    })
}

/// The name of the secret that holds a user's key.
fn key(service: &ServiceFacts<'_>, user: &super::settings::User) -> String {
    secret(service.name, &format!("user-{}", user.name))
}

/// Writes the final records. The hash comes last, so that the spec counts as applied only once its users are
/// recorded.
fn record(service: &ServiceFacts<'_>, settings: &Settings) -> ProcedureStep {
    let mut versioned = versioned(service);
    versioned.extend(settings.buckets.iter().filter(|bucket| bucket.versioning).map(|b| short_name(&b.name)));
    if versioned.len() > VERSIONED_MAX {
        // Drop the buckets that are no longer in the spec.
        versioned.retain(|one| settings.buckets.iter().any(|bucket| short_name(&bucket.name) == *one));
    }
    let versioned: Vec<String> = versioned.into_iter().collect();
    let users = list(&user_names(settings));
    let facts = [(USERS, users), (VERSIONED, versioned.join(",")), (DECLARED, wanted(settings))];
    let differs = |key: &str, value: &String| {
        service.records.get(key).map_or(!value.is_empty(), |recorded| recorded != value)
    };
    let missing = facts.into_iter().find(|(key, value)| differs(key, value));
    match missing {
        Some((key, value)) => ProcedureStep::Record { key: key.to_owned(), value },
        None => ProcedureStep::Done(reason::declared()),
    }
}
