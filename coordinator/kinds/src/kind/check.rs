//! The settings check: a server of the new image is started with the new settings and without data, before any member gets them.
//!
//! The check is a program in a one-shot container. It exits with 0 whenever it has reached a verdict, and its first line of
//! output is `accepted`, `rejected` or `killed`. The server's own message follows.

use muster_model::observed::printable;
use muster_model::plan::Rendered;
use muster_model::spec::ServiceSpec;
use muster_model::time::Millis;
use serde_json::Value;

use super::{MemberFacts, ServiceFacts};

/// Longest quotation of a server, in characters.
const QUOTE_LEN_MAX: usize = 600;

/// How the settings of a kind are checked and take effect.
pub trait SettingsCheck: Sync {
    /// The part of a spec that decides what the server is told, apart from the image.
    fn subject(&self, spec: &ServiceSpec) -> Value;

    /// Whether the operator wrote anything that only the server can validate.
    fn is_needed(&self, spec: &ServiceSpec) -> bool;

    /// The program that checks this rendering. The container has the files of the member's present rendering, so the command
    /// carries the new ones.
    fn command(&self, spec: &ServiceSpec, rendered: &Rendered) -> Vec<String>;

    /// The actions that load changed settings into a running server. An update succeeds only when they do.
    fn actions(&self) -> &'static [&'static str] {
        &[]
    }

    /// See [`SharedSettings`].
    fn shared(&self) -> Option<&dyn SharedSettings> {
        None
    }
}

/// Settings that the primary publishes to all members at once, and that may need a restart afterwards.
pub trait SharedSettings: Sync {
    /// The time after which every member has read a change.
    fn delay(&self) -> Millis;

    /// The slots that still have to restart for a change.
    fn awaiting_restart(&self, service: &ServiceFacts<'_>) -> Vec<u32>;

    /// Whether the member's container runs and its server has failed to start.
    fn failed_to_start(&self, member: &MemberFacts) -> bool;

    /// The `present` rendering of a member, changed so that it publishes the settings of `other` without a new container.
    fn publishing(&self, present: &Rendered, other: &Rendered) -> Rendered;
}

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The server started and took everything.
    Accepted,
    /// It did not, with this message.
    Rejected(String),
    /// The kernel killed it at the container's memory limit.
    Killed,
}

impl Verdict {
    /// Reads the output of a check; absent if it has no verdict.
    #[must_use]
    pub fn read(output: &str) -> Option<Self> {
        let (word, message) = output.split_once('\n').unwrap_or((output, ""));
        match word {
            "accepted" => Some(Self::Accepted),
            "rejected" => Some(Self::Rejected(quote(message))),
            "killed" => Some(Self::Killed),
            _ => None,
        }
    }
}

/// The output of another program as one bounded line.
#[must_use]
pub fn quote(output: &str) -> String {
    let words = |line: &str| printable(line).split_whitespace().collect::<Vec<_>>().join(" ");
    let mut lines: Vec<String> = output.lines().map(words).filter(|line| !line.is_empty()).collect();
    lines.dedup();
    let text = lines.join("; ");
    match text.char_indices().nth(QUOTE_LEN_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

/// The values of these settings, and the memory limit from which defaults are derived.
#[must_use]
pub fn subject_of(spec: &ServiceSpec, keys: &[&str]) -> Value {
    let values = keys.iter().map(|key| spec.settings.get(*key).cloned().unwrap_or_default());
    values.chain([spec.resources.memory.map(|size| size.0).into()]).collect()
}

/// Whether the spec has a non-empty list or map under this key.
#[must_use]
pub fn has_entries(spec: &ServiceSpec, key: &str) -> bool {
    match spec.settings.get(key) {
        Some(Value::Array(list)) => !list.is_empty(),
        Some(Value::Object(map)) => !map.is_empty(),
        _ => false,
    }
}

/// Whether an entry of the list under `key` has this field.
#[must_use]
pub fn has_field(spec: &ServiceSpec, key: &str, field: &str) -> bool {
    let mut entries = spec.settings.get(key).and_then(Value::as_array).into_iter().flatten();
    entries.any(|entry| entry.get(field).is_some())
}

/// The content of a rendered file, with a fixed word in place of each secret; empty if there is no such file.
#[must_use]
pub fn content(rendered: &Rendered, path: &str) -> String {
    let file = rendered.files.iter().find(|file| file.path == path);
    let mut parts = file.map_or("", |file| file.content.as_str()).split("${secret:");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| text + "placeholder" + part.split_once('}').map_or(part, |(_, rest)| rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_line_decides() {
        assert_eq!(Verdict::read("accepted\n"), Some(Verdict::Accepted));
        let rejected = Verdict::read("rejected\nFATAL:  no\x1b[0m\nFATAL: no\n\nHINT: accepted\n");
        assert_eq!(rejected, Some(Verdict::Rejected("FATAL: no; HINT: accepted".to_owned())));
        assert_eq!(Verdict::read("Traceback\naccepted\n"), None);
        assert_eq!(quote(&"é".repeat(5_000)).chars().count(), QUOTE_LEN_MAX + 3);
    }
}
