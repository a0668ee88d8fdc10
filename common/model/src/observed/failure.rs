//! Evidence of why a container does not work: how it exited, and the end of its output.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maximum number of lines of a [`Failure`].
pub const FAILURE_LINES_MAX: usize = 10;
/// Longest line of a [`Failure`], in characters.
pub const FAILURE_LINE_LEN_MAX: usize = 240;

/// One failure of a member's container.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Failure {
    /// How the container failed.
    #[serde(flatten)]
    pub cause: FailureCause,
    /// The last lines of the container's log or of the action's output, with secrets redacted. Only roles that may read logs
    /// receive them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub log: Vec<String>,
}

/// The kinds of [`Failure`].
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(tag = "cause", rename_all = "snake_case")]
pub enum FailureCause {
    /// The container exited unexpectedly.
    Exited {
        /// The exit code, or 128 plus the signal number if a signal ended the process.
        exit_code: i64,
        /// Whether the kernel killed one of the container's processes for lack of memory.
        out_of_memory: bool,
    },
    /// The container runs, but a health check keeps failing.
    NotReady,
    /// The container runs, but the action that loads a changed file keeps failing.
    Reload {
        /// The name of the action.
        action: String,
    },
    /// The kernel recently killed one of the container's processes for lack of memory. The container may still run.
    OutOfMemory,
    /// A cause that only a newer version knows.
    #[serde(other)]
    Other,
}

impl fmt::Display for FailureCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited { exit_code, out_of_memory: false } => write!(f, "exited with code {exit_code}"),
            Self::Exited { exit_code, .. } => write!(f, "exited with code {exit_code} (out of memory)"),
            Self::NotReady => f.write_str("running but not ready"),
            Self::Reload { action } => write!(f, "cannot load its configuration (action `{action}` fails)"),
            Self::OutOfMemory => f.write_str("ran out of memory"),
            Self::Other => f.write_str("failed"),
        }
    }
}

impl Failure {
    /// The same within the limits, and without control characters.
    #[must_use]
    pub fn bounded(&self) -> Self {
        let cause = match &self.cause {
            FailureCause::Reload { action } => FailureCause::Reload { action: printable_line(action) },
            other => other.clone(),
        };
        let last = self.log.iter().skip(self.log.len().saturating_sub(FAILURE_LINES_MAX));
        Self { cause, log: last.map(|line| printable_line(line)).collect() }
    }
}

/// A line of another program without color codes and control characters, cut at [`FAILURE_LINE_LEN_MAX`].
#[must_use]
pub fn printable_line(line: &str) -> String {
    let text = printable(line);
    match text.char_indices().nth(FAILURE_LINE_LEN_MAX) {
        Some(_) => text.chars().take(FAILURE_LINE_LEN_MAX - 3).chain("...".chars()).collect(),
        None => text,
    }
}

/// A line without ANSI escape sequences, control characters, and the characters that reorder or break text.
#[must_use]
pub fn printable(line: &str) -> String {
    let mut text = String::with_capacity(line.len());
    let mut rest = line.chars().peekable();
    while let Some(c) = rest.next() {
        match c {
            '\x1b' if rest.next_if_eq(&'[').is_some() => drop(rest.find(|c| ('@'..='~').contains(c))),
            '\t' => text.push(' '),
            '\u{061c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {}
            c if c.is_control() => {}
            c => text.push(c),
        }
    }
    text.truncate(text.trim_end().len());
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_bounded_and_printable() {
        let mut log = vec!["early".to_owned(); 30];
        log.extend(["\x1b[1;31mred\x1b[0m\tend\x07\u{202e}\r".to_owned(), "é".repeat(1_000)]);
        let bounded = Failure { cause: FailureCause::NotReady, log }.bounded();
        assert_eq!(bounded.log.len(), FAILURE_LINES_MAX);
        assert_eq!(bounded.log[8], "red end");
        assert_eq!(bounded.log[9].chars().count(), FAILURE_LINE_LEN_MAX);
        assert_eq!(bounded.bounded(), bounded);
    }

    #[test]
    fn the_json_is_flat_and_tolerates_newer_causes() {
        let cause = FailureCause::Exited { exit_code: 137, out_of_memory: true };
        let json = r#"{"cause":"exited","exit_code":137,"out_of_memory":true}"#;
        assert_eq!(serde_json::to_string(&Failure { cause, log: Vec::new() }).unwrap(), json);
        let newer: Failure = serde_json::from_str(r#"{"cause":"later","x":1,"log":["a"]}"#).unwrap();
        assert_eq!((newer.cause, newer.log.len()), (FailureCause::Other, 1));
    }
}
