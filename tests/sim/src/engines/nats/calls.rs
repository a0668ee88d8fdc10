//! The monitoring endpoints of a modelled NATS server.

use muster_model::ids::MemberId;
use muster_model::plan::Ask;
use serde_json::json;

use super::Nats;
use crate::engines::{EngineResponse, no, yes};
use crate::host::FakeHost;
use crate::plant::Plant;

impl Nats {
    /// Responds to a probe.
    pub fn ask(&self, hosts: &[FakeHost], member: MemberId, ask: &Ask, now: u64) -> EngineResponse {
        let (Ask::Http(ask), true) = (ask, self.processes.contains_key(&member)) else {
            return no("no answer");
        };
        match ask.path.as_str() {
            "/healthz" if self.is_current(member, now) || self.plant == Some(Plant::CurrentLies) => {
                yes(json!({ "status": "ok" }).to_string())
            }
            "/healthz" => no("503 its streams are not current"),
            "/jsz" => yes(json!({ "meta_cluster": { "leader": self.leader_name(hosts) } }).to_string()),
            _ => no("404"),
        }
    }

    fn leader_name(&self, hosts: &[FakeHost]) -> Option<String> {
        let leader = self.leader?;
        let container = hosts.iter().find_map(|host| host.containers.get(&leader))?;
        let slot = &container.seen.slot;
        Some(format!("{}-{}-{leader}", slot.service, slot.index))
    }
}
