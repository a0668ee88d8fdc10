//! The phrases of 0.1 in the status, pause and events of an operation.

use super::Phrase;
use crate::ids::OperationId;
use crate::reason::{Reason, Signal};

/// In the hint of a paused operation: the CLI of 0.1 prompts before it resumes.
const CONFIRMATION: Phrase = Phrase::Anywhere("is that word");

/// The phrases that stand for a signal in a reason. The first one is written.
const fn phrases(signal: Signal) -> &'static [Phrase] {
    match signal {
        Signal::HostUnavailable => &[Phrase::End("host is down"), Phrase::End("host is in maintenance")],
        Signal::StopGuardFailed => &[Phrase::End("does not hold")],
        Signal::RemovalGuardFailed => &[Phrase::Anywhere("is not taken away")],
        Signal::UpdateRejected => &[Phrase::End("goes on by itself once that is mended")],
        Signal::AwaitsFault => {
            &[Phrase::Start("cut the power of host "), Phrase::Start("waiting for the fault")]
        }
        Signal::DrillRefused => &[Phrase::Start("refused")],
        Signal::BecamePrimary => &[Phrase::Item("role leader"), Phrase::Item("role master")],
        Signal::CaRotated => &[Phrase::End("its rotation is done")],
        // 0.1 reads these from the hint.
        Signal::StepFailed | Signal::NeedsConfirmation | Signal::Unknown => &[],
    }
}

/// Whether a text of 0.1 stands for this signal.
#[must_use]
pub fn has(text: &str, signal: Signal) -> bool {
    phrases(signal).iter().any(|phrase| phrase.is_in(text))
}

/// A text in which 0.1 finds these signals.
#[must_use]
pub fn with_signals(text: &str, signals: &[Signal]) -> String {
    let missing = signals.iter().filter(|signal| !has(text, **signal));
    let mut missing: Vec<Phrase> = missing.filter_map(|signal| phrases(*signal).first().copied()).collect();
    missing.sort_by_key(|phrase| matches!(phrase, Phrase::End(_)));
    missing.into_iter().fold(text.to_owned(), |text, phrase| phrase.added_to(text))
}

/// The text of a reason, as 0.1 needs it.
#[must_use]
pub fn text(reason: &Reason) -> String {
    match reason.data().get("host").filter(|_| reason.is_typed() && reason.has(Signal::AwaitsFault)) {
        Some(host) => fault_request(host, reason.text()),
        None => with_signals(reason.text(), &reason.signals()),
    }
}

/// The CLI of 0.1 passes the word after the first `host` to the fault command.
pub(super) fn fault_request(host: &str, text: &str) -> String {
    format!("cut the power of host {host} now ({text})")
}

/// The host in a request for a fault.
pub(super) fn fault_host(text: &str) -> Option<&str> {
    text.split("host ").nth(1)?.split(|c: char| !c.is_ascii_alphanumeric() && c != '-').next()
}

/// A reason as state format 2 stores it.
#[must_use]
pub fn untyped(reason: &Reason) -> Reason {
    Reason::untyped(text(reason))
}

/// What a text of 0.1 is about: the part before the details, which follow a colon.
pub(crate) fn subject(text: &str) -> &str {
    text.split_once(": ").map_or(text, |(subject, _)| subject)
}

/// Starts the hint of a step that failed.
fn retry_hint(id: OperationId) -> String {
    format!("`muster op continue {id}` tries again, `muster op cancel {id}` leaves it as it is")
}

/// The signal in the hint of a paused operation of 0.1.
#[must_use]
pub fn hint_signal(id: OperationId, hint: &str) -> Option<Signal> {
    match CONFIRMATION.is_in(hint) {
        true => Some(Signal::NeedsConfirmation),
        false => hint.starts_with(&retry_hint(id)).then_some(Signal::StepFailed),
    }
}

/// The hint of a paused operation, as 0.1 needs it.
#[must_use]
pub fn hint(id: OperationId, hint: &str, signal: Option<Signal>) -> String {
    match signal {
        _ if hint_signal(id, hint) == signal => hint.to_owned(),
        Some(Signal::NeedsConfirmation) => format!("{hint} (`muster op continue {id}` is that word)"),
        Some(Signal::StepFailed) => format!("{} ({hint})", retry_hint(id)),
        _ => hint.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_of_0_1_have_their_signals() {
        for (text, signal) in [
            ("waits for pg/2 on h2: its host is down", Signal::HostUnavailable),
            ("pg/2 on h2: host is in maintenance", Signal::HostUnavailable),
            ("pg/1 is not stopped: a standby streams: does not hold", Signal::StopGuardFailed),
            ("pg/1 is not taken away: a standby streams (5 tries)", Signal::RemovalGuardFailed),
            ("no drive is served; goes on by itself once that is mended", Signal::UpdateRejected),
            ("cut the power of host h2 now, then say `fault-done` to operation 5", Signal::AwaitsFault),
            ("refused: the service is degraded", Signal::DrillRefused),
            ("running, role master, ready", Signal::BecamePrimary),
            ("the CA before is no longer trusted: its rotation is done", Signal::CaRotated),
        ] {
            assert_eq!(Reason::untyped(text).signals(), [signal], "{text}");
            assert_eq!(untyped(&Reason::untyped(text)).text(), text);
        }
    }

    #[test]
    fn every_signal_reaches_0_1_whatever_the_wording() {
        let id = OperationId(7);
        for signal in Signal::ALL {
            let in_text = Reason::untyped(with_signals("any wording", &[signal])).signals();
            let in_hint = hint_signal(id, &hint(id, "any wording", Some(signal)));
            assert_eq!(in_text.into_iter().chain(in_hint).collect::<Vec<_>>(), [signal]);
        }
    }
}
