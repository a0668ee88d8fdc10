//! The responses of a modelled MinIO server and its entrypoint.

use muster_model::ids::MemberId;
use muster_model::plan::{Ask, S3Operation};
use serde_json::json;

use super::Minio;
use crate::engines::{EngineResponse, S3, no, yes};
use crate::host::FakeHost;
use crate::plant::Plant;

impl Minio {
    /// Responds to a probe or a request. Users and buckets are not stored.
    pub fn ask(&self, hosts: &[FakeHost], member: MemberId, ask: &Ask, now: u64) -> EngineResponse {
        let Some(process) = self.processes.get(&member) else { return no("connection refused") };
        let accepts_writes = self.accepts_writes(hosts, member, now) || self.plant == Some(Plant::CanaryLies);
        let drive = self.drives.get(&member);
        match ask {
            Ask::Http(ask) if ask.path == "/minio/health/live" => yes(""),
            Ask::Http(ask) if ask.path == "/ready" && accepts_writes => yes("ready"),
            Ask::Http(ask) if ask.path.ends_with("maintenance=true") && process.online => {
                let others = self.reaches(hosts, member, now);
                let heals = others.iter().any(|id| self.drives[id].heals_until.is_some());
                let left = others.iter().filter(|id| **id != member).count();
                if left >= self.write_quorum() && !heals { yes("") } else { no("412") }
            }
            Ask::S3(ask) if ask.secret.is_none() => no("403"),
            Ask::S3(ask) => match &ask.what {
                S3Operation::Canary { .. } if accepts_writes => yes(""),
                S3Operation::Status if process.online => {
                    let server = format!("{S3}-{}:9000", process.slot);
                    let mut own = json!({ "server": server, "path": "/data1", "state": "ok" });
                    match drive {
                        None => own["state"] = json!("unformatted"),
                        Some(drive) if drive.heals_until.is_some() => {
                            (own["healed"], own["total"]) = (json!(drive.objects.len()), json!(self.objects));
                        }
                        Some(_) => {}
                    }
                    yes(json!({ "deployment": "d-1", "drives": [own] }).to_string())
                }
                S3Operation::DeploymentId if process.online && drive.is_some() => yes("d-1"),
                S3Operation::Heal { token: None, .. } if accepts_writes => {
                    yes(json!({ "token": "t-1" }).to_string())
                }
                S3Operation::Request { .. } | S3Operation::ImportUsers(_) if accepts_writes => yes("200"),
                _ => no("503 SlowDownWrite"),
            },
            _ => no("503"),
        }
    }
}
