//! Cancels the SQL statements whose client has disconnected. The script is part of the task, so it works in members of every release.

use muster_model::plan::TaskKind;
use muster_model::time::Millis;
use serde_json::json;

/// How to list and end the sessions of a database, from inside a member's container.
pub struct Sessions {
    /// The image's Python interpreter.
    pub python: &'static str,
    /// A superuser's command line, to which a statement is appended.
    pub client: Vec<&'static str>,
    /// Returns `[id, user, "ADDRESS:PORT", age in seconds]` as JSON for each session that is executing a statement.
    pub list: &'static str,
    /// Ends the session `{}`.
    pub kill: &'static str,
}

impl Sessions {
    /// The task for the statements of these users, or of all if there are none, that are at most `age` old.
    #[must_use]
    pub fn cancel_abandoned(&self, users: &[String], age: Millis) -> TaskKind {
        let request = json!({
            "client": self.client, "sessions": self.list, "kill": self.kill, "users": users, "seconds": age.0 / 1_000,
        });
        let argv = [self.python, "-I", "-c", include_str!("statements.py"), &request.to_string()];
        TaskKind::Exec { argv: argv.map(str::to_owned).to_vec() }
    }
}

/// The sessions that the task could not end, from its output. The server's warnings can precede them.
#[must_use]
pub fn remaining(output: &str) -> Option<Vec<u64>> {
    serde_json::from_str(output.lines().last()?).ok()
}
