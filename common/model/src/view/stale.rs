//! The mark on a status that is not current, and what such a status must not claim.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{CoordinatorView, HealthWord, Liveness, PlatformView, ServiceView, labels};
use crate::ids::Name;
use crate::time::Millis;

const UNIT: &str = "muster-coordinator";
const RECOVERY: &str =
    "if a majority is permanently lost, follow docs/troubleshooting/control-plane-recovery.md";

crate::reasons! {
    "last-known-state" fn last_known(health: &str) => "the state is not current; last known: {health}";
}

/// Why a coordinator's state is not current.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StaleCause {
    /// It reaches no leader with a quorum.
    #[default]
    NoQuorum,
    /// The leader has a quorum, but commits nothing, so the reports of the hosts are not recorded.
    CannotCommit,
    /// It has not applied what the leader has committed.
    Behind,
}

/// The origin and the age of a last known state.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Staleness {
    /// The address of the coordinator that responded.
    pub coordinator: String,
    /// The time since the coordinator's state was last known to be current, in milliseconds.
    pub age_ms: Millis,
    /// How long the coordinator has tried to get a current state, in milliseconds.
    pub waited_ms: Millis,
    /// The hosts whose agents are in contact with the coordinator now.
    pub reachable_hosts: Vec<Name>,
    /// Why the state is not current.
    #[serde(default)]
    pub cause: StaleCause,
    /// The addresses of the running coordinators that are known to have no disk space for their Raft log.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub full_disks: Vec<String>,
}

impl Staleness {
    /// The cause in two words. A majority that runs on full disks can elect no leader, but is not missing.
    #[must_use]
    pub fn title(&self, coordinators: &[CoordinatorView]) -> &'static str {
        match self.cause {
            StaleCause::CannotCommit => "cannot commit",
            StaleCause::Behind => "coordinator behind",
            StaleCause::NoQuorum if !self.full_disks.is_empty() && majority_responds(coordinators) => {
                "cannot commit"
            }
            StaleCause::NoQuorum => "no quorum",
        }
    }

    /// What to do, given which coordinators respond.
    #[must_use]
    pub fn hint(&self, coordinators: &[CoordinatorView]) -> String {
        let free_space = (!self.full_disks.is_empty()).then(|| {
            format!(
                "the disk is full on these running coordinators: {}; free up space there, and they resume automatically",
                self.full_disks.join(", ")
            )
        });
        let silent = coordinators.iter().filter(|one| one.voter && one.reachable == Some(false));
        let silent = Vec::from_iter(silent.map(|one| one.endpoint.as_str())).join(", ");
        let other = match self.cause {
            StaleCause::NoQuorum if !majority_responds(coordinators) => Some(match silent.as_str() {
                "" => format!("`muster status` shows which coordinators respond; {RECOVERY}"),
                _ => format!(
                    "no response from {silent}: check the hosts and the network, and start the coordinators that \
                     are stopped (`systemctl status {UNIT}`); {RECOVERY}"
                ),
            }),
            _ if free_space.is_some() => None,
            StaleCause::Behind => {
                Some(format!("wait until it has caught up, or read `journalctl -u {UNIT}` on its host"))
            }
            StaleCause::NoQuorum | StaleCause::CannotCommit => Some(format!(
                "a majority of the coordinators is running; check their disks and the network between them, and \
                 read `journalctl -u {UNIT}` on their hosts"
            )),
        };
        Vec::from_iter(free_space.into_iter().chain(other)).join("; ")
    }
}

fn majority_responds(coordinators: &[CoordinatorView]) -> bool {
    let voters = coordinators.iter().filter(|one| one.voter);
    voters.clone().filter(|one| one.reachable == Some(true)).count() * 2 > voters.count()
}

impl PlatformView {
    /// Makes health, readiness and liveness unknown, in a status that is not current. Roles and placement stay.
    pub fn withdraw_health(&mut self) {
        for host in self.hosts.iter_mut().filter(|host| host.liveness == Liveness::Ready) {
            host.liveness = Liveness::Suspect;
        }
        for service in self.services.iter_mut().filter(|one| !one.stopped && !one.is_last_known()) {
            let reason = last_known(&labels::health_label(service).0);
            service.health.reasons.insert(0, reason);
            service.health.word = HealthWord::Unknown;
            service.promises.clear();
            service.details.clear();
            for member in &mut service.members {
                // Without its readiness, a member that has recovered would appear to be failing.
                member.failure.take_if(|_| member.ready);
                (member.ready, member.caught_up) = (false, None);
                if member.state == "running" {
                    "unknown".clone_into(&mut member.state);
                }
            }
        }
    }
}

impl ServiceView {
    /// Whether [`PlatformView::withdraw_health`] has made its health unknown.
    #[must_use]
    pub fn is_last_known(&self) -> bool {
        self.health.reasons.first().is_some_and(|reason| reason.code() == "last-known-state")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The title and the hint for three coordinators, of which the first `responding` respond.
    fn advice(cause: StaleCause, responding: u64, full_disks: &[&str]) -> (&'static str, String) {
        let coordinators = [1, 2, 3].map(|id| CoordinatorView {
            id,
            endpoint: format!("c{id}"),
            leader: false,
            voter: true,
            reachable: Some(id <= responding),
        });
        let stale = Staleness {
            coordinator: "c1".to_owned(),
            age_ms: Millis(1),
            waited_ms: Millis(1),
            reachable_hosts: Vec::new(),
            cause,
            full_disks: full_disks.iter().map(|one| (*one).to_owned()).collect(),
        };
        (stale.title(&coordinators), stale.hint(&coordinators))
    }

    #[test]
    fn only_coordinators_that_do_not_respond_are_to_be_started() {
        for cause in [StaleCause::NoQuorum, StaleCause::CannotCommit] {
            let (title, hint) = advice(cause, 3, &["c1", "c2"]);
            assert_eq!(title, "cannot commit");
            assert!(hint.contains("disk is full on these running coordinators: c1, c2;"), "{hint}");
            for hint in [hint, advice(cause, 2, &[]).1] {
                assert!(!hint.contains("start") && !hint.contains("recovery"), "{hint}");
            }
        }
        let (title, hint) = advice(StaleCause::NoQuorum, 1, &["c1"]);
        assert_eq!(title, "no quorum");
        assert!(hint.contains("coordinators: c1;") && hint.contains("no response from c2, c3:"), "{hint}");
    }
}
