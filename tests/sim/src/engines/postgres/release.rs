//! The agent's etcd requests for fencing. The checks are those that the core sends, evaluated against the modeled keys.

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, TaskId};
use muster_model::observed::{Answer, TaskOutcome};
use muster_model::plan::{EtcdRelease, REVISIONS, Task};
use serde_json::{Map, Value, json};

use super::keys::Keys;
use super::mode::Mode;
use super::{Database, is_newcomer, is_postgres};
use crate::engines::{EngineResponse, no, yes};
use crate::host::FakeHost;
use crate::plant::Plant;

/// A release in progress. Its read and its transaction happen in different steps.
#[derive(Debug)]
pub struct Release {
    task: TaskId,
    member: MemberId,
    /// The host's place, and the run of its agent.
    agent: (usize, u32),
    request: EtcdRelease,
    deadline: u64,
    /// The revisions that were read, once the checks have passed.
    read: Option<Value>,
}

/// Patroni's names of the members.
fn names(hosts: &[FakeHost]) -> BTreeMap<MemberId, String> {
    let members = hosts.iter().flat_map(|host| &host.containers).filter(|(_, c)| is_postgres(c));
    members.map(|(id, c)| (*id, format!("{}-{}-{id}", c.seen.slot.service, c.seen.slot.index))).collect()
}

fn sync_value(keys: &Keys, names: &BTreeMap<MemberId, String>) -> Value {
    let mut standbys =
        Vec::from_iter(keys.standbys.iter().map(|id| names.get(&id).map_or("gone", String::as_str)));
    standbys.sort_unstable();
    let (leader, standbys) = (keys.sync_leader.and_then(|id| names.get(&id)), standbys.join(","));
    json!({ "leader": leader, "sync_standby": Some(standbys).filter(|it| !it.is_empty()) })
}

impl Database {
    /// The keys of the cluster in etcd, as an agent on this host reads them.
    pub fn range(&self, hosts: &[FakeHost], from: &FakeHost, now: u64) -> EngineResponse {
        match self.etcd_cluster.quorum(hosts, from, now) {
            true => yes(self.prefix(hosts).to_string()),
            false => no("no quorum"),
        }
    }

    fn prefix(&self, hosts: &[FakeHost]) -> Value {
        let names = names(hosts);
        let mut keys = json!({
            "leader": self.keys.holder.and_then(|id| names.get(&id)),
            "sync": sync_value(&self.keys, &names),
            "config": { "synchronous_mode": self.mode != Mode::Asynchronous },
        });
        let mut revisions = Map::new();
        revisions.insert("sync".to_owned(), json!(self.keys.sync_revision));
        revisions.extend(self.keys.holder.map(|_| ("leader".to_owned(), json!(self.keys.lease))));
        for (host, (id, container)) in hosts.iter().flat_map(|it| it.containers.iter().map(move |c| (it, c)))
        {
            let Some(name) = names.get(id) else { continue };
            let key = format!("members/{name}");
            revisions.extend(self.member_revisions.get(id).map(|revision| (key.clone(), json!(revision))));
            let Some(process) = self.processes.get(id) else { continue };
            keys[key] = json!({
                "state": "running",
                "replication_state": if process.streaming { "streaming" } else { "" },
                "tags": { "nofailover": is_newcomer(host, *id) },
            });
            let address = container.seen.addresses.values().next();
            keys["failsafe"][name] = json!(address.map(|address| format!("http://{address}:8008/patroni")));
        }
        keys[REVISIONS] = Value::Object(revisions);
        keys
    }

    /// The `sync` probe: etcd's `/sync`, then the member's own cached view, then etcd's revision.
    pub(super) fn witness(
        &self,
        hosts: &[FakeHost],
        host: &FakeHost,
        id: MemberId,
        now: u64,
    ) -> Option<Value> {
        let process = self.processes.get(&id).filter(|_| self.etcd_cluster.quorum(hosts, host, now))?;
        let is_blind = self.plant == Some(Plant::NoWitness);
        let view = if process.acting && !is_blind { process.cache } else { self.keys };
        let names = names(hosts);
        let members = [(view.holder, "leader"), (view.standbys.first(), "sync_standby")].into_iter();
        let members =
            members.filter_map(|(id, role)| Some(json!({ "name": names.get(&id?)?, "role": role })));
        Some(json!({
            "value": sync_value(&self.keys, &names),
            "mod_revision": self.keys.sync_revision,
            "response": { "members": members.collect::<Value>() },
            "revision": if self.plant == Some(Plant::NoCycleCheck) { 0 } else { self.revision },
        }))
    }

    /// The agent of the host at this place starts a release.
    pub fn start_release(&mut self, agent: (usize, u32), task: &Task, request: &EtcdRelease, now: u64) {
        let (request, deadline) = (request.clone(), now + task.timeout_ms);
        self.releases.push(Release {
            task: task.id,
            member: task.member,
            agent,
            request,
            deadline,
            read: None,
        });
    }

    /// Continues the releases of one host, and returns those that have ended.
    pub fn continue_releases(
        &mut self,
        hosts: &[FakeHost],
        at: usize,
        now: u64,
    ) -> Vec<(TaskId, TaskOutcome)> {
        self.releases.retain(|it| hosts[it.agent.0].boots == it.agent.1);
        let mut ended = Vec::new();
        for mut release in std::mem::take(&mut self.releases) {
            match (release.agent.0 == at).then(|| self.advance(&mut release, hosts, now)).flatten() {
                Some(outcome) => ended.push((release.task, outcome)),
                None => self.releases.push(release),
            }
        }
        ended
    }

    fn advance(&mut self, release: &mut Release, hosts: &[FakeHost], now: u64) -> Option<TaskOutcome> {
        let refused = |why: &str| Some(TaskOutcome::Refused { why: why.to_owned() });
        let failed = || Some(TaskOutcome::Failed { why: "etcd did not respond".to_owned() });
        let has_quorum = self.etcd_cluster.quorum(hosts, &hosts[release.agent.0], now);
        if !has_quorum || self.etcd_cluster.full && release.read.is_some() {
            let outcome = if release.read.is_some() { failed() } else { refused("etcd has no quorum") };
            return outcome.filter(|_| now >= release.deadline);
        }
        let (keys, request) = (self.prefix(hosts), &release.request);
        let Some(read) = &release.read else {
            let answer = Answer { ok: true, code: Some(200), body: keys.to_string() };
            release.read = Some(keys[REVISIONS].clone());
            let (name, _) = request.checks.iter().find(|(_, check)| !check.holds(&answer))?;
            return refused(&format!("the check \"{name}\" failed"));
        };
        if request.unchanged.iter().any(|key| read[key] != keys[REVISIONS][key]) {
            return refused("a key in etcd changed during the release");
        }
        let lease = self.keys.lease;
        if request.delete == "leader" {
            self.released = self.keys.holder.take().map(|member| (member, now));
        }
        if request.rewrite.iter().any(|key| key == "sync") && self.plant != Some(Plant::NoSyncRewrite) {
            self.put_sync(self.keys.sync_leader, self.keys.standbys);
        }
        match self.delays(release.member).is_some_and(|delays| std::mem::take(&mut delays.loses_response)) {
            true => failed(),
            false => Some(TaskOutcome::Done { answer: lease.to_string() }),
        }
    }

    /// Revokes a lease, which deletes the leader key if that is attached to it.
    pub fn revoke(&mut self, hosts: &[FakeHost], from: &FakeHost, lease: &str, now: u64) -> EngineResponse {
        let lease: u64 = lease.parse().map_err(|_| "not a lease")?;
        if !self.etcd_cluster.quorum(hosts, from, now) {
            return no("no quorum");
        }
        self.keys.holder.take_if(|_| self.keys.lease == lease);
        for process in self.processes.values_mut() {
            process.lease.take_if(|own| *own == lease);
        }
        yes("")
    }
}
