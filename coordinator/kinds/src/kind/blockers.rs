//! Sessions that block an SQL server: the probe that watches for them and ends readers, and the warnings that name them (ADR 61).

use muster_model::observed::MemberStatus;
use muster_model::plan::{Ask, ProbeSpec};
use muster_model::reason::Reason;
use muster_model::spec::Span;
use serde::Deserialize;
use serde_json::{Value, json};

use super::monitor::{age, name};
use super::parts;

/// The probe's name.
pub const PROBE: &str = "monitor-readers";
/// How long one run watches. Starting a process for every sample would cost more than an idle database.
const WATCH_SECONDS: u64 = 15;
const TIMEOUT_MS: u64 = 30_000;

/// The last line of the probe's output.
#[derive(Deserialize)]
struct Report {
    blocker: Option<Blocker>,
    /// The last session that was ended, for a minute.
    ended: Option<Ended>,
}

#[derive(Deserialize)]
struct Session {
    number: u64,
    /// As `muster top` shows it.
    id: String,
    user: Option<String>,
    application: Option<String>,
    client: Option<String>,
    seconds: u64,
}

#[derive(Deserialize)]
struct Blocker {
    #[serde(flatten)]
    session: Session,
    blocks: Blocked,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Blocked {
    Replay,
    Applying,
    Sessions,
}

#[derive(Deserialize)]
struct Ended {
    #[serde(flatten)]
    session: Session,
    need: Need,
    /// How many were ended with it.
    others: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Need {
    Failover,
    Role,
    Lag,
    Commits,
}

/// A probe that starts again as soon as it has ended. The command must watch for some seconds, and take at most 20.
#[must_use]
pub fn continuous(argv: &[&str]) -> ProbeSpec {
    let argv = argv.iter().map(|word| (*word).to_owned()).collect();
    parts::probe(PROBE, 1_000, TIMEOUT_MS, Ask::Exec { argv })
}

/// The probe of a Python script that takes `request` and prints a [`Report`].
#[must_use]
pub fn probe(python: &str, script: &str, mut request: Value) -> ProbeSpec {
    request["seconds"] = json!(WATCH_SECONDS);
    continuous(&[python, "-I", "-c", script, &request.to_string()])
}

muster_model::reasons! {
    "session-blocks" fn blocks(session: &str, age: Span, what: &str, service: &str, id: &str) =>
        "{session}, open for over {age}, blocks {what}; to end it, run `muster top {service} --terminate {id}`";
    "session-ended" fn ended(session: &str, why: &str) => "ended {session}, because {why}";
}

/// The warnings of [`probe`].
#[must_use]
pub fn warnings(status: &MemberStatus) -> Vec<Reason> {
    let line = parts::answer(status, PROBE).and_then(|answer| answer.body.lines().last());
    let Some(report) = line.and_then(|line| serde_json::from_str::<Report>(line).ok()) else {
        return Vec::new();
    };
    let blocker = report.blocker.map(|Blocker { session, blocks: what }| {
        let what = match what {
            Blocked::Replay => "the replay of WAL, so this replica serves old data",
            Blocked::Applying => "this member with a global lock, so it cannot become the writer",
            Blocked::Sessions => "other sessions with its locks",
        };
        blocks(&session.title(), age(session.seconds), what, status.slot.service.as_str(), &name(&session.id))
    });
    let last = report.ended.map(|Ended { session, need, others }| {
        let why = match need {
            Need::Failover => "it blocked replay while the primary was lost or changed",
            Need::Role => "it kept this member from becoming the primary",
            Need::Lag => "it blocked replay until a failover would have been slow",
            Need::Commits => "it blocked replication, and commits wait for that",
        };
        let more = if others == 0 { String::new() } else { format!(" and {others} more") };
        ended(&format!("{}{more}", session.title()), why)
    });
    blocker.into_iter().chain(last).collect()
}

impl Session {
    fn title(&self) -> String {
        let known = [("user", &self.user), ("application", &self.application), ("from", &self.client)];
        let describe = |(label, value): (&str, &Option<String>)| {
            value.as_deref().filter(|it| !it.is_empty()).map(|it| format!("{label} {}", name(it)))
        };
        format!(
            "session {} ({})",
            self.number,
            Vec::from_iter(known.into_iter().filter_map(describe)).join(", ")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::running;

    fn of(seconds: u64) -> Vec<Reason> {
        let session = json!({
            "number": 412, "id": "412-9f3a", "user": "report", "application": "pg_dump\u{1b}[2J", "client": null,
            "seconds": seconds, "blocks": "replay", "need": "failover", "others": 2,
        });
        warnings(&running("db", 2, 2, &[(PROBE, true, json!({ "blocker": session, "ended": session }))]))
    }

    #[test]
    fn sessions_are_named_in_warnings_that_do_not_change_with_every_sample() {
        let found = of(70);
        let [blocker, last] = [found[0].text(), found[1].text()];
        assert!(
            blocker.starts_with("session 412 (user report, application pg_dump), open for over 1m"),
            "{blocker}"
        );
        assert!(blocker.ends_with("`muster top db --terminate 412-9f3a`"), "{blocker}");
        assert!(
            last.starts_with("ended session 412 (user report, application pg_dump) and 2 more"),
            "{last}"
        );
        assert_eq!(of(100), found);
    }
}
