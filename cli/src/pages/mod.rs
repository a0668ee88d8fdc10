//! Views as text for people. Pure: a view and colours in, lines out.

pub mod backups;
pub mod catalog;
pub mod drill;
mod explain;
pub mod failures;
mod operations;
mod plan;
mod platform;
mod scheduled_drills;
mod service;
pub mod setup;

#[cfg(test)]
pub(crate) mod sample;

pub use explain::{explanation, losses};
pub use operations::{operation_name, operation_title, operation_word, operations};
pub use plan::{changes, plan};
pub use platform::{hosts, platform};
pub use service::{members, service};

use muster_model::view::{HealthWord, MemberView, ServiceView};

use crate::output::Tone;

/// Shown in place of the health of a service that has never been available.
pub const CREATING: &str = "creating";

/// Shown in place of the health of a service that an operator stopped.
pub const STOPPED: &str = "stopped";

/// The health of a service for people, and its colour.
#[must_use]
pub fn health_word(service: &ServiceView) -> (String, Tone) {
    if let Some(job) = &service.job {
        return match &job.last {
            _ if job.running => ("running".to_owned(), Tone::Plain),
            Some(last) if last.succeeded => ("succeeded".to_owned(), Tone::Good),
            Some(_) => ("failed".to_owned(), Tone::Warn),
            None => ("idle".to_owned(), Tone::Plain),
        };
    }
    match service.health.word {
        _ if service.stopped => (STOPPED.to_owned(), Tone::Plain),
        word if service.creating && word != HealthWord::Healthy => (CREATING.to_owned(), Tone::Plain),
        word => (word.to_string(), tone_of(word)),
    }
}

/// The ready members of a service and their total, such as `2/3`. Retiring members fill no slot, and do not count.
#[must_use]
pub fn ready_members(service: &ServiceView) -> String {
    if service.job.is_some() {
        return "-".to_owned();
    }
    let wanted = || service.members.iter().filter(|member| member.state != "retiring");
    format!("{}/{}", wanted().filter(|member| member.ready).count(), wanted().count())
}

/// The state of a member for people. JSON keeps the released value.
#[must_use]
pub fn member_state(member: &MemberView) -> &str {
    match member.state.as_str() {
        "resting" => "maintenance",
        other => other,
    }
}

/// The colour of a health word.
#[must_use]
pub const fn tone_of(word: HealthWord) -> Tone {
    match word {
        HealthWord::Healthy => Tone::Good,
        HealthWord::Degraded | HealthWord::Unknown => Tone::Warn,
        HealthWord::Critical | HealthWord::Down => Tone::Bad,
    }
}

/// A heading with its lines, indented; nothing if there are none.
fn section(
    text: &mut String,
    paint: crate::output::Paint,
    head: &str,
    lines: impl IntoIterator<Item = String>,
) {
    let mut lines = lines.into_iter().peekable();
    if lines.peek().is_none() {
        return;
    }
    text.push_str(&format!("\n{}\n", paint.tone(Tone::Strong, head)));
    for line in lines {
        text.push_str(&format!("  {line}\n"));
    }
}
