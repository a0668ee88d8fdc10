//! The procedure `try-image`: tests a new image on a temporary drive, on the hosts of the members that are updated first.
//! An image that cannot write, read and delete an object there never gets a member's drives.

use muster_model::observed::TaskOutcome;
use muster_model::plan::TaskKind;
use muster_model::time::{Millis, Timestamp};
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;

use super::reason;
use super::settings::Settings;
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, UpdateStep};

pub const NAME: &str = "try-image";
/// Record: the image that passed, or that all members run.
const PASSED: &str = "image";
/// Record: the time, image and error of the last failed test.
const FAILED: &str = "image-failed";
/// The error in that record when the agent reported no result. It is stored and compared, so it must not change.
const INTERRUPTED: &str = "the agent went away";
/// The number of attempts on a host whose agent reports no result, for example because it restarted.
const INTERRUPTIONS_MAX: usize = 3;
/// The delay before a failed image is tested again, in case the cause was fixed.
const RETRY_AFTER: Millis = Millis::seconds(60);
/// The entrypoint gives a server 30 s for its first object.
const TIMEOUT_MS: u64 = 60_000;
/// The maximum length of a recorded error, in characters.
const WHY_MAX: usize = 160;

fn has_passed(service: &ServiceFacts<'_>, settings: &Settings) -> bool {
    service.records.get(PASSED) == Some(&settings.image)
}

/// The error of this image's test, if it failed within [`RETRY_AFTER`].
fn failure<'a>(service: &ServiceFacts<'a>, settings: &Settings) -> Option<&'a str> {
    let (at, rest) = service.records.get(FAILED)?.split_once(' ')?;
    let why = rest.strip_prefix(&settings.image)?.strip_prefix(' ')?;
    let at = Timestamp(at.parse().ok()?);
    (service.now.since(at) < RETRY_AFTER).then_some(why)
}

/// The procedure, if the image has neither passed nor recently failed.
pub fn due(service: &ServiceFacts<'_>, settings: &Settings) -> Option<Procedure> {
    let wanted = service.formed && !has_passed(service, settings) && failure(service, settings).is_none();
    // An image that all members already run only has to be recorded, which is not urgent.
    let can_wait = service.members.iter().all(|member| member.current);
    let ready = service.members.iter().all(|m| m.seen.as_ref().is_some_and(|seen| seen.ready));
    (wanted && (ready || !can_wait)).then(|| Procedure {
        name: NAME.to_owned(),
        why: format!("testing image {} on a temporary drive", settings.image),
        can_wait,
        arguments: Default::default(),
    })
}

/// Blocks an update until the image has passed, or fails it if the test failed.
pub fn gate(service: &ServiceFacts<'_>, settings: &Settings) -> Option<UpdateStep> {
    if !service.formed || has_passed(service, settings) {
        return None;
    }
    Some(match failure(service, settings) {
        Some(why) => UpdateStep::Fail(reason::image_rejected(&settings.image, why)),
        None => UpdateStep::Wait(reason::awaits_image_test(&settings.image)),
    })
}

/// Tests the image on one host at a time, then records the result.
pub fn proceed(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    if has_passed(service, settings) {
        return ProcedureStep::Done(reason::image_works(&settings.image));
    }
    let passed = || ProcedureStep::Record { key: PASSED.to_owned(), value: settings.image.clone() };
    if service.members.iter().all(|member| member.current) {
        return passed();
    }
    // Skip hosts that are down, because their members are replaced only after this procedure.
    let reachable = service.members.iter().filter(|member| member.host_up);
    let mut reachable = reachable.take(settings.erasure.alike() as usize).peekable();
    if reachable.peek().is_none() {
        return ProcedureStep::Wait(reason::no_host_for_image_test());
    }
    for member in reachable {
        let prefix = format!("{} at {} @", settings.image, member.slot);
        let reported = answers.iter().filter_map(|(label, how)| Some((label.strip_prefix(&prefix)?, how)));
        let reported: Vec<(&str, &TaskOutcome)> = reported.collect();
        let answer = reported.last();
        let why = match answer {
            None => return attempt(service, settings, member, &prefix),
            Some((_, TaskOutcome::Done { .. })) => continue,
            Some((_, TaskOutcome::Failed { why } | TaskOutcome::Refused { why })) => short(why),
            Some((_, TaskOutcome::Interrupted)) if reported.len() < INTERRUPTIONS_MAX => {
                return attempt(service, settings, member, &prefix);
            }
            Some((_, TaskOutcome::Interrupted)) => INTERRUPTED.to_owned(),
        };
        let at = answer.map_or("0", |(at, _)| *at);
        let value = format!("{at} {} on {}: {why}", settings.image, member.host_name);
        if service.records.get(FAILED) != Some(&value) {
            return ProcedureStep::Record { key: FAILED.to_owned(), value };
        }
        return ProcedureStep::Failed(reason::image_test_failed(&settings.image, &member.host_name, &why));
    }
    passed()
}

fn attempt(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    member: &MemberFacts,
    label: &str,
) -> ProcedureStep {
    // The entrypoint tests an unknown binary before running it, regardless of the arguments.
    let command = ["minio", "--version"].map(str::to_owned).to_vec();
    let what = TaskKind::OneShot { image: Some(settings.image.clone()), command, apart: true };
    let task = TaskDraft { member: member.member, guard: None, what, timeout_ms: TIMEOUT_MS };
    let status = reason::testing_image(&settings.image, &member.host_name);
    ProcedureStep::Task { label: format!("{label}{}", service.now.0), status, task: Box::new(task) }
}

/// The end of the output, where the error usually is, as one line.
fn short(why: &str) -> String {
    let words: Vec<&str> = why.split_whitespace().collect();
    let text = words.join(" ");
    let surplus = text.chars().count().saturating_sub(WHY_MAX);
    let end: String = text.chars().skip(surplus).collect();
    // Drop the truncated first word.
    let trimmed = end.split_once(' ').filter(|_| surplus > 0).map(|(_, words)| format!("... {words}"));
    trimmed.unwrap_or(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_error_is_truncated_to_its_last_words() {
        assert_eq!(short("no\n such  file"), "no such file");
        let long = format!("refused {}", "word ".repeat(WHY_MAX));
        let reported = short(&long);
        assert!(
            reported.starts_with("... word word") && reported.chars().count() <= WHY_MAX + 4,
            "{reported}"
        );
    }
}
