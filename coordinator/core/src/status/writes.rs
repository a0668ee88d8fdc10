//! Shows a service that cannot commit as `down`. Decisions read the kind's own health, which stays as it is: an update
//! that repairs such a service must not wait for it.

use muster_model::observed::Impairment;
use muster_model::view::{Health, HealthWord};

use crate::facts::restriction;
use crate::kind::{Kind, MemberFacts, ServiceFacts};
use crate::state::State;

/// The health of a service as operators are shown it.
pub fn health(state: &State, kind: &dyn Kind, service: &ServiceFacts<'_>) -> Health {
    let mut health = kind.health(service);
    let disk_error = |member: &MemberFacts| {
        let host = state.hosts.get(&member.host).filter(|host| host.works())?;
        let failing = host.conditions.iter().find(|it| it.code == Impairment::DiskFailing.code())?;
        Some(failing.text.clone())
    };
    let mut failures = if service.formed { kind.write_failures(service, &disk_error) } else { Vec::new() };
    failures.extend(restriction::refusal(state, service.name));
    if !failures.is_empty() {
        health.word = health.word.max(HealthWord::Down);
        health.reasons.retain(|reason| !failures.contains(reason));
        health.reasons.splice(..0, failures);
    }
    // A member whose container cannot be created has no status, but is known not to serve.
    let is_out =
        |member: &MemberFacts| member.missing || member.seen.as_ref().is_some_and(|seen| !seen.ready);
    let members = &service.members;
    if health.word == HealthWord::Unknown && members.iter().any(|it| it.missing) && members.iter().all(is_out)
    {
        health.word = HealthWord::Down;
    }
    health
}
