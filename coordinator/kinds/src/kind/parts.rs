//! Building blocks for rendering and decisions that several kinds share.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::{HostId, MemberId, Name};
use muster_model::network::{Audience, Protocol};
use muster_model::observed::Refusal;
use muster_model::observed::{Answer, ContainerState, MemberStatus};
use muster_model::plan::{Ask, FileSpec, HttpAsk, Limits, OnChange, PortSpec, Predicate, Probe, ProbeSpec};
use muster_model::reason::MemberFlag;
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::time::Millis;
use muster_model::view::{Health, HealthWord, Scheduling};
use muster_state::model::observed::Observed;

use super::reason;
use super::settings::Fields;
use super::{DiskError, MemberFacts, Peer, Problem, ServiceFacts, UpdateStep};

/// How long a new leader applies `liveness::seen_since`. It must cover the longest wait for a member before a decision.
pub const NEW_LEADER_GRACE: Millis = Millis::seconds(180);

/// The members' slots, separated by commas.
pub fn slots<'a>(members: impl Iterator<Item = &'a MemberFacts>) -> String {
    members.map(|member| member.slot.to_string()).collect::<Vec<_>>().join(", ")
}

pub const MIB: u64 = 1 << 20;

/// The smallest memory limit that is accepted.
const MEMORY_MIN: u64 = 16 * MIB;

/// A member's name within its engine. It contains the member ID, so that a replaced member that returns is never mistaken
/// for its replacement.
pub fn member_name(service: &Name, slot: u32, member: MemberId) -> String {
    format!("{service}-{slot}-{member}")
}

/// The quorum size for `count` members.
pub const fn majority(count: usize) -> usize {
    count / 2 + 1
}

/// The kind's default limits, overridden by the spec's `resources`.
pub fn limits(spec: &ServiceSpec, default: &Limits) -> Limits {
    let millis = |cpus: f64| (cpus * 1000.0).round().clamp(1.0, f64::from(u32::MAX)) as u32;
    Limits {
        memory_bytes: spec.resources.memory.map_or(default.memory_bytes, |size| size.0),
        cpu_millis: spec.resources.cpus.map_or(default.cpu_millis, millis),
        pids: spec.resources.pids.unwrap_or(default.pids),
        shm_bytes: default.shm_bytes,
    }
}

/// Validates `resources`. `memory_min` is the least memory that the kind needs.
pub fn validate_resources(spec: &ServiceSpec, memory_min: u64) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut refuse = |path: &str, message: String, help: String| {
        problems.push(Problem { path: format!("resources.{path}"), message, help });
    };
    let least = memory_min.max(MEMORY_MIN) / MIB;
    if let Some(memory) = spec.resources.memory.filter(|memory| memory.0 < least * MIB) {
        refuse(
            "memory",
            format!("{memory} is below the minimum for this kind"),
            format!("use {least}MiB or more"),
        );
    }
    if let Some(cpus) = spec.resources.cpus.filter(|cpus| !(0.01..=1024.0).contains(cpus)) {
        refuse(
            "cpus",
            format!("{cpus} is not a valid CPU limit"),
            "use 0.01 to 1024 cores, for example 0.5".to_owned(),
        );
    }
    if let Some(pids) = spec.resources.pids.filter(|pids| *pids < 16) {
        refuse("pids", format!("a limit of {pids} processes is too low"), "use 16 or more".to_owned());
    }
    if let Some(disk) = spec.resources.disk.filter(|disk| disk.0 < 16 * MIB) {
        let help = "use 16MiB or more; a number without a unit is in bytes";
        refuse("disk", format!("a disk limit of {disk} is too low"), help.to_owned());
    }
    problems
}

/// Reads the setting `network`, and checks that the network exists.
pub fn network(fields: &mut Fields<'_>, default: &str, platform: Option<&PlatformSpec>) -> Name {
    network_at(fields, "network", default, platform)
}

/// Reads a setting that names a network, and checks that the network exists.
pub fn network_at(
    fields: &mut Fields<'_>,
    key: &'static str,
    default: &str,
    platform: Option<&PlatformSpec>,
) -> Name {
    let help = format!("write the name of a network, for example {default}");
    let name = fields.get(key, &help).unwrap_or_else(|| known_name(default));
    if platform.is_some_and(|platform| platform.network(&name).is_none()) {
        fields.problem(key, format!("network `{name}` is not defined"), "define it under `networks:`");
    }
    name
}

/// Reads and validates a setting that names an image.
pub fn image(fields: &mut Fields<'_>, key: &'static str, default: &str) -> String {
    let help = format!("write name:tag, for example {default}");
    let image: Option<String> = fields.get(key, &help);
    if let Some(image) = &image
        && !is_valid_image(image)
    {
        fields.problem(key, "invalid image name", help);
    }
    image.unwrap_or_else(|| default.to_owned())
}

/// Whether a text can be the name of an image: `[registry[:port]/]path[:tag][@sha256:digest]`.
pub fn is_valid_image(image: &str) -> bool {
    let (name, digest) = image.split_once('@').unwrap_or((image, ""));
    let digest_is_good = digest.is_empty() && !image.ends_with('@')
        || digest.strip_prefix("sha256:").is_some_and(|hex| {
            hex.len() == 64 && hex.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
        });
    let slash = name.rfind('/').map_or(0, |at| at + 1);
    let (path, tag) = match name[slash..].split_once(':') {
        Some((last, tag)) => (&name[..slash + last.len()], Some(tag)),
        None => (name, None),
    };
    let tag_char = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let tag_is_good = tag.is_none_or(|tag| {
        (1..=128).contains(&tag.len()) && tag.chars().all(tag_char) && !tag.starts_with(['.', '-'])
    });
    let mut parts = path.split('/');
    let registry = path.contains('/').then(|| parts.clone().next().unwrap_or_default());
    let registry = registry.filter(|first| first.contains(['.', ':']) || *first == "localhost");
    if registry.is_some() {
        parts.next();
    }
    let edge = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let part_is_good = |part: &str| {
        part.starts_with(edge) && part.ends_with(edge) && part.chars().all(|c| edge(c) || "._-".contains(c))
    };
    let host = |c: char| c.is_ascii_alphanumeric() || ".-:".contains(c);
    image.len() <= 255
        && digest_is_good
        && tag_is_good
        && registry.is_none_or(|r| r.chars().all(host) && r.starts_with(|c: char| c.is_ascii_alphanumeric()))
        && parts.all(part_is_good)
}

/// Parses a name that is known to be valid, such as a literal.
pub fn known_name(text: &str) -> Name {
    Name::new(text).expect("names written in the program are names")
}

/// Refuses a top-level service of a kind that runs only as a child service.
pub fn refuse_standalone(name: &Name, platform: &PlatformSpec, kind: &str, instead: &str) -> Vec<Problem> {
    if !platform.services.contains_key(name) {
        return Vec::new();
    }
    vec![Problem {
        path: "kind".to_owned(),
        message: format!("`{kind}` runs only as part of another service"),
        help: instead.to_owned(),
    }]
}

pub fn file(path: &str, content: String, mode: u32, on_change: OnChange) -> FileSpec {
    FileSpec { path: path.to_owned(), content, mode, on_change }
}

/// A TCP port that is not published.
pub fn port(port: u16, audience: Audience) -> PortSpec {
    PortSpec { port, protocol: Protocol::Tcp, audience, publish: None, only: None, allow: Vec::new() }
}

/// A request without body or password to the member itself.
pub fn http(method: &str, port: u16, path: &str) -> HttpAsk {
    HttpAsk {
        method: method.to_owned(),
        port,
        path: path.to_owned(),
        body: None,
        basic_auth: None,
        address: None,
        headers: Default::default(),
    }
}

/// A probe that queries several members, and returns their responses by member name.
pub fn ask_each<'a>(
    service: &Name,
    network: &Name,
    members: impl Iterator<Item = &'a Peer>,
    port: u16,
    path: &str,
) -> Probe {
    let at = members.map(|peer| (member_name(service, peer.slot, peer.member), address(peer, network)));
    Probe { timeout_ms: 2_000, ask: Ask::HttpEach { ask: http("GET", port, path), at: at.collect() } }
}

/// A periodic probe.
pub fn probe(name: &str, every_ms: u64, timeout_ms: u64, ask: Ask) -> ProbeSpec {
    ProbeSpec { name: name.to_owned(), every_ms, probe: Probe { timeout_ms, ask } }
}

/// Holds if the response has this string at the JSON pointer.
pub fn equals(pointer: impl Into<String>, value: &str) -> Predicate {
    Predicate::Equals { pointer: pointer.into(), value: value.into() }
}

/// A peer's address in a network.
pub fn address(peer: &Peer, network: &Name) -> std::net::Ipv4Addr {
    // A member has an address in each of its networks. Otherwise the fallback makes it visibly unreachable.
    peer.addresses.get(network).copied().unwrap_or(std::net::Ipv4Addr::UNSPECIFIED)
}

/// The last response to a probe, if the container is running.
pub fn answer<'a>(status: &'a MemberStatus, probe: &str) -> Option<&'a Answer> {
    matches!(status.state, ContainerState::Running { .. }).then_some(())?;
    status.probes.iter().find(|result| result.name == probe).map(|result| &result.answer)
}

/// The JSON body of the last answer to a probe, if that succeeded.
pub fn answer_json(status: &MemberStatus, probe: &str) -> Option<serde_json::Value> {
    let answer = answer(status, probe).filter(|answer| answer.ok)?;
    serde_json::from_str(&answer.body).ok()
}

/// The part of a member's observed status that is the same for all kinds.
pub fn observed(status: &MemberStatus) -> Observed {
    let (running, started_at) = match status.state {
        ContainerState::Running { since } => (true, Some(since)),
        _ => (false, None),
    };
    let volume_lost = matches!(status.state, ContainerState::Refused { why: Refusal::VolumeLost { .. } });
    Observed {
        revision: status.revision,
        container_hash: status.container_hash.clone(),
        running,
        stopped: matches!(status.state, ContainerState::Stopped { .. } | ContainerState::Absent),
        system_id: status.system_id.clone(),
        restarts_done: status.restarts_done,
        started_at,
        restarts: status.restarts,
        releases: status.releases,
        refused: status.refused.clone().unwrap_or_default(),
        successor: status.successor.as_ref().map(waits_for).unwrap_or_default(),
        detail: match &status.state {
            ContainerState::Refused { why } => waits_for(why),
            _ => String::new(),
        },
        flags: Some(volume_lost.then_some(MemberFlag::VolumeLost).into_iter().collect()),
        ..Observed::default()
    }
}

/// Describes why an agent does not create or start a container.
fn waits_for(why: &Refusal) -> String {
    match why {
        Refusal::ImageMissing { image, detail } if !detail.is_empty() => {
            format!("image missing: {image}: {detail}")
        }
        Refusal::ImageMissing { image, .. } => {
            format!("image missing: {image} (copy it with `muster image push`)")
        }
        Refusal::VolumeLost { found } => format!("volume lost: {found}"),
        Refusal::SecretMissing { name } => format!("waiting for secret {name}"),
        // The time of the next attempt changes each time; it is in the agent's log.
        Refusal::BackingOff { .. } => "restarting after repeated failures".to_owned(),
        Refusal::Held { .. } => "kept stopped by a drill".to_owned(),
        Refusal::Guard { name, .. } => format!("not stopped: guard failed: {name}"),
        Refusal::NetworkNotReady { problem } => format!("network not ready: {problem}"),
        Refusal::DiskFull => "disk full".to_owned(),
        Refusal::SharedVolumeMissing { volume, detail } => {
            format!("waiting for shared volume {volume}: {detail}")
        }
        Refusal::Setup { problem } => format!("cannot set up the container: {problem}"),
        Refusal::Engine { message } => format!("Docker error: {message}"),
    }
}

/// Whether the member was last observed as ready.
pub fn is_ready(member: &MemberFacts) -> bool {
    member.seen.as_ref().is_some_and(|seen| seen.ready)
}

/// Whether the member was last observed in this role.
pub fn has_role(member: &MemberFacts, role: &str) -> bool {
    member.seen.as_ref().is_some_and(|seen| seen.role.as_deref() == Some(role))
}

/// The default of `replace_after` for members with data.
pub const REPLACE_DATA_AFTER: Millis = Millis::seconds(900);

/// Whether the member's host has been down for the service's `replace_after`.
pub fn is_given_up(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    is_away(service, member, service.spec.replace_after.map_or(REPLACE_DATA_AFTER, |span| span.0))
}

/// Whether the member's host has been down for `span`, and is not in maintenance.
pub fn is_away(service: &ServiceFacts<'_>, member: &MemberFacts, span: Millis) -> bool {
    let held = member.scheduling == Scheduling::Maintenance;
    !member.host_up && !held && service.now.since(member.host_since) >= span
}

/// Checks that a switchover has a possible target.
///
/// # Errors
/// There is one member.
pub fn among_several(several: bool) -> Result<(), Reason> {
    several.then_some(()).ok_or_else(reason::single_member)
}

/// Whether the member was seen in this condition.
pub fn has_flag(member: &MemberFacts, flag: MemberFlag) -> bool {
    member.seen.as_ref().is_some_and(|seen| seen.has(flag))
}

/// Names a member and its host in a message: `pg-main/2 on db2`.
pub fn title(service: &ServiceFacts<'_>, member: &MemberFacts) -> String {
    format!("{}/{} on {}", service.name, member.slot, member.host_name)
}

/// Why a member is not ready.
pub fn why_not_ready(service: &ServiceFacts<'_>, member: &MemberFacts) -> Reason {
    let cause = match &member.seen {
        _ if !member.host_up && member.scheduling == Scheduling::Maintenance => reason::host_in_maintenance(),
        _ if !member.host_up => reason::host_down(),
        _ if !member.started => reason::not_started(),
        None if member.kept => reason::new_container_not_created(service.name, &member.create_error),
        None if member.missing || !member.create_error.is_empty() => {
            reason::container_not_created(service.name, &member.create_error)
        }
        None => reason::no_status(),
        Some(seen) if !seen.detail.is_empty() => reason::member_condition(&seen.detail),
        Some(seen) if !seen.running => reason::not_running(),
        Some(_) => reason::not_ready(),
    };
    reason::member_not_ready(&title(service, member), &cause)
}

/// Whether the member is known to have a container that has run, and so a log. Only for hints.
pub fn has_log(member: &MemberFacts) -> bool {
    member.kept || member.seen.as_ref().is_some_and(|seen| seen.running || seen.failure.is_some())
}

/// Why a running primary cannot commit. Its write check changes one row in space that is already allocated, and so can
/// succeed on a full disk.
pub fn write_failure(
    service: &ServiceFacts<'_>,
    primary: &MemberFacts,
    disk_error: DiskError<'_>,
) -> Option<Reason> {
    let member = title(service, primary);
    let fails = primary.seen.as_ref().is_some_and(|seen| seen.writes == Some(false));
    let on_disk = disk_error(primary).map(|error| reason::writes_fail_on_disk(&member, &error));
    on_disk.or_else(|| fails.then(|| reason::writes_fail(&member)))
}

/// Checks that all other members are ready.
pub fn others_ready(service: &ServiceFacts<'_>, member: muster_model::ids::MemberId) -> Result<(), Reason> {
    let mut others = service.members.iter().filter(|other| other.host_up || !service.per_host);
    match others.find(|other| other.member != member && !is_ready(other)) {
        Some(other) => Err(why_not_ready(service, other)),
        None => Ok(()),
    }
}

/// Whether a member is not ready and can be re-created without harm: it is not running, or all others are ready, or no host
/// is down, as when several have a bad image. A running member that waits for a lost host, as in an election, is still
/// needed.
pub fn is_broken(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    let stopped = member.seen.as_ref().is_some_and(|seen| !seen.running);
    member.host_up && !is_ready(member) && (stopped || fails_independently(service, member.member))
}

/// Whether a member's failure cannot be due to a lost host: all others are ready, or all hosts are up.
pub fn fails_independently(service: &ServiceFacts<'_>, member: muster_model::ids::MemberId) -> bool {
    others_ready(service, member).is_ok() || service.members.iter().all(|other| other.host_up)
}

/// Checks that all slots are filled, and that all members are ready and have caught up.
pub fn all_serve(service: &ServiceFacts<'_>) -> Result<(), Reason> {
    let behind =
        |member: &&MemberFacts| !member.seen.as_ref().is_some_and(|seen| seen.ready && seen.caught_up);
    if let Some(member) = service.members.iter().find(behind) {
        return Err(match is_ready(member) {
            true => reason::member_not_ready(&title(service, member), &reason::not_caught_up()),
            false => why_not_ready(service, member),
        });
    }
    if service.members.len() < service.slots as usize {
        return Err(reason::slots_unfilled(service.members.len(), service.slots));
    }
    Ok(())
}

pub fn health(word: HealthWord, reasons: Vec<Reason>) -> Health {
    Health { word, reasons }
}

/// Whether the member's host is up, and the member is not known to be missing, stopped or not ready.
pub fn may_serve(member: &MemberFacts) -> bool {
    let told_not = member.seen.as_ref().is_some_and(|seen| !seen.ready);
    member.host_up && !member.missing && !member.stopped && !told_not
}

/// For each host, how many of `members` could still serve without it.
pub fn left_without_host<'a>(
    members: impl Iterator<Item = &'a MemberFacts> + Clone,
) -> BTreeMap<HostId, usize> {
    let hosts: BTreeSet<&HostId> = members.clone().map(|member| &member.host).collect();
    let left = |host: &HostId| members.clone().filter(|m| may_serve(m) && m.host != *host).count();
    hosts.into_iter().map(|host| (host.clone(), left(host))).collect()
}

/// The next step of a rolling update that needs no switchover: broken members first, then the others one at a time, and a
/// leader last.
pub fn one_at_a_time(
    service: &ServiceFacts<'_>,
    may_stop: impl Fn(muster_model::ids::MemberId) -> Result<(), Reason>,
) -> UpdateStep {
    let outdated = || service.members.iter().filter(|member| !member.current);
    // Prefer one that reports nothing. One that responds may be about to form a quorum with updated members.
    let says = |seen: &Observed| seen.role.is_some() || !seen.facts.is_empty();
    let answers = |member: &&MemberFacts| member.seen.as_ref().is_some_and(says);
    let broken = outdated().filter(|member| is_broken(service, member));
    if let Some(broken) = broken.min_by_key(answers) {
        return UpdateStep::Recreate(broken.member);
    }
    if let Some(waiting) = service.members.iter().find(|member| !is_ready(member)) {
        return UpdateStep::Wait(why_not_ready(service, waiting));
    }
    let Some(next) = outdated().min_by_key(|member| (has_role(member, "leader"), member.slot)) else {
        return UpdateStep::Done;
    };
    match may_stop(next.member) {
        Ok(()) => UpdateStep::Recreate(next.member),
        Err(why) => UpdateStep::Wait(why),
    }
}

/// The health of a service with interchangeable, stateless members.
pub fn stateless_health(service: &ServiceFacts<'_>) -> Health {
    let slots = service.slots as usize;
    let ready = service.members.iter().filter(|member| is_ready(member)).count();
    let known = |member: &&MemberFacts| member.seen.is_some() || member.missing || member.kept;
    let (seen, kept) = (service.members.iter().filter(known).count(), service.members.iter().any(|m| m.kept));
    let mut reasons: Vec<Reason> =
        service.members.iter().filter(|m| !is_ready(m)).map(|m| why_not_ready(service, m)).collect();
    if service.members.len() < slots {
        reasons.push(reason::slots_unfilled(service.members.len(), service.slots));
    }
    let word = match ready {
        _ if ready >= slots => HealthWord::Healthy,
        0 if seen == 0 => HealthWord::Unknown,
        _ if kept => HealthWord::Degraded,
        0 => HealthWord::Down,
        1 if !service.per_host => HealthWord::Critical,
        _ => HealthWord::Degraded,
    };
    health(word, reasons)
}

/// A service with interchangeable members stops only if one host has all that can serve.
pub fn stateless_survivability(service: &ServiceFacts<'_>) -> super::Survivability {
    let mut result = super::Survivability::default();
    for (host, left) in left_without_host(service.members.iter()) {
        if left == 0 && !service.per_host {
            let why = format!("no other member of {} would remain", service.name);
            result.stops_writes.insert(host.clone(), why.clone());
            result.stops_reads.insert(host, why);
        }
    }
    result
}

/// The process limit of a server with one process per connection and `own` others. `resources.pids` overrides it.
pub fn pids(spec: &ServiceSpec, limits: &Limits, connections: Option<&serde_json::Value>, own: u32) -> u32 {
    let connections = connections.and_then(count).and_then(|n| u32::try_from(n).ok()).unwrap_or_default();
    match spec.resources.pids {
        Some(_) => limits.pids,
        None => limits.pids.max(connections.saturating_add(own)),
    }
}

/// Parses a non-negative integer from a number or a string.
pub fn count(value: &serde_json::Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::{facts, member, name, platform, running, spec};
    use crate::kind;

    #[test]
    fn an_image_is_named_by_registry_path_tag_and_digest() {
        let pinned = format!("ghcr.io/team/app:1.2@sha256:{}", "0f".repeat(32));
        for good in ["app", "muster/nats:2.9", "localhost/app", "registry:5000/a/b:1", pinned.as_str()] {
            assert!(is_valid_image(good), "{good}");
        }
        let path = ["", "App:1", "team//app", "team/app/", "reg_istry:5000/app:1", "-registry:5000/app:1"];
        let tag_or_digest = ["app:", "app:1+2", "app:-1", "app@", "app@sha256:0f"];
        for wrong in path.iter().chain(&tag_or_digest) {
            assert!(!is_valid_image(wrong), "{wrong}");
        }
    }

    #[test]
    fn a_child_service_needs_its_minimum_memory() {
        let service = name("orders-part");
        let parts = [("etcd", 64), ("garbd", 32), ("haproxy", 32), ("maxscale", 64), ("proxysql", 64)];
        for (part, least) in parts {
            let judge = |mib: u64| {
                let spec = spec(&format!(r#"{{"kind":"{part}","resources":{{"memory":"{mib}MiB"}}}}"#));
                kind(part).expect("there is such a kind").validate(&service, &spec, &platform(&[]))
            };
            assert_eq!(judge(least), [], "{part}");
            let problems = judge(least - 1);
            let paths: Vec<&str> = problems.iter().map(|problem| problem.path.as_str()).collect();
            assert_eq!(paths, ["resources.memory"], "{part}");
        }
    }

    #[test]
    fn what_the_agent_counts_is_taken_over() {
        let status = MemberStatus { restarts: 3, restarts_done: 2, releases: 1, ..running("it", 1, 1, &[]) };
        let seen = observed(&status);
        assert_eq!((seen.restarts, seen.restarts_done, seen.releases), (3, 2, 1));
    }

    #[test]
    fn slots_without_a_member_are_a_reason_against_health() {
        let (service, spec) = (name("it"), spec(r#"{"kind":"app","image":"a:1"}"#));
        let mut it = facts(&service, &spec, vec![member(1, "", true), member(2, "", true)]);
        assert_eq!(stateless_health(&it), health(HealthWord::Healthy, Vec::new()));
        it.slots = 3;
        let why = reason::slots_unfilled(2, 3);
        assert_eq!(stateless_health(&it), health(HealthWord::Degraded, vec![why]));
    }

    #[test]
    fn fewer_than_16_processes_are_refused() {
        let judge = |pids: u32| {
            let spec = spec(&format!(r#"{{"kind":"app","image":"a:1","resources":{{"pids":{pids}}}}}"#));
            validate_resources(&spec, 0).into_iter().map(|problem| problem.path).collect::<Vec<_>>()
        };
        assert_eq!(judge(16), Vec::<String>::new());
        assert_eq!(judge(15), ["resources.pids"]);
    }

    #[test]
    fn a_member_that_runs_and_says_nothing_is_only_not_ready() {
        let (service, spec) = (name("it"), spec(r#"{"kind":"app","image":"a:1"}"#));
        let why = |runs: bool| {
            let mut one = member(1, "", false);
            one.seen.as_mut().expect("it was seen").running = runs;
            why_not_ready(&facts(&service, &spec, Vec::new()), &one)
        };
        assert_eq!(why(true), reason::member_not_ready("it/1 on host-1", &reason::not_ready()));
        assert_eq!(why(false), reason::member_not_ready("it/1 on host-1", &reason::not_running()));
    }
}
