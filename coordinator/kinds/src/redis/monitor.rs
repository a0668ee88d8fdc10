//! Measures the data of each member, and refuses settings that it does not fit.

use muster_model::ids::Name;
use muster_model::observed::MemberStatus;
use muster_model::plan::{Ask, ProbeSpec, RespCall, RespKeep};
use muster_model::reason::Reason;
use muster_model::spec::{ServiceSpec, Size};
use muster_state::model::findings::Usage;

use super::observe::MASTER;
use super::settings::{Mode, Settings};
use super::{Redis, live, render};
use crate::kind::monitor::{Monitor, PROBE, Watched, measured_at, usages};
use crate::kind::parts::{self, MIB};
use crate::kind::{Problem, ServiceFacts};

/// The parts of `used_memory` that are not data.
const BUFFERS: [&str; 3] = ["mem_not_counted_for_evict", "mem_replication_backlog", "mem_clients_normal"];
const FIELDS: [&str; 4] = ["loading", "used_memory", "maxmemory", "maxmemory_policy"];

/// Whether a `maxmemory-policy` can always free memory. The `volatile` ones cannot if too few keys expire.
fn evicts(policy: &str) -> bool {
    policy.starts_with("allkeys-")
}

impl Monitor for Redis {
    fn probe(&self, service: &Name, _spec: &ServiceSpec) -> Option<ProbeSpec> {
        let keep = RespKeep::Fields(FIELDS.into_iter().chain(BUFFERS).map(str::to_owned).collect());
        let calls = vec![RespCall { keep, ..render::call("info", "INFO") }];
        Some(parts::probe(PROBE, 2_000, 2_000, Ask::Resp(render::admin(service, calls))))
    }

    fn watches(&self, member: &Watched<'_>) -> Vec<ProbeSpec> {
        live::probes(member)
    }

    fn raised_memory(&self, member: &Watched<'_>) -> Option<u64> {
        live::raised_memory(member)
    }

    fn warnings(&self, status: &MemberStatus) -> Vec<Reason> {
        live::warnings(status)
    }

    fn usage(&self, status: &MemberStatus) -> Option<Usage> {
        let body = parts::answer_json(status, PROBE).filter(|body| body["info"]["loading"] != "1")?;
        let number = |field: &str| body["info"][field].as_str()?.parse::<u64>().ok();
        Some(Usage {
            bytes: BUFFERS.into_iter().filter_map(number).fold(number("used_memory")?, u64::saturating_sub),
            limit: number("maxmemory")?,
            evicts: evicts(body["info"]["maxmemory_policy"].as_str()?),
            at: measured_at(status, PROBE)?,
        })
    }

    fn refusal(&self, service: &ServiceFacts<'_>, spec: &ServiceSpec) -> Option<Problem> {
        let settings = Settings::of(spec);
        let (maxmemory, will_evict) = (render::memory(spec, settings), evicts(settings.eviction.name()));
        // A server loads all of its data before it evicts any.
        let room = if will_evict { parts::limits(spec, &render::LIMITS).memory_bytes } else { maxmemory };
        let is_tightened = |usage: &Usage| usage.limit > maxmemory || usage.evicts && !will_evict;
        let too_large = usages(service).filter(|(_, usage)| usage.bytes > room && is_tightened(usage));
        let Some((member, usage)) = too_large.max_by_key(|(_, usage)| usage.bytes) else {
            return fewer_shards(service, settings, maxmemory).filter(|_| !will_evict);
        };
        let held = format!("{}/{} holds about {}", service.name, member.slot, Size(usage.bytes));
        if will_evict {
            let message = format!("{held}, which it could not load with {} of memory", Size(room));
            let help = "lower `maxmemory` first, so that keys are evicted, and then `resources.memory`";
            return Some(Problem::new("resources.memory", message, help));
        }
        let path = match settings.maxmemory {
            _ if usage.limit <= maxmemory => "eviction",
            Some(_) => "maxmemory",
            None => "resources.memory",
        };
        let message = format!(
            "{held}, so it would refuse writes with a `maxmemory` of {} and `eviction: {}`",
            Size(maxmemory / MIB * MIB),
            settings.eviction.name()
        );
        Some(Problem::new(path, message, format!("restore `{path}`, or delete keys first")))
    }
}

/// The remaining shards take the keys of those that are removed.
fn fewer_shards(service: &ServiceFacts<'_>, settings: &Settings, maxmemory: u64) -> Option<Problem> {
    let primaries = || usages(service).filter(|(member, _)| parts::has_role(member, MASTER));
    let total = primaries().map(|(_, usage)| usage.bytes).fold(0, u64::saturating_add);
    let (shards, room) = (settings.shards, maxmemory.saturating_mul(settings.shards.into()));
    (settings.mode == Mode::Cluster && primaries().count() > shards as usize && total > room).then(|| {
        let message = format!(
            "{} holds about {}, but {shards} shards have room for {}",
            service.name,
            Size(total),
            Size(room / MIB * MIB)
        );
        Problem::new("shards", message, "raise the memory of the shards first, or delete keys")
    })
}
