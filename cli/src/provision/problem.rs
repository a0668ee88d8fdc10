//! A failed check of a host, and how to fix it.

use crate::exit::{Exit, Failure};

/// A reason not to continue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The host that it concerns.
    pub host: String,
    /// The name of the check, as `--skip-check` takes it.
    pub check: String,
    /// What is wrong.
    pub message: String,
    /// What to do; one step a line.
    pub fix: String,
}

impl Problem {
    /// A problem of `host`.
    pub fn new(host: impl ToString, check: &str, message: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            host: host.to_string(),
            check: check.replace(' ', "-"),
            message: message.into(),
            fix: fix.into(),
        }
    }
}

impl From<Problem> for Failure {
    fn from(Problem { host, check, message, fix }: Problem) -> Self {
        Self::new(Exit::Refused, format!("{host}: {message} [{check}]")).hint(fix)
    }
}
