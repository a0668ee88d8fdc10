//! Renders views as text, without any I/O.

pub mod backups;
pub mod catalog;
mod disk;
pub mod drill;
mod explain;
pub mod failures;
mod operations;
mod plan;
mod platform;
mod problems;
mod scheduled_drills;
mod service;
mod updates;

#[cfg(test)]
pub(crate) mod sample;

pub use disk::host;
pub use explain::{explanation, losses};
pub use muster_model::view::labels::{CREATING, STOPPED, member_state, operation_word, ready_members};
pub use operations::{operation_name, operation_title, operations};
pub use plan::{changes, findings as plan_findings, plan};
pub use platform::{hosts, platform, stale_heading};
pub use service::{members, service};
pub use updates::{package_changes, update_table, updates};

use muster_model::view::{HealthWord, ServiceView, labels};

use crate::output::{Paint, Tone};

/// The health of a service for people, and its colour.
#[must_use]
pub fn health_word(service: &ServiceView) -> (String, Tone) {
    let (label, level) = labels::health_label(service);
    (label, level.map_or(Tone::Plain, tone_of))
}

/// The colour of a health level.
#[must_use]
pub const fn tone_of(word: HealthWord) -> Tone {
    match word {
        HealthWord::Healthy => Tone::Good,
        HealthWord::Degraded | HealthWord::Unknown => Tone::Warn,
        HealthWord::Critical | HealthWord::Down => Tone::Bad,
    }
}

/// A heading with its lines, indented; nothing if there are none.
fn section(text: &mut String, paint: Paint, head: &str, lines: impl IntoIterator<Item = String>) {
    let mut lines = lines.into_iter().peekable();
    if lines.peek().is_none() {
        return;
    }
    text.push_str(&format!("\n{}\n", paint.tone(Tone::Strong, head)));
    for line in lines {
        text.push_str(&format!("  {line}\n"));
    }
}
