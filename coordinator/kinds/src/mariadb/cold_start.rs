//! The procedures of `mariadb`: recording the cluster UUID and the synced members, and the cold start after a full outage.
//! A cold start reads every volume first, and never bootstraps from a position that another volume is ahead of.

use std::collections::BTreeSet;

use muster_model::ids::MemberId;
use muster_model::observed::TaskOutcome;
use muster_model::plan::TaskKind;
use muster_model::reason::{MemberFlag, Reason};
use muster_model::time::Millis;
use muster_state::model::observed::Observed;
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;
use serde::Deserialize;

use super::observe::{JOINING, NIL_UUID};
use super::{CLUSTER_UUID, HOLDERS, decide, reason, supervisor};
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};

const RECORD: &str = "record-history";
const COLD_START: &str = "cold-start";
/// The delay before a cold start. Galera restores the primary component automatically if the members still
/// have their last view on disk.
const RECOVERY_GRACE: Millis = Millis::seconds(25);
/// How long a host must be down to count as unreachable. A reboot takes less.
const UNREACHABLE_AFTER: Millis = Millis::seconds(60);
/// The timeout of a task on a volume. It includes crash recovery, which precedes reading the position.
const READ_TIMEOUT_MS: u64 = 300_000;
/// The number of attempts to read or mark a volume before the operation pauses for an operator.
const READS_MAX: usize = 3;
/// The number of restarts after which a member counts as crash-looping.
const RESTARTS_MAX: u32 = 3;

/// The procedure that should start now, if any.
pub fn due(service: &ServiceFacts<'_>) -> Option<Procedure> {
    let make = |name: &str, can_wait, why| Procedure {
        name: name.to_owned(),
        why,
        can_wait,
        arguments: Default::default(),
    };
    if let Some(history) = unrecorded(service) {
        return Some(make(RECORD, true, format!("recording cluster UUID {history}")));
    }
    if let Some(holders) = changed_holders(service) {
        return Some(make(RECORD, true, format!("recording members {holders} as having all data")));
    }
    let data_members = data_members(service);
    // Without either sign, the first member may still be creating the database.
    let created = |seen: &Observed| seen.system_id.is_some() || seen.has(MemberFlag::AwaitsBootstrap);
    let has_database = |m: &MemberFacts| m.seen.as_ref().is_some_and(created);
    // A member with a damaged volume crash-loops while the others wait for it.
    let stalled = |m: &&MemberFacts| {
        is_stalled(service, m) && (service.formed || has_database(m)) || service.formed && is_crash_looping(m)
    };
    let (lost, readable): (Vec<&MemberFacts>, Vec<&MemberFacts>) =
        data_members.into_iter().partition(|member| is_unreadable(service, member));
    // At least one must be running, because all may exit briefly at the same time.
    let stalled = readable.iter().all(stalled) && readable.iter().any(|m| is_stalled(service, m));
    // The slots of permanently lost hosts may never be filled, so do not wait for them.
    let placed = service.members.len() == service.slots as usize
        || (service.formed && !unread_holders(service).is_empty());
    let is_down = stalled && !readable.is_empty() && placed && (service.formed || lost.is_empty());
    let why = "no member is in a primary component or joining one";
    is_down.then(|| make(COLD_START, false, why.to_owned()))
}

/// Whether the member's data is lost or its host is unreachable. Only an operator knows whether the host will
/// return.
fn is_unreadable(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    is_given_up(service, member) || parts::is_away(service, member, UNREACHABLE_AFTER)
}

/// Whether the member's data is lost or Muster has stopped waiting for its host.
fn is_given_up(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    member.lost || parts::is_given_up(service, member)
}

/// The members whose volumes may hold data. Until the cluster is formed, that is only the first.
fn data_members<'a>(service: &'a ServiceFacts<'_>) -> Vec<&'a MemberFacts> {
    if service.formed {
        return decide::with_outgoing(service).collect();
    }
    service.members.iter().min_by_key(|member| member.slot).into_iter().collect()
}

/// The members recorded as having all data when the cluster was last fully synced.
fn holders(service: &ServiceFacts<'_>) -> BTreeSet<MemberId> {
    let recorded = service.records.get(HOLDERS).map(String::as_str).unwrap_or_default();
    recorded.split(',').filter_map(|id| id.parse().ok()).map(MemberId).collect()
}

/// The new value of the [`HOLDERS`] record, if it changes: all members once all are synced, and otherwise the
/// recorded ones that are still members.
fn changed_holders(service: &ServiceFacts<'_>) -> Option<String> {
    decide::leader(service).filter(|member| parts::is_ready(member) && service.formed)?;
    let members = &service.members;
    let all_synced = members.len() == service.slots as usize && members.iter().all(parts::is_ready);
    let recorded = holders(service);
    let wanted: BTreeSet<MemberId> = if all_synced {
        members.iter().map(|member| member.member).collect()
    } else {
        decide::with_outgoing(service).map(|m| m.member).filter(|id| recorded.contains(id)).collect()
    };
    let text: Vec<String> = wanted.iter().map(ToString::to_string).collect();
    (wanted != recorded && !wanted.is_empty()).then(|| text.join(","))
}

/// Recorded holders that are no longer members: an operator declared them lost, so their volumes cannot be
/// read.
fn unread_holders(service: &ServiceFacts<'_>) -> Vec<MemberId> {
    let is_member = |id: &MemberId| decide::with_outgoing(service).any(|member| member.member == *id);
    holders(service).into_iter().filter(|id| !is_member(id)).collect()
}

fn unrecorded<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a str> {
    if !service.formed || service.records.contains_key(CLUSTER_UUID) {
        return None;
    }
    let leader = decide::leader(service).filter(|member| parts::is_ready(member))?;
    leader.seen.as_ref()?.system_id.as_deref()
}

/// Whether the member has run for longer than [`RECOVERY_GRACE`] and is neither in a cluster nor joining one.
fn is_stalled(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    let Some(seen) = member.seen.as_ref().filter(|_| member.host_up && member.started) else { return false };
    let waits = service.now.since(member.runs_since) > RECOVERY_GRACE;
    seen.running && !seen.ready && seen.writes.is_none() && !parts::has_role(member, JOINING) && waits
}

/// The next step of `record-history` or `cold-start`.
pub fn proceed(
    service: &ServiceFacts<'_>,
    procedure: &Procedure,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    match procedure.name.as_str() {
        RECORD => match (unrecorded(service), changed_holders(service)) {
            (Some(history), _) => {
                ProcedureStep::Record { key: CLUSTER_UUID.to_owned(), value: history.to_owned() }
            }
            (None, Some(value)) => ProcedureStep::Record { key: HOLDERS.to_owned(), value },
            (None, None) => ProcedureStep::Done(reason::cluster_recorded()),
        },
        COLD_START => cold_start(service, answers),
        other => ProcedureStep::Done(reason::unknown_procedure(other)),
    }
}

/// The Galera position on a stopped member's volume.
#[derive(Debug, Clone, Deserialize)]
struct Position {
    data: bool,
    uuid: String,
    seqno: i64,
    last_to_stop: bool,
}

struct Volume<'a> {
    member: &'a MemberFacts,
    position: Position,
}

/// The member most recently marked for bootstrap, and the task results since then.
fn marked(answers: &[(String, TaskOutcome)]) -> Option<(MemberId, &[(String, TaskOutcome)])> {
    answers.iter().enumerate().rev().find_map(|(at, (label, outcome))| {
        let number = label.strip_prefix("mark ")?.parse().ok()?;
        matches!(outcome, TaskOutcome::Done { .. }).then(|| (MemberId(number), &answers[at + 1..]))
    })
}

fn cold_start(service: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> ProcedureStep {
    // A mark is valid until its member is abandoned: if the member returns earlier and reaches no peer, it
    // may bootstrap from the mark. After that, all other volumes are read again and an operator must confirm.
    // Before the cluster is formed, no other member can bootstrap it.
    //
    // Safety: only the latest mark counts. A member that returns with an earlier mark is not started here
    // before the cluster is up. If its agent starts it, its supervisor detects that the mark is outdated.
    let (first, answers) = marked(answers).map_or((None, answers), |(first, since)| (Some(first), since));
    let counts = |member: &MemberFacts| !service.formed || !is_given_up(service, member);
    let is_marked = |member: &&MemberFacts| Some(member.member) == first && counts(member);
    if let Some(first) = decide::with_outgoing(service).find(is_marked) {
        return start(service, first);
    }
    if decide::with_outgoing(service).any(parts::is_ready) {
        return ProcedureStep::Done(reason::cluster_recovered());
    }
    // Read and bootstrap only after every agent has confirmed that its member's container is gone. The
    // stopped container may have an older revision than the member, if the spec has changed since.
    let (lost, readable): (Vec<&MemberFacts>, Vec<&MemberFacts>) =
        data_members(service).into_iter().partition(|member| is_unreadable(service, member));
    if readable.iter().any(|member| member.started || !member.stopped) {
        return ProcedureStep::Stop(readable.iter().map(|member| member.member).collect());
    }
    let mut unread = Unread::default();
    for member in lost {
        if member.lost {
            unread.note_gone(member);
            continue;
        }
        let place = format!("slot {} on {}", member.slot, member.host_name);
        let remedy =
            format!("bring {} back online, and the cold start resumes automatically", member.host_name);
        unread.note(format!("{place} (unreachable)"), Some(remedy));
    }
    for member in unread_holders(service) {
        // Its slot was reassigned, so its data cannot return to this cluster.
        unread.note(format!("member {member} (retired)"), None);
    }
    let mut volumes = Vec::new();
    for member in readable {
        match read(service, member, answers) {
            Read::Found(position) if member.had_data && !position.data => unread.note_gone(member),
            Read::Found(position) => volumes.push(Volume { member, position }),
            Read::Pending(step) => return *step,
            Read::Failed(why) => {
                let place = format!("slot {} on {}", member.slot, member.host_name);
                let remedy = format!(
                    "repair {place} ({why}) and cancel this operation, so that the next cold start reads every volume again"
                );
                unread.note(format!("{place} (unreadable)"), Some(remedy));
            }
        }
    }
    exclude_foreign_volumes(service, &mut volumes, &mut unread);
    choose(service, &volumes, &unread, answers)
}

/// Volumes that may be ahead of all that were read.
#[derive(Default)]
struct Unread {
    /// Their descriptions. The wording must be stable, because a confirmation applies to exactly this list.
    which: Vec<String>,
    remedies: Vec<String>,
}

impl Unread {
    fn note(&mut self, which: String, remedy: Option<String>) {
        self.which.push(which);
        self.remedies.extend(remedy);
    }

    /// Adds a member that had data but whose directory is now empty.
    fn note_gone(&mut self, member: &MemberFacts) {
        let place = format!("slot {} on {}", member.slot, member.host_name);
        let remedy = format!("restore the data of {place} (is its disk mounted?) and cancel this operation");
        self.note(format!("{place} (data lost)"), Some(remedy));
    }
}

/// The result of reading a volume's position.
enum Read {
    Found(Position),
    Pending(Box<ProcedureStep>),
    Failed(String),
}

/// The position on the member's volume, or the step that reads it.
fn read(service: &ServiceFacts<'_>, member: &MemberFacts, answers: &[(String, TaskOutcome)]) -> Read {
    let label = format!("read {}", member.member);
    let own: Vec<&TaskOutcome> =
        answers.iter().filter(|(l, _)| *l == label).map(|(_, outcome)| outcome).collect();
    for outcome in &own {
        if let TaskOutcome::Done { answer } = outcome
            && let Some(position) = answer.lines().rev().find_map(|line| serde_json::from_str(line).ok())
        {
            return Read::Found(position);
        }
    }
    if own.len() < READS_MAX {
        let status = reason::reading_position(&parts::title(service, member));
        return Read::Pending(Box::new(one_shot(label, status, member.member, &["position"])));
    }
    Read::Failed(match own.last() {
        Some(TaskOutcome::Failed { why } | TaskOutcome::Refused { why }) => why.clone(),
        _ => "no position was reported".to_owned(),
    })
}

fn one_shot(label: String, status: Reason, member: MemberId, words: &[&str]) -> ProcedureStep {
    let what = TaskKind::OneShot { image: None, command: supervisor::task(words), apart: false };
    ProcedureStep::Task {
        label,
        status,
        task: Box::new(TaskDraft { member, guard: None, what, timeout_ms: READ_TIMEOUT_MS }),
    }
}

/// Excludes volumes of another cluster, which hold none of this cluster's data and should not keep it down.
///
/// This requires that they are outnumbered by volumes with the recorded UUID. Otherwise another cluster may
/// have been bootstrapped manually, and clients may have written to it.
fn exclude_foreign_volumes(service: &ServiceFacts<'_>, volumes: &mut Vec<Volume<'_>>, unread: &mut Unread) {
    let Some(ours) = service.records.get(CLUSTER_UUID) else { return };
    let foreign = |p: &Position| p.data && p.uuid != NIL_UUID && p.uuid != *ours;
    let own = volumes.iter().filter(|volume| volume.position.uuid == *ours).count();
    if volumes.iter().filter(|volume| foreign(&volume.position)).count() >= own {
        return;
    }
    volumes.retain(|Volume { member, position }| {
        let foreign = foreign(position);
        if foreign {
            let place = format!("slot {} on {}", member.slot, member.host_name);
            let which = format!(
                "{place} (data of another cluster, {} at seqno {})",
                position.uuid, position.seqno
            );
            let remedy = format!(
                "restore the original data of {place} and cancel this operation (otherwise replace that member afterwards)"
            );
            unread.note(which, Some(remedy));
        }
        !foreign
    });
}

/// Marks the most advanced volume for bootstrap, provided that all have the same cluster UUID.
fn choose(
    service: &ServiceFacts<'_>,
    volumes: &[Volume<'_>],
    unread: &Unread,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    let known = || volumes.iter().filter(|v| v.position.data && v.position.uuid != NIL_UUID);
    let uuids: BTreeSet<&str> = known().map(|v| v.position.uuid.as_str()).collect();
    let recorded = service.records.get(CLUSTER_UUID).map(String::as_str);
    if uuids.len() > 1 {
        return ProcedureStep::NeedsOperator {
            reason: reason::mixed_volumes(&table(volumes, recorded)),
            remedy: "nothing was changed; determine which cluster is the correct one, and quarantine the volumes of the \
                     other on their hosts; see docs/troubleshooting/full-outage.md"
                .to_owned(),
            confirms: false,
        };
    }
    if let Some(only) = uuids.first().filter(|only| recorded.is_some_and(|ours| ours != **only)) {
        let question = ProcedureStep::NeedsOperator {
            reason: reason::foreign_volumes(&table(volumes, recorded)),
            remedy: format!(
                "restore the correct volumes; or resume this operation to confirm that {only} is the correct cluster"
            ),
            confirms: true,
        };
        let value = (*only).to_owned();
        let taken = ProcedureStep::Record { key: CLUSTER_UUID.to_owned(), value };
        return if question.is_answered(answers) { taken } else { question };
    }
    // Ties go to the member that stopped last, then to the lowest slot.
    let ahead =
        known().max_by_key(|v| (v.position.seqno, v.position.last_to_stop, std::cmp::Reverse(v.member.slot)));
    let Some(best) = ahead else {
        return ProcedureStep::NeedsOperator {
            reason: reason::no_position(&table(volumes, recorded)),
            remedy: format!(
                "check that their disks are mounted; if the data is lost, run `muster service remove {} --keep-data`, \
                 apply the spec again and restore a dump; see docs/guides/restore.md#dumps",
                service.name
            ),
            confirms: false,
        };
    };
    if let Some(question) = confirm_exclusion(volumes, best, unread).filter(|q| !q.is_answered(answers)) {
        return question;
    }
    let label = format!("mark {}", best.member.member);
    let tries = answers.iter().filter(|(l, _)| *l == label).count();
    let member = parts::title(service, best.member);
    if tries >= READS_MAX {
        let error = match answers.iter().rfind(|(l, _)| *l == label) {
            Some((_, TaskOutcome::Failed { why } | TaskOutcome::Refused { why })) => why.as_str(),
            _ => "the agent was interrupted",
        };
        return ProcedureStep::stuck(service, best.member.slot, reason::mark_failed(&member, error));
    }
    let at = format!("{}:{}", best.position.uuid, best.position.seqno);
    one_shot(label, reason::marking_bootstrap(&member, &at), best.member.member, &["mark", &at])
}

/// Requests confirmation to bootstrap without volumes that may be ahead. No timeout can prove that this is
/// safe.
fn confirm_exclusion(volumes: &[Volume<'_>], best: &Volume<'_>, unread: &Unread) -> Option<ProcedureStep> {
    if unread.which.is_empty() {
        return None;
    }
    let table = table(volumes, None);
    Some(ProcedureStep::NeedsOperator {
        reason: reason::volumes_excluded(
            &unread.which.join(", "),
            best.member.slot,
            &best.member.host_name,
            best.position.seqno,
            &table,
        ),
        remedy: format!(
            "{}make sure that the excluded members are powered off and stay off, then resume this operation to \
             confirm that and bootstrap the cluster from slot {}",
            unread.remedies.iter().map(|remedy| format!("{remedy}; or ")).collect::<String>(),
            best.member.slot
        ),
        confirms: true,
    })
}

/// All volumes in one line, for operators.
fn table(volumes: &[Volume<'_>], recorded: Option<&str>) -> String {
    let row = |v: &Volume<'_>| {
        let place = format!("slot {} on {}", v.member.slot, v.member.host_name);
        if v.position.data {
            format!("{place} has {} at seqno {}", v.position.uuid, v.position.seqno)
        } else {
            format!("{place} has no data")
        }
    };
    let mut rows: Vec<String> = volumes.iter().map(row).collect();
    rows.extend(recorded.map(|uuid| format!("the recorded cluster is {uuid}")));
    rows.join("; ")
}

/// Starts the marked member, then the others one at a time. A member that cannot join does not block the
/// procedure, because its fix, such as another image, can be applied only afterwards.
fn start(service: &ServiceFacts<'_>, first: &MemberFacts) -> ProcedureStep {
    match Some(first).filter(|member| !parts::is_ready(member)) {
        Some(member) if !member.started => return ProcedureStep::Start(vec![member.member]),
        // Update it here: the rolling update waits for this procedure, which waits for this member.
        Some(member) if !member.current && is_stuck(service, member) => {
            return ProcedureStep::Renew(member.member);
        }
        // It responds, so it has already consumed its mark.
        Some(member)
            if is_stalled(service, member) && member.seen.as_ref().is_some_and(|s| s.role.is_some()) =>
        {
            let why = parts::why_not_ready(service, member);
            return ProcedureStep::Failed(reason::bootstrap_failed(&why));
        }
        Some(member) => return ProcedureStep::Wait(parts::why_not_ready(service, member)),
        None => {}
    }
    match decide::with_outgoing(service).find(|member| !member.started) {
        Some(next) if service.formed => match decide::may_start(service, next.slot) {
            Ok(()) => ProcedureStep::Start(vec![next.member]),
            Err(why) => ProcedureStep::Wait(why),
        },
        _ => ProcedureStep::Done(reason::bootstrapped()),
    }
}

/// Whether the member is stalled or crash-looping.
pub fn is_stuck(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    is_crash_looping(member) || is_stalled(service, member)
}

fn is_crash_looping(member: &MemberFacts) -> bool {
    member.seen.as_ref().is_some_and(|seen| !seen.running && seen.restarts >= RESTARTS_MAX)
}
