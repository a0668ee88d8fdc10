//! A model of settings that keep a server from starting, and of Patroni's shared configuration.
//!
//! A value that contains [`REJECTED`] fails the settings check. One that contains [`FATAL`] passes it, as a value does whose
//! effect depends on the data. No server starts with either.

use std::collections::{BTreeMap, BTreeSet};

use muster_agent::container::status::ContainerPhase;
use muster_model::ids::MemberId;
use muster_model::observed::{Answer, ProbeResult};
use muster_model::plan::{Rendered, Run};
use muster_model::time::Timestamp;
use serde_json::{Value, json};

use super::{EngineResponse, POSTGRES, file, yes};
use crate::host::FakeHost;
use crate::world::TICK;

/// See the module.
pub const REJECTED: &str = "value_rejected";
/// See the module.
pub const FATAL: &str = "value_fatal";
/// The parameter of PostgreSQL that is modelled. It takes effect at a start.
pub const PARAMETER: &str = "shared_preload_libraries";
/// Between two attempts to start a server, in milliseconds.
const AGAIN: u64 = 2_000;

/// What the servers were started with.
#[derive(Debug, Default)]
pub struct Settings {
    /// The value of [`PARAMETER`] in etcd.
    published: Option<String>,
    /// The value of each PostgreSQL server, with the start of its container.
    loaded: BTreeMap<MemberId, (Timestamp, String)>,
    /// Members whose Patroni runs and cannot start its server.
    failed: BTreeSet<MemberId>,
}

fn has(rendered: &Rendered, word: &str) -> bool {
    rendered.files.iter().any(|file| file.content.contains(word))
}

/// The value in the member's file.
fn written(host: &FakeHost, member: MemberId) -> String {
    let after =
        file(host, member, "/muster/converge.json").split_once(PARAMETER).map_or("", |(_, rest)| rest);
    after.split('"').nth(2).unwrap_or_default().to_owned()
}

/// The output of a settings check.
pub fn check(command: &[String]) -> EngineResponse {
    match command.iter().any(|word| word.contains(REJECTED)) {
        true => yes("rejected\nFATAL: no such value"),
        false => yes("accepted\n"),
    }
}

impl Settings {
    /// One moment, before the engines have theirs. `leader` is the member of PostgreSQL that takes writes.
    ///
    /// # Errors
    /// A member is to run with a value that the check rejects.
    pub fn tick(&mut self, hosts: &mut [FakeHost], leader: Option<MemberId>, now: u64) -> Result<(), String> {
        let failed = std::mem::take(&mut self.failed);
        for host in hosts.iter_mut().filter(|host| host.on(now)) {
            let mut planned = host.agent.plan().into_iter().flat_map(|plan| &plan.members);
            let is_checked = now.is_multiple_of(1_000);
            if let Some(member) =
                planned.find(|it| is_checked && it.run == Run::Running && has(&it.rendered, REJECTED))
            {
                return Err(format!("{} got a setting that the server rejects", member.slot));
            }
            let ids: Vec<MemberId> = host.containers.keys().copied().collect();
            for id in ids {
                let container = &host.containers[&id];
                let ContainerPhase::Running { since } = container.seen.state else { continue };
                let starts = container.serves_at > now && container.serves_at <= now + TICK;
                let fails = if container.seen.slot.service.as_str() == POSTGRES {
                    // Without a primary, a member whose server does not start publishes its file.
                    let publishes = leader.map_or_else(|| failed.contains(&id), |leader| leader == id);
                    if publishes || self.published.is_none() {
                        self.published = Some(written(host, id));
                    }
                    self.start(id, since, starts, failed.contains(&id))
                } else {
                    starts
                        && container.seen.slot.service.as_str() == super::MARIADB
                        && has(&container.created_from.rendered, FATAL)
                };
                if let Some(container) = host.containers.get_mut(&id).filter(|_| fails && starts) {
                    container.serves_at = now + AGAIN;
                }
            }
        }
        Ok(())
    }

    /// Whether this server of PostgreSQL is down because of its value.
    fn start(&mut self, id: MemberId, since: Timestamp, starts: bool, failed_before: bool) -> bool {
        if self.loaded.get(&id).is_some_and(|(at, _)| *at == since) {
            return false;
        }
        let value = self.published.clone().unwrap_or_default();
        let fails = if starts { value.contains(FATAL) } else { failed_before };
        if fails {
            self.failed.insert(id);
        } else if starts {
            self.loaded.insert(id, (since, value));
        }
        fails
    }

    /// Adds a failed start or a pending restart to what Patroni says.
    #[must_use]
    pub fn probes(&self, member: MemberId, at: Timestamp, mut probes: Vec<ProbeResult>) -> Vec<ProbeResult> {
        if self.failed.contains(&member) {
            let answer =
                Answer { ok: true, code: Some(200), body: json!({ "state": "start failed" }).to_string() };
            return vec![ProbeResult { name: "patroni".to_owned(), at, took_ms: 1, answer }];
        }
        let is_behind =
            self.loaded.get(&member).is_some_and(|(_, value)| Some(value) != self.published.as_ref());
        for probe in probes.iter_mut().filter(|probe| is_behind && probe.name == "patroni") {
            let mut body: Value = serde_json::from_str(&probe.answer.body).unwrap_or_default();
            body["pending_restart"] = json!(true);
            probe.answer.body = body.to_string();
        }
        probes
    }

    /// The value that each of these servers of PostgreSQL runs with, then the one in etcd.
    #[must_use]
    pub fn values(&self, members: impl Iterator<Item = MemberId>) -> Vec<&str> {
        let loaded = members.map(|id| self.loaded.get(&id).map_or("", |(_, value)| value.as_str()));
        loaded.chain(self.published.as_deref()).collect()
    }
}
