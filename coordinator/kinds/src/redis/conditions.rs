//! Conditions of single members that lower a service's health, whatever their roles are.

use muster_model::ids::Name;
use muster_model::reason::Reason;
use muster_model::view::{Health, HealthWord};

use super::observe::{AOF_REWRITE_FAILED, CONNECTIONS_LOW, FULL, LACKS_REPLICAS, LIMITED, MASTER};
use super::reason::{self, slot_name};
use super::settings::{Mode, Settings};
use super::{cluster, occupied, replicas, term};
use crate::kind::{MemberFacts, ServiceFacts, parts};

/// Adds the conditions to the health derived from the members' roles.
pub fn add(health: &mut Health, service: &ServiceFacts<'_>, settings: &Settings) {
    let mut at_least = |word: HealthWord, why: Reason| {
        health.word = health.word.max(word);
        health.reasons.push(why);
    };
    let mut report = |name: &str, word: HealthWord, why: fn(&str, &Name) -> Reason| {
        for member in service.members.iter().filter(|member| fact(member, name).is_some()) {
            at_least(word, why(&slot_name(service, member.slot), &member.host_name));
        }
    };
    report(AOF_REWRITE_FAILED, HealthWord::Degraded, reason::aof_rewrite_failed);
    report(FULL, HealthWord::Critical, reason::out_of_memory);
    report(LACKS_REPLICAS, HealthWord::Down, reason::too_few_replicas);
    for member in &service.members {
        let who = parts::title(service, member);
        if occupied::runs_script(member) {
            let is_down = parts::has_role(member, MASTER) && occupied::is_blocked(service, member);
            at_least(
                if is_down { HealthWord::Down } else { HealthWord::Degraded },
                reason::script_running(&who),
            );
        }
        if occupied::lacks_connections(member) {
            at_least(HealthWord::Critical, reason::connections_exhausted(&who, settings.max_clients()));
        } else if fact(member, CONNECTIONS_LOW).is_some() {
            at_least(HealthWord::Degraded, reason::connections_low(&who, settings.max_clients()));
        }
        if let Some(limit) = fact(member, LIMITED) {
            at_least(
                HealthWord::Degraded,
                reason::max_clients_not_applied(&who, limit, settings.max_clients()),
            );
        }
        if let Some(progress) = fact(member, replicas::COPY) {
            at_least(HealthWord::Degraded, reason::sending_full_sync(&who, progress));
        }
    }
    for member in unconfirmed(service, settings) {
        at_least(HealthWord::Degraded, reason::replica_unconfirmed(&parts::title(service, member)));
    }
}

/// The primaries that are out of memory. They stay ready, and Redis itself reports a disk that it needs and cannot write.
pub fn write_failures(service: &ServiceFacts<'_>) -> Vec<Reason> {
    let full = service.members.iter().filter(|member| fact(member, FULL).is_some());
    full.map(|member| reason::out_of_memory(&slot_name(service, member.slot), &member.host_name)).collect()
}

fn fact<'a>(member: &'a MemberFacts, name: &str) -> Option<&'a str> {
    member.seen.as_ref()?.facts.get(name).map(String::as_str)
}

/// Replicas that report a working link, although their primary does not list them as in sync.
pub fn unconfirmed<'a>(service: &'a ServiceFacts<'_>, settings: &Settings) -> Vec<&'a MemberFacts> {
    let mut found: Vec<&MemberFacts> = match (settings.mode, term::leader(service)) {
        (Mode::Cluster, _) => {
            cluster::nodes(service).iter().filter(|node| node.denied).map(|node| node.fact).collect()
        }
        (Mode::Replicated, Some(leader)) => {
            let denied = |m: &&MemberFacts| replicas::denies(leader, term::address(m, settings));
            service.members.iter().filter(|m| !term::is_master(m)).filter(denied).collect()
        }
        _ => Vec::new(),
    };
    found.retain(|member| parts::is_ready(member));
    found
}
