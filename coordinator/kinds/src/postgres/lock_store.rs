//! Recovers from the permanent loss of all etcd members. Patroni fills an empty etcd from the first member that starts with
//! data, and makes that the primary, so the most advanced one is recorded and starts before the others.

use muster_model::observed::TaskOutcome;
use muster_model::reason::Reason;
use muster_model::time::Millis;
use muster_state::model::procedure::Procedure;

use super::{decide, takeover};
use crate::kind::lost_members::MemberLoss;
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};

pub const NAME: &str = "etcd-lost";
/// Record key: the ID of the member that starts first. Empty once the service has a primary again.
const FIRST_KEY: &str = "starts-first";
/// A host that only reboots is back sooner.
const LOSS_GRACE: Millis = Millis::seconds(60);

muster_model::reasons! {
    "postgres-etcd-lost" fn confirm(lost: &str, service: &muster_model::ids::Name) =>
        "{lost}, so the etcd of {service} has no member left";
    "postgres-etcd-settled" fn settled() => "a member of its etcd is up, or is being created";
    "postgres-starts-first" fn starts_first(member: &str) => "{member} starts first, to fill the new etcd";
}

fn etcd<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a ServiceFacts<'a>> {
    service.children.get(&parts::known_name("etcd"))
}

/// The etcd members, if all are lost. The only member of a single server's etcd is replaced without a confirmation.
fn lost_etcd<'a>(service: &'a ServiceFacts<'_>) -> Option<MemberLoss<'a>> {
    let etcd = etcd(service)
        .filter(|it| it.members.len() > 1 || service.members.iter().filter(|m| m.had_data).count() > 1)?;
    MemberLoss::of(etcd.members.iter().filter(|member| member.had_data)).filter(|loss| loss.left.is_empty())
}

fn survivors<'a>(service: &'a ServiceFacts<'_>) -> Vec<&'a MemberFacts> {
    service.members.iter().filter(|member| member.host_up && member.had_data && !member.lost).collect()
}

fn recorded_first<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a MemberFacts> {
    let first = service.records.get(FIRST_KEY)?;
    service.members.iter().find(|member| member.member.to_string() == *first)
}

fn has_recovered(service: &ServiceFacts<'_>) -> bool {
    recorded_first(service).is_some()
        && decide::leader(service).is_some()
        && etcd(service).is_some_and(|etcd| etcd.members.iter().any(parts::is_ready))
}

/// Due once all etcd members have been lost for [`LOSS_GRACE`] while the database has data, and again to end the recovery.
pub fn due(service: &ServiceFacts<'_>) -> Option<Procedure> {
    let is_lost = lost_etcd(service)
        .and_then(|loss| loss.since())
        .is_some_and(|at| service.now.since(at) >= LOSS_GRACE);
    (service.formed && (is_lost && !survivors(service).is_empty() || has_recovered(service))).then(|| {
        Procedure {
            name: NAME.to_owned(),
            why: format!("{} has lost all members of its etcd", service.name),
            can_wait: false,
            arguments: Default::default(),
        }
    })
}

/// Requests confirmation, records the first member, and retires the etcd members. Their kind then restarts the database.
pub fn proceed(service: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> ProcedureStep {
    let record = |value: String| ProcedureStep::Record { key: FIRST_KEY.to_owned(), value };
    if has_recovered(service) {
        return record(String::new());
    }
    let left = survivors(service);
    let Some((loss, etcd)) = lost_etcd(service).zip(etcd(service)).filter(|_| !left.is_empty()) else {
        return ProcedureStep::Done(settled());
    };
    let primary = left.iter().copied().find(|member| member.was_primary);
    // Without an etcd, a Patroni that has restarted does not respond. They then compare their positions themselves.
    let responds = |member: &&MemberFacts| member.seen.as_ref().is_some_and(|seen| seen.role.is_some());
    let first = match primary {
        None if left.iter().all(responds) => match takeover::most_advanced(service, &left, answers) {
            Ok(best) => best,
            Err(step) => return *step,
        },
        _ => primary,
    };
    let outcome = match first {
        Some(first) if first.was_primary => format!("{} stays the primary", parts::title(service, first)),
        Some(first) => format!(
            "{} is promoted, and writes that only lost members had are lost",
            parts::title(service, first)
        ),
        None => "Patroni promotes a remaining member, and writes that this one lacks are lost".to_owned(),
    };
    let question = ProcedureStep::NeedsOperator {
        reason: confirm(&loss.describe(etcd.name), service.name),
        remedy: format!(
            "{}, and the service recovers automatically; confirm only if those members, and all of {} that are unreachable, \
             are permanently lost: the database then restarts with a new etcd, and {outcome}",
            loss.recovery_hint(),
            service.name
        ),
        confirms: true,
    };
    match first.filter(|first| recorded_first(service).is_none_or(|it| it.member != first.member)) {
        _ if !question.is_answered(answers) => question,
        Some(first) => record(first.member.to_string()),
        None => ProcedureStep::GiveUp(etcd.members.iter().map(|member| member.member).collect()),
    }
}

/// Holds the other members back until the recorded one is the primary.
pub fn may_start(service: &ServiceFacts<'_>, slot: u32) -> Result<(), Reason> {
    let first =
        recorded_first(service).filter(|first| first.slot != slot && decide::leader(service).is_none());
    first.map_or(Ok(()), |first| Err(starts_first(&parts::title(service, first))))
}
