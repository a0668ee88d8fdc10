//! The problems of hosts.

use muster_model::ids::Name;
use muster_model::observed::{DISK_FULL, DISK_NEARLY_FULL, SHUTTING_DOWN, TRIAL_FAILED};
use muster_model::spec::Size;
use muster_model::view::{Handling, ProblemType};

use super::check::{Found, Platform, checks};
use crate::facts::{mass_failure_hold, policy_of};
use crate::placement::scheduler::not_encrypted;
use crate::plan::telemetry::bridge;
use crate::state::{Host, Member, State};

/// The id of a host's outage, whatever its type.
pub fn id(host: &Host) -> String {
    format!("host/{}", host.name)
}

/// Whether it has failed. A host that has never connected, or is in maintenance, has not.
pub fn has_failed(host: &Host) -> bool {
    host.boot.is_some() && !host.resting && !(host.is_up() && host.engine.0)
}

/// The host that failed last among those of a service and its children.
pub fn lost_by<'a>(state: &'a State, root: &Name) -> Option<&'a Host> {
    let members = state.family(root).flat_map(|(name, _)| state.members.of(name));
    members
        .filter_map(|(_, row)| state.hosts.get(&row.host))
        .filter(|host| has_failed(host))
        .max_by_key(|host| host.since)
}

fn explain(host: &Name) -> String {
    format!("muster explain {host}")
}

checks!(
    fn host(Platform { state, view, .. }: &Platform<'_>, found: &mut Found) {
        for (host, shown) in state.hosts.values().zip(&view.hosts).filter(|(host, _)| has_failed(host)) {
            let name = &host.name;
            let (code, summary, since, why) = match &host.impaired {
                Some(impaired) => {
                    let condition = shown.conditions.iter().find(|it| it.code == impaired.cause.code());
                    let why = condition.map_or_else(|| impaired.cause.text(), |it| &it.text);
                    (ProblemType::HostImpaired, format!("host {name} is impaired"), host.since, why)
                }
                None if host.is_up() => {
                    let why = "its members cannot be started, stopped or checked";
                    (
                        ProblemType::HostImpaired,
                        format!("Docker on host {name} does not respond"),
                        host.engine.1,
                        why,
                    )
                }
                None => {
                    let why = match host.conditions.iter().any(|it| it.code == SHUTTING_DOWN) {
                        _ if host.former_name.is_some() => {
                            "it was given up; repeat `muster host replace` to finish its replacement"
                        }
                        true => "it was shut down; start the server",
                        false => "its agent sends no heartbeats; check that the server is running",
                    };
                    (ProblemType::HostDown, format!("host {name} is down"), host.since, why)
                }
            };
            found
                .problem(code, name, summary, explain(name))
                .urgent(true)
                .since(since)
                .details([why])
                .details(mass_failure_hold(state));
        }
    }

    fn trial(platform: &Platform<'_>, found: &mut Found) {
        for Host { name, conditions, .. } in platform.state.hosts.values() {
            let Some(condition) = conditions.iter().find(|it| it.code == TRIAL_FAILED) else { continue };
            let summary = format!("containers do not work correctly on host {name}");
            found.problem(ProblemType::HostImpaired, name, summary, explain(name)).details([&condition.text]);
        }
    }

    /// The conditions that no other check reports.
    fn host_check(Platform { state, view, .. }: &Platform<'_>, found: &mut Found) {
        for (host, shown) in state.hosts.values().zip(&view.hosts) {
            let (name, impairment) = (&host.name, host.impaired.as_ref().filter(|_| has_failed(host)));
            let is_reported = |code: &str| {
                [DISK_FULL, DISK_NEARLY_FULL, SHUTTING_DOWN, TRIAL_FAILED].contains(&code)
                    || impairment.is_some_and(|it| it.cause.code() == code)
            };
            for condition in shown.conditions.iter().filter(|it| !is_reported(&it.code)) {
                found
                    .advice(
                        name,
                        format!("host {name}: {}: {}", condition.code, condition.text),
                        explain(name),
                    )
                    .id(format!("host-check/{}/{name}", condition.code));
            }
        }
    }

    /// The scheduler never places such members, so the server has been made smaller.
    fn host_size(Platform { state, .. }: &Platform<'_>, found: &mut Found) {
        for (id, Host { name, facts, .. }) in
            state.hosts.iter().filter(|(_, host)| host.facts.memory_bytes > 0)
        {
            let is_counted = |row: &&Member| {
                row.started
                    && state.services.get(&row.slot.service).is_some_and(|it| !policy_of(it).auxiliary)
            };
            let members = state.members_on(id).map(|(_, row)| row).filter(is_counted);
            let limits = Vec::from_iter(
                members.filter_map(|row| Some((&row.slot, &row.rendering.as_ref()?.rendered.limits))),
            );
            let memory: u64 = limits.iter().map(|(_, it)| it.memory_bytes).sum();
            let lacks_memory = (memory > facts.memory_bytes).then(|| {
                let (has, needs) = (Size(facts.memory_bytes >> 20 << 20), Size(memory));
                format!(
                    "it has {has} of memory, and their limits add up to {needs}; the kernel kills apps first"
                )
            });
            let lacks_cores = limits
                .iter()
                .filter(|(_, it)| u64::from(it.cpu_millis) > facts.cpu_millis)
                .map(|(slot, _)| {
                    format!(
                        "`resources.cpus` of {slot} exceeds the number of its cores ({})",
                        facts.cpu_millis / 1_000
                    )
                });
            let details = Vec::from_iter(lacks_memory.iter().cloned().chain(lacks_cores));
            if !details.is_empty() {
                found
                    .problem(
                        ProblemType::HostImpaired,
                        name,
                        format!("host {name} has become too small for its members"),
                        explain(name),
                    )
                    .only_advice(lacks_memory.is_none())
                    .details(details)
                    .details([format!(
                        "enlarge the server, lower `resources`, or run `muster host drain {name}`"
                    )]);
            }
        }
    }

    fn host_joining(platform: &Platform<'_>, found: &mut Found) {
        for host in platform.state.hosts.values().filter(|host| host.boot.is_none() && !host.is_up()) {
            let name = &host.name;
            found.advice(name, format!("host {name} has not connected"), explain(name)).since(host.since);
        }
    }

    fn maintenance(platform: &Platform<'_>, found: &mut Found) {
        for host in platform.state.hosts.values().filter(|host| host.is_in_maintenance()) {
            let name = &host.name;
            let (how, command) = match (host.resting, host.is_up()) {
                (_, true) if host.shutdown.is_some() => ("is shutting down", explain(name)),
                (_, false) if host.shutdown.is_some() => ("has shut down", explain(name)),
                (true, false) => ("is in maintenance, and down", explain(name)),
                (true, true) => ("is in maintenance", format!("muster host uncordon {name}")),
                (false, _) => ("is entering maintenance", explain(name)),
            };
            found.advice(name, format!("host {name} {how}"), command).handling(Handling::Planned);
        }
    }

    /// Members are never moved for this.
    fn unencrypted_host(Platform { state, .. }: &Platform<'_>, found: &mut Found) {
        for (name, _) in
            state.services.iter().filter(|(_, row)| row.parent.is_none() && row.spec.place.encrypted)
        {
            for (id, host) in &state.hosts {
                let Some(why) = not_encrypted(host) else { continue };
                let here = state.members_on(id).map(|(_, member)| member);
                let here =
                    here.filter(|member| member.is_planned() && state.root(&member.slot.service) == name);
                let slots =
                    here.map(|member| member.slot.to_string()).reduce(|all, slot| format!("{all}, {slot}"));
                let Some(slots) = slots else { continue };
                let summary =
                    format!("{name} requires encrypted hosts, but host {} with {slots} is {why}", host.name);
                found
                    .advice(name, summary, "muster host ls")
                    .id(format!("unencrypted-host/{name}/{}", host.name))
                    .details(["see docs/guides/encryption-at-rest.md"]);
            }
        }
    }

    fn not_monitored(platform: &Platform<'_>, found: &mut Found) {
        for (host, why) in bridge::left_out(platform.state) {
            let name = &host.name;
            found
                .advice(name, format!("host {name} sends no metrics, logs or traces"), "muster host ls")
                .details([why]);
        }
    }
);
