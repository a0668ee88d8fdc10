//! Measures the storage that each member's streams take, and refuses a lower limit.

use muster_model::observed::MemberStatus;
use muster_model::spec::{ServiceSpec, Size};
use muster_state::model::findings::Usage;

use super::Nats;
use super::settings::Settings;
use crate::kind::monitor::{Monitor, measured_at, usages};
use crate::kind::{Problem, ServiceFacts, parts};

/// The member's own probe of `/jsz`.
const STREAMS: &str = "streams";

impl Monitor for Nats {
    fn usage(&self, status: &MemberStatus) -> Option<Usage> {
        let body = parts::answer_json(status, STREAMS)?;
        Some(Usage {
            // A stream with `max_bytes` reserves that much.
            bytes: body["storage"].as_u64().max(body["reserved_storage"].as_u64())?,
            limit: body["config"]["max_storage"].as_u64().filter(|limit| *limit > 0)?,
            evicts: false,
            at: measured_at(status, STREAMS)?,
        })
    }

    fn refusal(&self, service: &ServiceFacts<'_>, spec: &ServiceSpec) -> Option<Problem> {
        let storage = Settings::of(spec).storage;
        let (member, usage) = usages(service).find(|(_, usage)| usage.bytes.min(usage.limit) > storage)?;
        let message = format!(
            "the streams of {}/{} use or reserve about {}, which does not fit into {}",
            service.name,
            member.slot,
            Size(usage.bytes),
            Size(storage)
        );
        Some(Problem::new("storage", message, "restore `storage`, or purge or shrink streams first"))
    }
}
