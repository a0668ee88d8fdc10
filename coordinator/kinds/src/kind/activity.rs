//! Reads and cancels the statements of an SQL server. The scripts are sent with each request, so they work in members of every release.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use muster_model::ids::Slot;
use muster_model::view::{ActivityView, SqlSessionView, StatementView};
use serde::Deserialize;

use super::settings::Fields;

/// The setting that makes a server collect statistics. A stored spec of Muster 0.3 does not have it.
pub const KEY: &str = "query_statistics";
const SESSIONS_MAX: usize = 50;

/// Reads that setting.
pub fn setting(fields: &mut Fields<'_>) -> bool {
    fields.get(KEY, "use false to collect no statistics for `muster top --queries`").unwrap_or(false)
}

/// An engine's scripts. Each prints lines of JSON.
pub struct Activity {
    /// A superuser's command line, which reads a script from standard input.
    pub client: Vec<&'static str>,
    /// Measures for `@MILLISECONDS@`.
    pub report: &'static str,
    /// Prints `true` if it has signalled the session `@SESSION@`.
    pub cancel: &'static str,
    /// The expression for a session's id, `@ID@` in both.
    pub id: &'static str,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    Statistics(bool),
    Statement(StatementView),
    Session(SqlSessionView),
}

impl Activity {
    /// The script for [`parse`].
    #[must_use]
    pub fn report_script(&self, interval_ms: u32) -> String {
        self.report.replace("@ID@", self.id).replace("@MILLISECONDS@", &interval_ms.to_string())
    }

    /// Absent if `session` does not have the form of an id.
    #[must_use]
    pub fn cancel_script(&self, session: &str, terminate: bool) -> Option<String> {
        let is_hex =
            |part: &str| (1..=20).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_hexdigit());
        session.split_once('-').filter(|(number, mark)| is_hex(number) && is_hex(mark))?;
        Some(
            self.cancel
                .replace("@ID@", self.id)
                .replace("@SESSION@", session)
                .replace("@TERMINATE@", &terminate.to_string()),
        )
    }
}

/// Absent if the output is malformed.
#[must_use]
pub fn parse(slot: Slot, interval_ms: u32, output: &str) -> Option<ActivityView> {
    let mut view =
        ActivityView { slot, interval_ms, statistics: false, statements: Vec::new(), sessions: Vec::new() };
    for line in serde_json::Deserializer::from_str(output).into_iter() {
        match line.ok()? {
            Line::Statistics(is_on) => view.statistics = is_on,
            Line::Statement(statement) => view.statements.push(statement),
            Line::Session(session) => view.sessions.push(session),
        }
    }
    view.statements.sort_by(|one, other| other.total_ms.total_cmp(&one.total_ms));
    let counts = Vec::from_iter(view.sessions.iter().map(|session| waiters(&view.sessions, session.number)));
    view.sessions.iter_mut().zip(counts).for_each(|(session, count)| session.blocks = count);
    // The oldest transaction is listed even behind a long queue.
    let oldest = view.oldest().cloned();
    view.sessions.sort_by_key(|session| Reverse((session.blocks, session.transaction_ms)));
    view.sessions.truncate(SESSIONS_MAX);
    view.sessions.extend(oldest.filter(|oldest| !view.sessions.contains(oldest)));
    Some(view)
}

fn waiters(sessions: &[SqlSessionView], blocker: u64) -> usize {
    let (mut found, mut known) = (BTreeSet::from([blocker]), 0);
    while std::mem::replace(&mut known, found.len()) < found.len() {
        for session in sessions {
            if !found.contains(&session.number)
                && session.blocked_by.iter().any(|other| found.contains(other))
            {
                found.insert(session.number);
            }
        }
    }
    found.len() - 1
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_head_of_a_queue_ranks_before_a_deadlock_and_an_older_transaction() {
        let line = |(number, transaction_ms, blocked_by)| {
            json!({ "session": SqlSessionView { number, transaction_ms, blocked_by, ..Default::default() } })
                .to_string()
        };
        let sessions = [
            (1, 900, vec![]),
            (2, 1, vec![3]),
            (3, 4, vec![4]),
            (4, 5, vec![]),
            (5, 3, vec![6]),
            (6, 2, vec![5]),
        ];
        let view = parse("db/1".parse().unwrap(), 0, &sessions.map(line).join("\n")).unwrap();
        let ranks = Vec::from_iter(view.sessions.iter().map(|it| (it.number, it.blocks)));
        assert_eq!(ranks, [(4, 2), (3, 1), (5, 1), (6, 1), (1, 0), (2, 0)]);
    }

    #[test]
    fn only_an_id_reaches_the_script() {
        let activity = Activity { client: Vec::new(), report: "", cancel: "@SESSION@", id: "" };
        let is_accepted = |id| activity.cancel_script(id, false).is_some();
        assert_eq!(["12-a0f3", "12", "12-a' OR ''='", "-"].map(is_accepted), [true, false, false, false]);
    }
}
