//! The procedure `try-image`: tests a new image on a temporary drive, on the hosts of the members that are updated first.
//! An image that cannot write, read and delete an object there never gets a member's drives.

use muster_model::observed::TaskOutcome;
use muster_model::plan::TaskKind;
use muster_model::time::{Millis, Timestamp};

use super::reason;
use super::settings::Settings;
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, UpdateStep};
use crate::model::procedure::Procedure;
use crate::state::command::TaskDraft;

/// The procedure's name.
pub const NAME: &str = "try-image";
/// Record: the image that passed, or that all members run.
const PASSED: &str = "image";
/// Record: when which image failed, and why.
const FAILED: &str = "image-failed";
/// The error in that record when the agent reported no result. It is stored and compared, so it must not change.
const INTERRUPTED: &str = "the agent went away";
/// Tries on one host whose agent does not tell how they ended: it may have been started anew.
const UNTOLD_MAX: usize = 3;
/// One that failed is tried again after this: what it lacked may have been brought.
const AGAIN_AFTER: Millis = Millis::seconds(60);
/// The entrypoint gives a server 30 s for its first object.
const TIMEOUT_MS: u64 = 60_000;
/// Longest reason that is kept, in characters.
const WHY_MAX: usize = 160;

fn has_passed(service: &ServiceFacts<'_>, settings: &Settings) -> bool {
    service.records.get(PASSED) == Some(&settings.image)
}

/// Why this image failed, if that was a moment ago.
fn failure<'a>(service: &ServiceFacts<'a>, settings: &Settings) -> Option<&'a str> {
    let (at, rest) = service.records.get(FAILED)?.split_once(' ')?;
    let why = rest.strip_prefix(&settings.image)?.strip_prefix(' ')?;
    let at = Timestamp(at.parse().ok()?);
    (service.now.since(at) < AGAIN_AFTER).then_some(why)
}

/// The image was neither tried nor seen to work.
pub fn due(service: &ServiceFacts<'_>, settings: &Settings) -> Option<Procedure> {
    let wanted = service.formed && !has_passed(service, settings) && failure(service, settings).is_none();
    // Seen to work: only to be recorded, and that can wait.
    let can_wait = service.members.iter().all(|member| member.current);
    let ready = service.members.iter().all(|m| m.seen.as_ref().is_some_and(|seen| seen.ready));
    (wanted && (ready || !can_wait)).then(|| Procedure {
        name: NAME.to_owned(),
        why: format!("testing image {} on a temporary drive", settings.image),
        can_wait,
        arguments: Default::default(),
    })
}

/// What an update has to wait for, or why it ends.
pub fn gate(service: &ServiceFacts<'_>, settings: &Settings) -> Option<UpdateStep> {
    if !service.formed || has_passed(service, settings) {
        return None;
    }
    Some(match failure(service, settings) {
        Some(why) => UpdateStep::Fail(reason::image_rejected(&settings.image, why)),
        None => UpdateStep::Wait(reason::awaits_image_test(&settings.image)),
    })
}

/// One host after the other, then the record.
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
    // A lost host is passed over: its member is replaced only once this is done.
    let there = service.members.iter().filter(|member| member.host_up);
    let mut there = there.take(settings.erasure.alike() as usize).peekable();
    if there.peek().is_none() {
        return ProcedureStep::Wait(reason::no_host_for_image_test());
    }
    for member in there {
        let asked = format!("{} at {} @", settings.image, member.slot);
        let told = answers.iter().filter_map(|(label, how)| Some((label.strip_prefix(&asked)?, how)));
        let told: Vec<(&str, &TaskOutcome)> = told.collect();
        let answer = told.last();
        let why = match answer {
            None => return attempt(service, settings, member, &asked),
            Some((_, TaskOutcome::Done { .. })) => continue,
            Some((_, TaskOutcome::Failed { why } | TaskOutcome::Refused { why })) => short(why),
            Some((_, TaskOutcome::Interrupted)) if told.len() < UNTOLD_MAX => {
                return attempt(service, settings, member, &asked);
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
    // The entrypoint tries a program that it does not know before it runs it, whatever that is asked to do.
    let command = ["minio", "--version"].map(str::to_owned).to_vec();
    let what = TaskKind::OneShot { image: Some(settings.image.clone()), command, apart: true };
    let task = TaskDraft { member: member.member, guard: None, what, timeout_ms: TIMEOUT_MS };
    let status = reason::testing_image(&settings.image, &member.host_name);
    ProcedureStep::Task { label: format!("{label}{}", service.now.0), status, task: Box::new(task) }
}

/// The end of what was said, in one line: reasons stand there.
fn short(why: &str) -> String {
    let words: Vec<&str> = why.split_whitespace().collect();
    let text = words.join(" ");
    let surplus = text.chars().count().saturating_sub(WHY_MAX);
    let end: String = text.chars().skip(surplus).collect();
    // What is left of a word says nothing.
    let whole = end.split_once(' ').filter(|_| surplus > 0).map(|(_, words)| format!("... {words}"));
    whole.unwrap_or(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_reason_is_told_from_its_last_words() {
        assert_eq!(short("no\n such  file"), "no such file");
        let long = format!("refused {}", "word ".repeat(WHY_MAX));
        let told = short(&long);
        assert!(told.starts_with("... word word") && told.chars().count() <= WHY_MAX + 4, "{told}");
    }
}
