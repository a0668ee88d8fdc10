//! Recovers etcd from permanent quorum loss by re-creating the cluster from the remaining member. The member list cannot
//! be changed without a quorum, so an operator must confirm it. The keys are kept, including those that name the primary
//! and the synchronous standby.

use muster_model::ids::MemberId;
use muster_model::observed::TaskOutcome;
use muster_model::plan::TaskKind;
use muster_model::time::Millis;
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;

use super::observe::is_synced;
use super::{join, reason, render};
use crate::kind::lost_members::MemberLoss;
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};

pub const NAME: &str = "etcd-begin-anew";
/// How long the quorum must be lost before recovery is offered. A host that only reboots is back sooner.
const QUORUM_LOSS_GRACE: Millis = Millis::seconds(60);
/// Record key: the ID of the member from which the cluster is being re-created. Empty if no recovery is in progress.
const SURVIVOR_KEY: &str = "begins-anew";
/// Prefix of the stored label of the task that forces a new cluster. The member ID follows.
const FORCE_LABEL: &str = "begins anew without the others @";
const TRIES_MAX: usize = 3;
const TIMEOUT_MS: u64 = 120_000;

/// The remaining and the lost voters. `None` if the remaining ones can form a quorum, or a missing host is in maintenance.
fn lost_quorum<'a>(service: &'a ServiceFacts<'_>) -> Option<MemberLoss<'a>> {
    let voters = service.members.iter().filter(|member| join::has_vote(service, member));
    let loss = MemberLoss::of(voters)?;
    let can_form_quorum = loss.left.len() >= parts::majority(service.slots as usize)
        || loss.left.iter().any(|member| is_synced(member));
    (!can_form_quorum).then_some(loss)
}

/// The member from which the cluster is being re-created. It is recorded so that an interrupted recovery resumes.
fn recorded_survivor<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a MemberFacts> {
    let number = service.records.get(SURVIVOR_KEY)?.parse().ok().map(MemberId)?;
    service.members.iter().find(|member| member.member == number)
}

/// Due if a recovery is unfinished, or if a remaining member runs and the quorum has been lost for [`QUORUM_LOSS_GRACE`].
pub fn due(service: &ServiceFacts<'_>) -> Option<Procedure> {
    let without_quorum = || {
        let loss = lost_quorum(service)?;
        let left = loss.left.first()?;
        let runs = left.seen.as_ref().is_some_and(|seen| seen.running);
        (runs && service.now.since(loss.since()?) >= QUORUM_LOSS_GRACE).then_some(*left)
    };
    recorded_survivor(service).or_else(without_quorum).filter(|_| service.formed).map(|_| Procedure {
        name: NAME.to_owned(),
        why: format!("{} has lost its quorum", service.name),
        can_wait: false,
        arguments: Default::default(),
    })
}

/// Requests confirmation, stops the surviving member, makes it a single-member cluster, retires the others, and starts it.
pub fn proceed(service: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> ProcedureStep {
    if let Some(first) = recorded_survivor(service) {
        return force_new_cluster(service, first, answers);
    }
    let loss = lost_quorum(service);
    let Some((loss, left)) = loss.as_ref().and_then(|loss| Some((loss, *loss.left.first()?))) else {
        return ProcedureStep::Done(reason::has_quorum(service.name));
    };
    let question = question(service, left, loss);
    if !question.is_answered(answers) {
        return question;
    }
    if left.started || !left.stopped {
        return ProcedureStep::Stop(vec![left.member]);
    }
    record(left.member.to_string())
}

fn record(value: String) -> ProcedureStep {
    ProcedureStep::Record { key: SURVIVOR_KEY.to_owned(), value }
}

/// Rewrites the survivor's data as a single-member cluster. This cannot be undone: it then rejects old members that return.
/// Repeating the task is harmless until another member has joined.
fn force_new_cluster(
    service: &ServiceFacts<'_>,
    first: &MemberFacts,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    let label = format!("{FORCE_LABEL}{}", first.member);
    let tries: Vec<&TaskOutcome> = answers.iter().filter(|(own, _)| *own == label).map(|(_, o)| o).collect();
    if tries.iter().any(|outcome| matches!(outcome, TaskOutcome::Done { .. })) {
        return restart_alone(service, first);
    }
    if service.members.iter().filter(|member| is_synced(member)).count() > 1 {
        // The survivor's data was never rewritten and the quorum is back, so end the recovery.
        return record(String::new());
    }
    if first.started || !first.stopped {
        return ProcedureStep::Stop(vec![first.member]);
    }
    if tries.len() >= TRIES_MAX {
        return ProcedureStep::NeedsOperator {
            reason: reason::recovery_failed(
                &format!("{}/{}", service.name, first.slot),
                &last_outcome(&tries),
            ),
            remedy: format!(
                "if its image lacks the `begin-anew` command, rebuild the etcd image and copy it to {} with `muster \
                 image push`",
                first.host_name
            ),
            confirms: false,
        };
    }
    let command = [render::SERVER, "begin-anew", render::CONFIG].map(str::to_owned).to_vec();
    let what = TaskKind::OneShot { image: None, command, apart: false };
    let task = TaskDraft { member: first.member, guard: None, what, timeout_ms: TIMEOUT_MS };
    let status = reason::forcing_new_cluster(service.name, first.slot);
    ProcedureStep::Task { label, status, task: Box::new(task) }
}

fn question(service: &ServiceFacts<'_>, left: &MemberFacts, loss: &MemberLoss<'_>) -> ProcedureStep {
    ProcedureStep::NeedsOperator {
        reason: reason::confirm_recovery(&loss.describe(service.name), service.name),
        remedy: format!(
            "{}, and the service recovers automatically once it has a quorum; confirm only if those members are \
             permanently lost: {} is then re-created from the keys of slot {} on {}, and anything written while {} was \
             partitioned from the others is lost",
            loss.recovery_hint(),
            service.name,
            left.slot,
            left.host_name,
            left.host_name
        ),
        confirms: true,
    }
}

fn last_outcome(tries: &[&TaskOutcome]) -> String {
    tries.last().map(ToString::to_string).unwrap_or_default()
}

/// Retires all other members of the old cluster, so that they cannot rejoin if their hosts return, then starts the survivor.
/// Replacements that are already placed are kept, and join one at a time afterwards.
fn restart_alone(service: &ServiceFacts<'_>, first: &MemberFacts) -> ProcedureStep {
    let others =
        service.members.iter().filter(|m| m.member != first.member && !join::is_unlisted(service, m));
    let others: Vec<MemberId> = others.map(|m| m.member).collect();
    match (others.is_empty(), first.started) {
        (false, _) => ProcedureStep::GiveUp(others),
        (true, false) => ProcedureStep::Start(vec![first.member]),
        // The recovery is complete. The join procedure adds the replacements.
        (true, true) if is_synced(first) => record(String::new()),
        (true, true) => ProcedureStep::Wait(parts::why_not_ready(service, first)),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use muster_model::time::Timestamp;
    use muster_model::view::Scheduling;
    use muster_state::model::procedure::OPERATOR_CONFIRMATION;

    use super::*;
    use crate::golden::{facts, member, name, spec};
    use crate::kind::Procedures;

    const NOW: Timestamp = Timestamp(100_000);

    /// The first member runs without a leader; the hosts of the others went down at these times.
    fn alone(gone_at: [u64; 2]) -> Vec<MemberFacts> {
        let mut members = vec![member(1, "", false), member(2, "", false), member(3, "", false)];
        for (member, at) in members[1..].iter_mut().zip(gone_at) {
            (member.host_up, member.host_since, member.seen) = (false, Timestamp(at), None);
        }
        members
    }

    #[test]
    fn recovery_is_due_only_after_a_lasting_quorum_loss() {
        let (service, spec) = (name("locks"), spec(r#"{"kind":"etcd"}"#));
        let asked = |members: Vec<MemberFacts>| {
            let facts = ServiceFacts { now: NOW, ..facts(&service, &spec, members) };
            super::super::Etcd.due(&facts).is_some_and(|procedure| procedure.name == NAME)
        };
        assert!(asked(alone([0, 40_000])));
        assert!(!asked(alone([0, 40_001])), "its host may only be rebooting");
        let change = |how: &dyn Fn(&mut Vec<MemberFacts>)| {
            let mut members = alone([0, 0]);
            how(&mut members);
            asked(members)
        };
        assert!(!change(&|m| m[1] = member(2, "", false)), "two can agree");
        assert!(!change(&|m| m[0] = member(1, "leader", true)), "it leads, so there is a majority");
        assert!(!change(&|m| m[2].scheduling = Scheduling::Maintenance), "somebody is at work there");
        assert!(!change(&|m| m[0].host_up = false), "nobody is left");
        assert!(!change(&|m| drop(m.drain(1..))), "the others are given up already");
    }

    #[test]
    fn a_non_voter_does_not_count_and_its_join_yields_to_recovery() {
        let (service, spec) = (name("locks"), spec(r#"{"kind":"etcd"}"#));
        let records = BTreeMap::from([("slot-3".to_owned(), "3".to_owned())]);
        let joining = Procedure {
            name: join::JOIN.to_owned(),
            why: String::new(),
            can_wait: false,
            arguments: BTreeMap::from([("member".to_owned(), "3".to_owned())]),
        };
        let learns = MemberFacts { joins_existing: true, had_data: true, ..member(3, "learner", false) };
        let never_ran = MemberFacts { joins_existing: true, seen: None, ..member(3, "", false) };
        let may_vote = MemberFacts { joins_existing: true, had_data: true, ..member(3, "", false) };
        for (third, asked) in [(learns, true), (never_ran, true), (may_vote, false)] {
            let mut members = alone([0, 0]);
            members[2] = third;
            let known = facts(&service, &spec, members);
            let it = ServiceFacts { now: NOW, records: &records, ..known };
            assert_eq!(super::super::Etcd.due(&it).is_some_and(|procedure| procedure.name == NAME), asked);
            let next = super::super::Etcd.proceed(&it, &joining, &[]);
            assert_eq!(matches!(next, ProcedureStep::Failed(_)), asked, "{next:?}");
        }
    }

    #[test]
    fn a_confirmed_recovery_restarts_the_survivor_as_a_new_cluster() {
        let (service, spec) = (name("locks"), spec(r#"{"kind":"etcd"}"#));
        let mut records = BTreeMap::new();
        let step = |members: &[MemberFacts],
                    answers: &[(String, TaskOutcome)],
                    records: &BTreeMap<String, String>| {
            let known = facts(&service, &spec, members.to_vec());
            proceed(&ServiceFacts { now: NOW, slots: 3, records, ..known }, answers)
        };
        let mut members = alone([0, 0]);
        let mut answers = Vec::new();
        let ProcedureStep::NeedsOperator { reason, remedy, confirms: true } =
            step(&members, &answers, &records)
        else {
            panic!("nobody was asked")
        };
        assert_eq!(reason.code(), "etcd-confirm-recovery");
        let lost = &reason.data()["lost"];
        assert!(lost.starts_with("locks/2 on host-2 ") && lost.contains(" and locks/3 on"), "{reason}");
        assert!(
            remedy.contains("start host-2 and start host-3") && remedy.contains("slot 1 on host-1"),
            "{remedy}"
        );
        let done = |answer: &str| TaskOutcome::Done { answer: answer.to_owned() };
        answers.push((OPERATOR_CONFIRMATION.to_owned(), done(&reason.identity())));
        assert_eq!(step(&members, &answers, &records), ProcedureStep::Stop(vec![MemberId(1)]));
        (members[0].started, members[0].stopped, members[0].seen) = (false, true, None);
        let chosen = ProcedureStep::Record { key: SURVIVOR_KEY.to_owned(), value: "1".to_owned() };
        assert_eq!(step(&members, &answers, &records), chosen);
        records.insert(SURVIVOR_KEY.to_owned(), "1".to_owned());
        let ProcedureStep::Task { label, task, .. } = step(&members, &answers, &records) else {
            panic!("not changed")
        };
        assert!(
            matches!(task.what, TaskKind::OneShot { apart: false, ref command, .. } if command[1] == "begin-anew")
        );
        answers.push((label, done("")));
        assert_eq!(step(&members, &answers, &records), ProcedureStep::GiveUp(vec![MemberId(2), MemberId(3)]));
        members.truncate(1);
        assert_eq!(step(&members, &answers, &records), ProcedureStep::Start(vec![MemberId(1)]));
        members[0] = member(1, "leader", true);
        // A replacement can be placed before the recovery ends.
        members.push(MemberFacts { joins_existing: true, ..member(2, "", false) });
        let over = ProcedureStep::Record { key: SURVIVOR_KEY.to_owned(), value: String::new() };
        assert_eq!(step(&members, &answers, &records), over);
        records.insert(SURVIVOR_KEY.to_owned(), String::new());
        assert!(matches!(step(&members, &answers, &records), ProcedureStep::Done(_)));
    }

    #[test]
    fn returning_hosts_end_the_recovery_and_repeated_failures_pause_it() {
        let (service, spec) = (name("locks"), spec(r#"{"kind":"etcd"}"#));
        let step = |members: Vec<MemberFacts>, answers: &[(String, TaskOutcome)], chosen: &str| {
            let records = BTreeMap::from([(SURVIVOR_KEY.to_owned(), chosen.to_owned())]);
            proceed(&ServiceFacts { now: NOW, records: &records, ..facts(&service, &spec, members) }, answers)
        };
        let mut back = alone([0, 0]);
        back[1] = member(2, "", false);
        assert!(matches!(step(back, &[], ""), ProcedureStep::Done(_)));
        let mut answers: Vec<(String, TaskOutcome)> = Vec::new();
        let failed = || TaskOutcome::Failed { why: "its volume is damaged".to_owned() };
        answers.extend((0..TRIES_MAX).map(|_| (format!("{FORCE_LABEL}1"), failed())));
        let mut stopped = alone([0, 0]);
        (stopped[0].started, stopped[0].stopped) = (false, true);
        let end = step(stopped, &answers, "1");
        assert!(
            matches!(&end, ProcedureStep::NeedsOperator { reason, confirms: false, .. } if reason.text().contains("damaged")),
            "{end:?}"
        );
        let mut both = alone([0, 0]);
        (both[0], both[1]) = (member(1, "leader", true), member(2, "follower", true));
        let forgotten = ProcedureStep::Record { key: SURVIVOR_KEY.to_owned(), value: String::new() };
        assert_eq!(step(both, &[], "1"), forgotten, "it was cancelled before anything was changed");
    }
}
