//! Growth of a database from one member to several, on the same data.
//!
//! The existing member is the *founder*. The growth lasts from the change of the spec until the founder has served in the
//! new mode. No other member is placed until then, so nothing can take the founder's role or overwrite its data, and the
//! service can still go back.

use muster_model::ids::Name;
use muster_model::reason::Reason;
use muster_model::view::{Health, HealthWord};

use super::publish::Publish;
use super::{MemberFacts, Problem, ServiceFacts, parts};

/// The [`super::Lifecycle::variant`] of a member that is rendered for `mode: single`, in a kind that can grow.
pub const SINGLE: &str = "single";
/// The name of the procedure.
pub const PROCEDURE: &str = "grow";
/// Record: the founder's member number and a note of its kind, stored before it leaves `mode: single`. Empty once the
/// growth is complete.
pub const RECORD: &str = "growth";
/// The value of [`RECORD`] in a dry run, which places all members at once.
pub const DRY_RUN: &str = "dry-run";

muster_model::reasons! {
    "growth-in-progress" fn in_progress(member: &str) =>
        "the service is growing from `mode: single`: {member} has the only copy of the data, and switches to the new mode \
         before any member is added";
    "growth-awaits-proxy" fn awaits_proxy(service: &Name) => "waiting for a member of {service}-proxy to become ready";
    "growth-complete" fn complete(member: &str) => "{member} serves in the new mode; the other members can be added";
    "growth-abandoned" fn abandoned() => "the service has `mode: single` again";
}

/// Whether a member is still rendered for `mode: single`.
pub fn is_single(member: &MemberFacts) -> bool {
    member.variant == SINGLE
}

/// The value of [`RECORD`] for a founder.
pub fn record(founder: &MemberFacts, note: &str) -> String {
    format!("{} {note}", founder.member)
}

/// The note in the record, if that names this member.
pub fn note<'a>(service: &ServiceFacts<'a>, member: &MemberFacts) -> Option<&'a str> {
    let (id, note) = service.records.get(RECORD)?.split_once(' ')?;
    (id == member.member.to_string()).then_some(note)
}

/// The founder, while a service whose spec has several members is growing.
pub fn founder<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a MemberFacts> {
    let first = service.members.first().filter(|_| service.slots > 1 && service.formed)?;
    let is_dry_run = service.records.get(RECORD).is_some_and(|value| value == DRY_RUN);
    (!is_dry_run && (is_single(first) || note(service, first).is_some())).then_some(first)
}

/// Refuses while the service is growing.
pub fn require_complete(service: &ServiceFacts<'_>) -> Result<(), Reason> {
    founder(service).map_or(Ok(()), |founder| Err(in_progress(&parts::title(service, founder))))
}

/// Whether the founder may leave `mode: single` now. The service's name leads to the proxies from then on.
pub fn may_switch(service: &ServiceFacts<'_>, founder: &MemberFacts) -> Result<(), Reason> {
    if !parts::is_ready(founder) {
        return Err(parts::why_not_ready(service, founder));
    }
    let proxies = service.children.get(&parts::known_name("proxy"));
    let has_proxy = proxies.is_some_and(|proxies| proxies.members.iter().any(parts::is_ready));
    if has_proxy { Ok(()) } else { Err(awaits_proxy(service.name)) }
}

/// The health of a growing service.
pub fn health(service: &ServiceFacts<'_>) -> Option<Health> {
    let founder = founder(service)?;
    let growing = in_progress(&parts::title(service, founder));
    if parts::is_ready(founder) {
        return Some(parts::health(HealthWord::Degraded, vec![growing]));
    }
    let word = if founder.seen.is_some() || founder.stopped { HealthWord::Down } else { HealthWord::Unknown };
    Some(parts::health(word, vec![parts::why_not_ready(service, founder), growing]))
}

/// The refusal of `mode: single` for a service that has, or is about to have, several members.
pub fn no_way_back(name: &Name, help: &str) -> Problem {
    let message = format!(
        "service `{name}` cannot change to `mode: single`: its newest writes may be on a member that would be removed"
    );
    Problem::new("mode", message, help)
}

/// What a growth changes for clients, for `muster plan`.
pub fn costs(name: &Name, publish: Option<&Publish>) -> Vec<String> {
    let clients = format!(
        "{name}: the name `{name}`, users and passwords stay the same, so apps only have to reconnect; clients that use the \
         member's address must change to the proxies (`muster conn {name}`), and `{name}-read` can return stale data"
    );
    let published =
        publish.map(|_| format!("{name}: the published port moves to the hosts of `{name}-proxy`"));
    let final_step = format!(
        "{name}: the service cannot go back to `mode: single` once its member serves in the new mode"
    );
    std::iter::once(clients).chain(published).chain([final_step]).collect()
}
