//! What a paused operation asks a simulated operator, decided from the code and data of its reason.
//!
//! State format 2 stores only a reason's text. A real operator reads that text; a simulated one looks up the typed reason
//! that was proposed.

use std::collections::BTreeMap;

use muster_core::state::State;
use muster_core::state::command::{Command, CommandKind};
use muster_model::ids::{HostId, OperationId};
use muster_model::reason::Reason;

use crate::world::World;

/// What a pause is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topic {
    /// A switchover was carried out, but no new primary is reported yet.
    LateSwitchover,
    /// Whether the hosts of an etcd quorum are permanently lost.
    EtcdLost,
    /// Whether the hosts that have every acknowledged PostgreSQL write are permanently lost.
    PostgresLost,
    /// Whether MariaDB may bootstrap without some volumes.
    MariadbExcluded,
    /// Whether a Redis member is powered off, or its writes may be lost.
    RedisOff,
}

/// The code of a reason, its topic, and the parameter that names the hosts in question.
const TOPICS: [(&str, Topic, Option<&str>); 10] = [
    ("switchover-awaits-primary", Topic::LateSwitchover, None),
    ("etcd-confirm-recovery", Topic::EtcdLost, Some("lost")),
    ("postgres-etcd-lost", Topic::PostgresLost, Some("lost")),
    ("postgres-confirm-failover", Topic::PostgresLost, Some("lost")),
    ("mariadb-volumes-excluded", Topic::MariadbExcluded, Some("excluded")),
    ("redis-possible-primary-unresponsive", Topic::RedisOff, Some("located")),
    ("redis-replica-unresponsive", Topic::RedisOff, Some("located")),
    ("redis-last-primary-unknown", Topic::RedisOff, None),
    ("redis-shard-members-lost", Topic::RedisOff, Some("lost")),
    ("redis-shard-primary-lost", Topic::RedisOff, None),
];

/// A pause that simulated operators treat specially.
#[derive(Debug, Clone)]
pub struct Question {
    /// What it is about.
    pub topic: Topic,
    /// The hosts that the operator vouches for by resuming.
    hosts: Vec<HostId>,
    reason: Reason,
}

impl Question {
    /// The question that a command asks, if any, and its operation. `state` is the one that the command meets.
    #[must_use]
    pub fn asked_by(state: &State, command: &Command) -> Option<(OperationId, Self)> {
        let CommandKind::Advance(advance) = &command.what else { return None };
        let reason = &advance.needs_operator.as_ref()?.reason;
        let (_, topic, parameter) = TOPICS.into_iter().find(|(code, ..)| *code == reason.code())?;
        let value = parameter.map(|name| reason.data().remove(name).expect("the reason has this parameter"));
        let value = value.unwrap_or_default();
        let words = || value.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
        let named = state.hosts.iter().filter(|(_, row)| words().any(|word| word == row.name.as_str()));
        // A volume that is empty or unreadable on a working host does not recover without an operator.
        let named = named.filter(|(_, row)| topic != Topic::MariadbExcluded || !row.works());
        let hosts = named.map(|(id, _)| id.clone()).collect();
        Some((advance.operation, Self { topic, hosts, reason: reason.clone() }))
    }

    /// Indexes into [`World::hosts`] of the hosts in question that are still registered.
    #[must_use]
    pub fn hosts(&self, world: &World) -> Vec<usize> {
        let registered = self.hosts.iter().filter(|id| world.state.hosts.contains_key(id));
        registered.filter_map(|id| world.hosts.iter().position(|host| host.id == *id)).collect()
    }
}

/// The questions that each operation has asked.
#[derive(Debug, Default)]
pub struct Questions(BTreeMap<OperationId, Vec<Question>>);

impl Questions {
    /// Records a question whose command was applied.
    pub fn record(&mut self, operation: OperationId, question: Question) {
        let asked = self.0.entry(operation).or_default();
        asked.retain(|earlier| !earlier.reason.is_same(&question.reason));
        asked.push(question);
    }

    /// The question on which an operation is paused.
    #[must_use]
    pub fn open(&self, state: &State, operation: OperationId) -> Option<Question> {
        let row = state.operations.get(&operation).filter(|row| row.outcome.is_none())?;
        let stored = &row.needs_operator.as_ref()?.reason;
        self.0.get(&operation)?.iter().rfind(|question| stored.is_same(&question.reason)).cloned()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::TOPICS;

    fn sources(path: &Path) -> String {
        match fs::read_dir(path) {
            Ok(entries) => entries.map(|entry| sources(&entry.unwrap().path())).collect(),
            Err(_) => fs::read_to_string(path).unwrap_or_default(),
        }
    }

    /// An unknown code would silently turn a careful operator into one who confirms everything.
    #[test]
    fn the_core_declares_every_code_and_parameter() {
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../coordinator");
        let core = ["state/src", "kinds/src", "core/src"].map(|path| sources(&crates.join(path))).concat();
        for (code, _, parameter) in TOPICS {
            let (_, rest) = core.split_once(&format!("\"{code}\" fn ")).expect(code);
            let (signature, _) = rest.split_once("=>").expect(code);
            assert!(parameter.is_none_or(|name| signature.contains(&format!("{name}:"))), "{code}");
        }
    }
}
