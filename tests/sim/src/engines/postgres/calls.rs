//! How the modelled Patroni responds to probes and requests.

use muster_model::ids::MemberId;
use muster_model::observed::{Answer, ProbeResult, TaskOutcome};
use muster_model::plan::{Ask, HttpAsk};
use serde_json::{Value, json};

use super::keys::{Copy, Keys};
use super::mode::Mode;
use super::{Database, Delays, is_postgres};
use crate::engines::etcd::is_etcd;
use crate::engines::{EngineResponse, no, serves, yes};
use crate::host::{Container, FakeHost};
use crate::plant::Plant;

impl Database {
    /// Releases the leader key of a stopped member. Without `anyway`, its synchronous standby must be streaming.
    pub fn release(&mut self, member: MemberId, anyway: bool) -> bool {
        let streams = !self.keys.standbys.is_empty()
            && self.keys.standbys.iter().all(|id| self.processes.get(&id).is_some_and(|p| p.streaming));
        let may = self.keys.holder == Some(member)
            && (anyway || (streams && self.keys.sync_leader == Some(member)));
        if may {
            self.keys.holder = None;
        }
        may
    }

    /// A clean shutdown: a primary sends its remaining WAL, and releases the leader key.
    pub fn stop(&mut self, member: MemberId) {
        if self.processes.get(&member).is_some_and(|process| process.acting) {
            self.send_final_wal();
        }
        self.release(member, true);
    }

    fn send_final_wal(&mut self) {
        let may_lag = self.mode == Mode::Asynchronous || self.keys.standbys.iter().count() > 1;
        self.final_wal = may_lag.then_some(self.acknowledged);
    }

    /// Switches over, if the candidate is eligible and streaming.
    fn switch(
        &mut self,
        from: MemberId,
        to: MemberId,
        made_synchronous: bool,
        now: u64,
    ) -> Result<(), String> {
        let named = made_synchronous || self.mode == Mode::Asynchronous || self.keys.standbys.has(to);
        let good = named && self.processes.get(&to).is_some_and(|p| p.streaming);
        if self.keys.holder != Some(from) || !good || self.etcd_cluster.full {
            return Err("the candidate does not stream".to_owned());
        }
        if self.plant != Some(Plant::SwitchesEarly) {
            self.send_final_wal();
        }
        self.promote(to, now);
        for process in self.processes.values_mut() {
            (process.acting, process.cycle) = (false, None);
        }
        Ok(())
    }

    /// Whether a member is a writable primary, a streaming replica, or an etcd voter with a quorum.
    #[must_use]
    pub fn ready(&self, hosts: &[FakeHost], host: &FakeHost, member: MemberId, now: u64) -> bool {
        let Some(container) = host.containers.get(&member).filter(|c| serves(c, now)) else { return false };
        if is_etcd(container) {
            return self.etcd_cluster.votes(container) && self.etcd_cluster.quorum(hosts, host, now);
        }
        self.processes
            .get(&member)
            .is_some_and(|p| p.acting && self.passes_write_check(member) || p.streaming)
    }

    fn passes_write_check(&self, primary: MemberId) -> bool {
        self.promoted == Some(primary) && (self.mode != Mode::Strict || self.commits)
    }

    /// Runs a container's probes.
    #[must_use]
    pub fn probes(
        &self,
        hosts: &[FakeHost],
        host: &FakeHost,
        member: MemberId,
        now: u64,
    ) -> Vec<ProbeResult> {
        let Some(container) = host.containers.get(&member).filter(|c| serves(c, now)) else {
            return Vec::new();
        };
        let ready = self.ready(hosts, host, member, now);
        let mut bodies: Vec<(&str, bool, Value)> = if is_etcd(container) {
            self.etcd_cluster.probes(hosts, host, container, now)
        } else {
            self.patroni(hosts, container, ready, host.volumes.get(&member).is_some_and(|v| v.data))
        };
        let planned = host.agent.member(member).into_iter().flat_map(|plan| &plan.rendered.probes);
        for probe in planned.filter(|probe| matches!(probe.probe.ask, Ask::EtcdThenHttp { .. })) {
            let body = self.witness(hosts, host, member, now);
            bodies.push((&probe.name, body.is_some(), body.unwrap_or_default()));
        }
        let result = |(name, ok, body): (&str, bool, Value)| ProbeResult {
            name: name.to_owned(),
            at: host.stamp(now),
            took_ms: 1,
            answer: Answer { ok, code: Some(if ok { 200 } else { 503 }), body: body.to_string() },
        };
        bodies.into_iter().map(result).collect()
    }

    fn patroni(
        &self,
        hosts: &[FakeHost],
        container: &Container,
        ready: bool,
        has_data: bool,
    ) -> Vec<(&'static str, bool, Value)> {
        let member = container.seen.member;
        let process = self.processes.get(&member).cloned().unwrap_or_default();
        let beats = self.passes_write_check(member);
        let role = if process.acting { "primary" } else { "replica" };
        let slot = &container.seen.slot;
        let name = format!("{}-{}-{member}", slot.service, slot.index);
        let mut body = json!({
            "state": if ready || process.acting { "running" } else { "starting" },
            "role": role,
            "timeline": self.timeline,
        });
        if has_data {
            body["database_system_identifier"] = json!("7301");
        }
        if process.streaming {
            body["replication_state"] = json!("streaming");
        }
        if process.received {
            // Not at a segment boundary.
            body["xlog"] = json!({ "received_location": 1 });
        }
        if process.acting {
            body["xlog"] = json!({ "location": 1 });
            body["replication"] = self.senders(hosts, member);
        }
        if self.keys.standbys.has(member) {
            body["sync_standby"] = json!(true);
        }
        if process.has_quorum_commit {
            body["tags"] = json!({ "quorum_commit": true });
        }
        vec![
            ("patroni", true, body),
            ("cluster", true, json!({ "members": [{ "name": name, "lag": 0 }] })),
            ("write", !process.acting || beats, json!([if process.acting { "7" } else { "replica" }])),
        ]
    }

    /// The leader's `pg_stat_replication`.
    fn senders(&self, hosts: &[FakeHost], primary: MemberId) -> Value {
        let awaits = self.processes.get(&primary).map(|process| process.awaits).unwrap_or_default();
        let is_current = self.promoted == Some(primary);
        let streams = |id: &MemberId| is_current && self.processes.get(id).is_some_and(|it| it.streaming);
        let replicas = hosts.iter().flat_map(|host| &host.containers).filter(|(id, _)| streams(id));
        let sender = |(id, container): (&MemberId, &Container)| {
            let slot = &container.seen.slot;
            json!({
                "usename": "muster_replication",
                "application_name": format!("{}-{}-{id}", slot.service, slot.index),
                "state": "streaming",
                "sync_state": if awaits.has(*id) { "sync" } else { "async" },
            })
        };
        replicas.map(sender).collect()
    }

    /// Whether the cluster has a primary and a standby without this member.
    #[must_use]
    pub fn is_redundant(&self, member: MemberId) -> bool {
        self.keys.initialised.is_some()
            && self.has_standby()
            && self.keys.holder != Some(member)
            && self.keys.sync_leader != Some(member)
            && (!self.keys.standbys.has(member) || self.keys.standbys.iter().count() > 1)
    }

    /// Whether a primary has a standby, which must be synchronous unless the mode is not. True before initialization.
    #[must_use]
    pub fn has_standby(&self) -> bool {
        let copied = match self.mode {
            Mode::Asynchronous => self.processes.values().any(|process| process.streaming),
            _ => !self.keys.standbys.is_empty(),
        };
        self.keys.initialised.is_none() || self.keys.holder.is_some() && copied
    }

    /// Runs `etcdctl`, or `switchover.py`, which first makes its candidate a synchronous standby.
    pub fn exec(
        &mut self,
        hosts: &[FakeHost],
        at: usize,
        member: MemberId,
        argv: &[String],
        now: u64,
    ) -> EngineResponse {
        let plan: Value = argv.last().and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default();
        let Some(request) = plan["request"].as_str() else {
            return self.etcd_cluster.run(hosts, at, member, argv, now);
        };
        let body: Value = serde_json::from_str(request).map_err(|error| error.to_string())?;
        let (from, to) = named(&body, "leader").zip(named(&body, "candidate")).ok_or("no candidate")?;
        let position =
            |id: MemberId| hosts.iter().find_map(|host| host.volumes.get(&id)).map(|it| it.position);
        let has_caught_up = position(to) >= position(self.keys.standbys.first().unwrap_or(from));
        self.switch(from, to, plan["standbys"].is_u64() && has_caught_up, now).map(|()| String::new())
    }

    /// Runs an HTTP task against etcd or Patroni.
    pub fn task(
        &mut self,
        hosts: &[FakeHost],
        at: usize,
        member: MemberId,
        ask: &HttpAsk,
        now: u64,
    ) -> TaskOutcome {
        if ask.path.starts_with("/v3/") {
            return match self.etcd_cluster.call(hosts, at, member, ask, now) {
                Ok(answer) => TaskOutcome::Done { answer },
                Err(why) => TaskOutcome::Failed { why },
            };
        }
        if ask.path == "/config" {
            // It only starts the next cycle, and the model runs one in every step.
            return TaskOutcome::Done { answer: String::new() };
        }
        if ask.path == "/patroni" {
            let position = hosts[at].volumes.get(&member).map_or(0, |volume| volume.position);
            let answer = json!({ "xlog": { "received_location": position, "replayed_location": position } });
            return TaskOutcome::Done { answer: answer.to_string() };
        }
        let body: Value = serde_json::from_str(ask.body.as_deref().unwrap_or("{}")).unwrap_or_default();
        let done = match (named(&body, "leader"), named(&body, "candidate")) {
            (Some(from), Some(to)) => self.switch(from, to, false, now),
            (None, Some(to)) if ask.path == "/failover" => self.fail_over(hosts, at, to, now),
            _ => return TaskOutcome::Failed { why: "no candidate".to_owned() },
        };
        match done {
            Ok(()) => TaskOutcome::Done { answer: String::new() },
            Err(why) => TaskOutcome::Refused { why },
        }
    }

    /// A manual failover: if the leader key is free, Patroni promotes this member regardless of its lag.
    fn fail_over(&mut self, hosts: &[FakeHost], at: usize, to: MemberId, now: u64) -> Result<(), String> {
        let host = &hosts[at];
        let runs = host.containers.get(&to).is_some_and(|container| serves(container, now));
        let volume = host.volumes.get(&to).filter(|volume| volume.data && runs).ok_or("it is not there")?;
        if self.keys.holder.is_some() || !self.etcd_cluster.takes_writes(hosts, host, now) {
            return Err("somebody leads, or the lock cannot be had".to_owned());
        }
        if let Err(violation) = self.lead(to, volume.position, now) {
            self.violation = Some(violation);
        }
        Ok(())
    }

    /// Runs `begin-anew` on a stopped etcd member's volume. The keys revert to when that member was last up to date.
    pub fn force_new_cluster(&mut self, hosts: &[FakeHost], at: usize, member: MemberId) -> EngineResponse {
        if let Err(why) = self.etcd_cluster.force_new_cluster(hosts, at, member) {
            return no(why);
        }
        let Copy { keys, timeline, acknowledged } = self.copies.get(&member).copied().unwrap_or_default();
        let protects = |keys: &Keys| (keys.sync_leader, keys.standbys);
        if timeline != self.timeline || protects(&keys) != protects(&self.keys) {
            // It missed a change of roles, so later writes may be lost, as the confirmation prompt warns.
            self.acknowledged = self.acknowledged.min(acknowledged);
        }
        self.keys = match self.plant {
            Some(Plant::ForgetsKeys) => Keys { initialised: keys.initialised, ..Keys::default() },
            _ => keys,
        };
        self.etcd_was_reset = true;
        yes("the only member now")
    }

    /// Accepts the loss of the rows that only removed hosts have.
    pub fn accept_loss(&mut self, hosts: &[FakeHost]) {
        let left = hosts.iter().filter(|host| !host.removed).flat_map(|host| {
            let here = host.containers.iter().filter(|(_, container)| is_postgres(container));
            here.filter_map(|(id, _)| host.volumes.get(id)).map(|volume| volume.position)
        });
        self.acknowledged = self.acknowledged.min(left.max().unwrap_or_default());
    }

    /// The holder of the lock, and the standbys that `/sync` names.
    pub fn roles(&self) -> (Option<MemberId>, Vec<MemberId>) {
        (self.keys.holder, self.keys.standbys.iter().collect())
    }

    /// The faults injected into a running Patroni.
    pub fn delays(&mut self, member: MemberId) -> Option<&mut Delays> {
        self.processes.get_mut(&member).map(|process| &mut process.delays)
    }

    /// The holder of the leader key and a synchronous standby.
    pub fn protected(&self) -> Vec<MemberId> {
        self.keys.holder.into_iter().chain(self.keys.standbys.first()).collect()
    }
}

/// The member that a field of a request to Patroni names.
fn named(body: &Value, key: &str) -> Option<MemberId> {
    body[key].as_str()?.rsplit_once('-')?.1.parse().ok().map(MemberId)
}
