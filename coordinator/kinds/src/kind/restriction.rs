//! How a service refuses to grow while a disk is running out (ADR 58).
//!
//! Every member's host plan has one of two probes, [`RESTRICT`] or [`LIFT`]. Each brings the member into that state from
//! any other, so a restart, a failover or a new leader loses nothing.

use muster_model::ids::Name;
use muster_model::observed::{Answer, MemberStatus};
use muster_model::plan::{Ask, ProbeSpec, Rendered};
use muster_model::reason::Reason;
use muster_model::spec::ServiceSpec;
use serde::Deserialize;

use super::{monitor, parts};

/// The name of the probe that restricts a member.
pub const RESTRICT: &str = "monitor-restrict";
/// The name of the probe that lifts a restriction. It has a name of its own so that the agent runs it at once.
pub const LIFT: &str = "monitor-lift";
/// The fact that a primary's restriction is in force.
pub const IN_FORCE: &str = "restricted";
/// The code with which either probe says that the server runs, but could not be changed.
const FAILED: i32 = muster_model::plan::RESTRICTION_FAILED;

muster_model::reasons! {
    "restriction-failed" fn not_restricted() =>
        "it could not be made to refuse writes, and can fill its disk; stop the clients that write to it";
    "restriction-not-lifted" fn not_lifted() =>
        "it may still refuse writes, although its disk has space again; this is retried automatically";
    "restriction-overridden" fn overridden(user: &str) =>
        "user {user} keeps writing although the disk is full, so its logins are refused for ever longer periods; stop its \
         clients, or free disk space";
}

/// What a restriction leaves to a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit {
    /// The bytes by which sessions that ask for write access may let the data grow.
    pub allowance: u64,
}

/// The way in which a kind refuses to grow.
pub trait Restriction: Sync {
    /// The request that puts a member under `limit`, or lifts its restriction.
    fn ask(&self, service: &Name, limit: Option<Limit>) -> Ask;

    /// Edits the files in a member's host plan, for a server that no request can restrict. They must be reloadable.
    fn edit(&self, _rendered: &mut Rendered, _is_restricted: bool) {}

    /// Whether [`Self::ask`] is a request that only agents with [`muster_model::capabilities::CLASSES`] know.
    fn needs_current_agent(&self) -> bool {
        false
    }

    /// The request for a member of a child service that must follow the fact [`IN_FORCE`].
    fn ask_child(&self, _child: &ServiceSpec, _is_in_force: bool) -> Option<Ask> {
        None
    }

    /// How a client deletes data under the restriction.
    fn instructions(&self) -> &'static str;

    /// The command with which an operator does that.
    fn command(&self, service: &Name) -> String;

    /// What holds space that deleting data does not free, from the response to [`RESTRICT`].
    fn holders(&self, _answer: &str) -> Vec<Reason> {
        Vec::new()
    }
}

/// A server that restriction.py controls from inside its container, with what every released image contains.
pub(crate) struct SqlServer {
    pub python: &'static str,
    /// A directory in memory.
    pub directory: &'static str,
    /// The source of the module `engine`.
    pub engine: &'static str,
}

impl SqlServer {
    pub fn ask(&self, limit: Option<Limit>) -> Ask {
        let script = if limit.is_some() { include_str!("restrict.sh") } else { include_str!("lift.sh") };
        let mut argv =
            ["/bin/sh", "-c", script, "sh", self.directory, self.python].map(str::to_owned).to_vec();
        if let Some(Limit { allowance }) = limit {
            argv.extend([
                allowance.to_string(),
                include_str!("restriction.py").to_owned(),
                self.engine.to_owned(),
            ]);
        }
        Ask::Exec { argv }
    }
}

/// The probe for a request of a [`Restriction`].
#[must_use]
pub fn probe(restricts: bool, ask: Ask) -> ProbeSpec {
    if restricts {
        parts::probe(RESTRICT, 2_000, 10_000, ask)
    } else {
        parts::probe(LIFT, 30_000, 20_000, ask)
    }
}

/// The probe that ran last, with its response. An agent keeps reporting the result of one that has left the plan.
fn latest(status: &MemberStatus) -> Option<(&'static str, &Answer)> {
    let probe = [LIFT, RESTRICT].into_iter().max_by_key(|probe| monitor::measured_at(status, probe))?;
    Some((probe, parts::answer(status, probe)?))
}

/// Whether a member has been restricted, and that has not been lifted since.
#[must_use]
pub fn is_in_force(status: &MemberStatus) -> bool {
    latest(status)
        .is_some_and(|(probe, answer)| probe == RESTRICT && answer.ok || answer.code == Some(FAILED))
}

/// The warnings of a member about its restriction.
#[must_use]
pub fn warnings(kind: &dyn Restriction, status: &MemberStatus) -> Vec<Reason> {
    #[derive(Deserialize, Default)]
    struct Report {
        overriding: Vec<String>,
    }
    match latest(status) {
        Some((RESTRICT, answer)) if answer.ok => {
            let Report { overriding } = serde_json::from_str(&answer.body).unwrap_or_default();
            let users = overriding.iter().map(|user| overridden(&monitor::name(user)));
            users.chain(kind.holders(&answer.body)).collect()
        }
        Some((probe, answer)) if answer.code == Some(FAILED) => {
            vec![if probe == RESTRICT { not_restricted() } else { not_lifted() }]
        }
        _ => Vec::new(),
    }
}

/// Whether this warning says that a member refuses writes without need.
#[must_use]
pub fn is_not_lifted(warning: &Reason) -> bool {
    warning.code() == not_lifted().code()
}

#[cfg(test)]
mod tests {
    use muster_model::time::Timestamp;
    use serde_json::json;

    use super::*;
    use crate::golden::running;
    use crate::postgres::Postgres;

    /// The results of both probes, each with its exit code and time.
    fn status(restrict: (i32, u64), lift: (i32, u64)) -> MemberStatus {
        let body = json!({ "overriding": ["app"], "slot": "cdc", "slot_bytes": 300 << 20, "unarchived_bytes": 16 << 20 });
        let mut status = running("db", 1, 1, &[(RESTRICT, true, body), (LIFT, true, json!({}))]);
        for (result, (code, at)) in status.probes.iter_mut().zip([restrict, lift]) {
            (result.answer.ok, result.answer.code, result.at) = (code == 0, Some(code), Timestamp(at));
        }
        status
    }

    #[test]
    fn only_the_latest_probe_counts() {
        let seen = |status: MemberStatus| {
            let codes =
                warnings(&Postgres, &status).iter().map(|it| it.code().to_owned()).collect::<Vec<_>>();
            (is_in_force(&status), codes.join(" "))
        };
        assert_eq!(
            seen(status((0, 2), (1, 1))),
            (true, "restriction-overridden postgres-slot-fills-disk".to_owned())
        );
        assert_eq!(seen(status((0, 2), (1, 3))), (false, String::new()));
        assert_eq!(seen(status((0, 2), (FAILED, 3))), (true, "restriction-not-lifted".to_owned()));
        assert_eq!(seen(status((FAILED, 2), (1, 1))).1, "restriction-failed");
        assert_eq!(seen(status((1, 2), (1, 1))), (false, String::new()), "a server that is starting");
    }
}
