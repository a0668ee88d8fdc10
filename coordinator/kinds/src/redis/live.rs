//! What reaches running members outside their rendering: more memory, and the end of a replica's long scripts (ADR 61).

use muster_model::observed::MemberStatus;
use muster_model::plan::{Ask, ProbeSpec, Rendered, RespCall};
use muster_model::reason::Reason;

use super::observe::FULL;
use super::render;
use super::settings::{Mode, Settings};
use crate::kind::monitor::Watched;
use crate::kind::{blockers, parts};

const MAXMEMORY_PROBE: &str = "monitor-maxmemory";
const HEARTBEAT_PROBE: &str = "monitor-heartbeat";
/// A script that has run one write command is exempt from `maxmemory`. A replica rejects both, which is ignored.
const HEARTBEAT: &str = r#"redis.pcall("PERSIST", KEYS[1]) redis.pcall("INCR", KEYS[1]) return "OK""#;

muster_model::reasons! {
    "redis-script-ended" fn script_ended() =>
        "ended a long script, because this replica could neither replicate nor be promoted while it ran";
}

pub fn probes(member: &Watched<'_>) -> Vec<ProbeSpec> {
    let settings = Settings::of(member.spec);
    let scripts = (settings.mode != Mode::Single).then(|| {
        blockers::continuous(&[
            "/bin/sh",
            "-c",
            include_str!("scripts.sh"),
            "scripts",
            settings.flavour.client(),
        ])
    });
    [scripts, maxmemory(member, settings), heartbeat(member, settings)].into_iter().flatten().collect()
}

pub fn warnings(status: &MemberStatus) -> Vec<Reason> {
    let answer = parts::answer(status, blockers::PROBE);
    answer
        .filter(|it| it.body.lines().any(|line| line == "ended"))
        .map(|_| script_ended())
        .into_iter()
        .collect()
}

/// The container's memory limit in the spec, if the member was rendered with less.
pub fn raised_memory(member: &Watched<'_>) -> Option<u64> {
    let limit = parts::limits(member.spec, &render::LIMITS).memory_bytes;
    (limit > member.rendered.limits.memory_bytes).then_some(limit)
}

fn rendered_maxmemory(rendered: &Rendered) -> Option<u64> {
    let config = rendered.files.iter().find(|file| file.path == render::CONFIG_FILE)?;
    config.content.lines().find_map(|line| line.strip_prefix("maxmemory ")?.parse().ok())
}

/// The update that re-creates the member can wait for a lost host or another operation, while writes are refused.
fn maxmemory(member: &Watched<'_>, settings: &Settings) -> Option<ProbeSpec> {
    let wanted = render::memory(member.spec, settings);
    (wanted > rendered_maxmemory(member.rendered)?).then(|| {
        let script = ["/bin/sh", "-c", include_str!("maxmemory.sh"), "maxmemory", settings.flavour.client()];
        let sizes = [wanted, raised_memory(member).unwrap_or_default()].map(|bytes| bytes.to_string());
        let argv = script.map(str::to_owned).into_iter().chain(sizes).collect();
        parts::probe(MAXMEMORY_PROBE, 3_000, 5_000, Ask::Exec { argv })
    })
}

/// A full server rejects the write check, but still deletes keys. The counter must show which replica has those deletions.
fn heartbeat(member: &Watched<'_>, settings: &Settings) -> Option<ProbeSpec> {
    let is_full = member.seen.is_some_and(|seen| seen.facts.contains_key(FULL));
    (is_full && settings.mode == Mode::Replicated).then(|| {
        let words = ["EVAL", HEARTBEAT, "1", "muster:beat"].map(str::to_owned).to_vec();
        let calls = vec![RespCall { words, ..render::call("beat", "EVAL") }];
        parts::probe(HEARTBEAT_PROBE, 2_000, 6_000, Ask::Resp(render::admin(member.service, calls)))
    })
}
