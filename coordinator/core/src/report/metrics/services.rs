//! The series of services and their members.

use std::collections::BTreeSet;

use muster_model::ids::Name;
use muster_model::time::Timestamp;
use muster_model::view::ServiceView;

use super::Samples;
use crate::describe::planned::is_rolling;
use crate::describe::warnings;
use crate::facts::{jobs, kind_of, service_facts, survivability};
use crate::kind::{Kind, ServiceFacts, parts};
use crate::model::program;
use crate::state::{RunEnd, Service, State};
use crate::status::view::{self, Local};

const HEALTH_WORDS: [&str; 7] = ["healthy", "degraded", "critical", "down", "unknown", "creating", "stopped"];

pub fn add(samples: &mut Samples, state: &State, now: Timestamp) {
    let local = Local { now, ..Local::default() };
    for (name, service) in
        state.services.iter().filter(|(_, row)| row.internal.is_none() && row.removing.is_none())
    {
        if jobs::policy(service).is_some() {
            add_job(samples, name, service);
            continue;
        }
        let (view, facts) = (view::service(state, &local, name), service_facts(state, name, now));
        let (Some(view), Some(facts), Some(kind)) = (view, facts, kind_of(service)) else { continue };
        let kind_name = program::kind_name(&service.spec);
        let labels = [("service", name.as_str()), ("kind", kind_name.as_str())];
        let stopped = state.services.get(state.root(name)).is_some_and(|root| root.stopped);
        add_health(samples, labels, &view, stopped);
        add_warnings(samples, state, name);
        if view::awaited(state, name).is_some() {
            continue;
        }
        let mut of = samples.with(&labels);
        let ready = facts.members.iter().filter(|member| parts::is_ready(member)).count();
        of.count("muster_service_members", "Members that the spec asks for.", facts.slots as usize);
        of.count("muster_service_members_ready", "Members that are ready.", ready);
        let help = "Whether a planned operation is in progress on the service, its owner or a child.";
        let is_backing_up = view.backup.as_ref().is_some_and(|backup| backup.planned_stop);
        of.flag("muster_service_rollout", help, is_rolling(state, name) || is_backing_up);
        if let Some(quorum) = quorum(&facts).filter(|_| !stopped && !view.creating) {
            of.count("muster_service_quorum", "Ready members needed for a majority.", quorum);
        }
        if service.parent.is_none() && ready > 0 && !stopped && !view.creating {
            let help = "Hosts whose loss alone would stop writes now.";
            of.count("muster_service_hosts_fatal", help, fatal_hosts(state, kind, &facts));
            let help = "Whether it would survive the loss of any one host if all its members were ready.";
            of.flag("muster_service_redundant", help, is_redundant(state, kind, &facts));
        }
        if service.parent.is_none() && kind.role_moves(&service.spec).is_ok() {
            add_failovers(samples, labels, name, service);
        }
        add_members(samples, kind, &facts);
    }
}

fn add_health(
    samples: &mut Samples,
    [service, kind]: [(&'static str, &str); 2],
    view: &ServiceView,
    stopped: bool,
) {
    let present = match (stopped, view.creating) {
        (true, _) => "stopped".to_owned(),
        (_, true) => "creating".to_owned(),
        _ => view.health.word.to_string(),
    };
    for word in HEALTH_WORDS {
        let mut of = samples.with(&[service, kind, ("health", word)]);
        of.flag("muster_service_health", "1 for the service's present health.", word == present);
    }
    let owner = ("owner", view.owner.as_ref().map_or("", Name::as_str));
    samples.with(&[service, kind, owner]).flag("muster_service_info", "The service's kind and owner.", true);
}

fn add_warnings(samples: &mut Samples, state: &State, name: &Name) {
    let series = warnings::of(state, name)
        .map(|(member, warning)| (member.slot.to_string(), state.host_name(&member.host), warning.code()));
    for (slot, host, code) in series.collect::<BTreeSet<_>>() {
        let mut of =
            samples.with(&[("service", name.as_str()), ("slot", &slot), ("host", &host), ("warning", code)]);
        of.flag("muster_member_warning", "Present while a member has this warning.", true);
    }
}

fn add_job(samples: &mut Samples, name: &Name, service: &Service) {
    let (mut of, last) = (samples.with(&[("service", name.as_str())]), service.job.last.as_ref());
    let failed = last.is_some_and(|last| !last.end.is_success() && last.end != RunEnd::Cancelled);
    of.flag("muster_job_last_run_failed", "Whether the job's last run failed.", failed);
    if let Some(last) = last {
        of.time("muster_job_last_run_timestamp_seconds", "When its last run ended.", last.at);
    }
}

fn add_failovers(samples: &mut Samples, labels: [(&'static str, &str); 2], name: &Name, service: &Service) {
    let (mut of, history) = (samples.with(&labels), &service.primaries);
    of.value("muster_service_failovers_total", "Unplanned changes of a primary.", history.failovers as f64);
    of.value("muster_service_switchovers_total", "Planned changes of a primary.", history.switchovers as f64);
    if let Some(last) = history.last_failover {
        let (from, to) = (format!("{name}/{}", last.from), format!("{name}/{}", last.to));
        let mut of = samples.with(&[labels[0], labels[1], ("from", &from), ("to", &to)]);
        of.time(
            "muster_service_last_failover_timestamp_seconds",
            "When the last failover happened.",
            last.at,
        );
    }
}

fn add_members(samples: &mut Samples, kind: &dyn Kind, facts: &ServiceFacts<'_>) {
    for member in facts.members.iter().filter(|member| member.started) {
        let slot = format!("{}/{}", facts.name, member.slot);
        let labels = [("service", facts.name.as_str()), ("slot", &slot), ("host", member.host_name.as_str())];
        let mut of = samples.with(&labels);
        of.flag(
            "muster_member_ready",
            "Whether the member serves as its role requires.",
            parts::is_ready(member),
        );
        let Some(seen) = &member.seen else { continue };
        of.value("muster_member_restarts_total", "Restarts by its agent.", f64::from(seen.restarts));
        if seen.role.is_some() {
            let leads = kind.leads(facts, member.slot);
            of.flag("muster_member_primary", "Whether it is a primary or leader.", leads);
            if seen.running && !leads {
                of.flag(
                    "muster_member_caught_up",
                    "Whether it replicates without significant lag.",
                    seen.caught_up,
                );
            }
        }
    }
}

/// The members that a majority needs besides the arbitrators that are ready.
fn quorum(facts: &ServiceFacts<'_>) -> Option<usize> {
    if facts.slots < 2 || !["etcd", "mariadb", "nats"].contains(&facts.spec.kind.as_str()) {
        return None;
    }
    let arbitrators = facts.children.get(&parts::known_name("arbitrator"));
    let votes = facts.slots + arbitrators.map_or(0, |child| child.slots);
    let ready = arbitrators.iter().flat_map(|child| &child.members).filter(|member| parts::is_ready(member));
    Some(parts::majority(votes as usize).saturating_sub(ready.count()))
}

fn fatal_hosts(state: &State, kind: &dyn Kind, facts: &ServiceFacts<'_>) -> usize {
    let members = || facts.members.iter().chain(facts.children.values().flat_map(|child| &child.members));
    let fatal = survivability::of_facts(state, kind, facts).stops_writes;
    fatal.keys().filter(|host| members().any(|member| member.host == **host && member.host_up)).count()
}

/// The prediction that `muster plan` makes: from the placement alone.
fn is_redundant(state: &State, kind: &dyn Kind, facts: &ServiceFacts<'_>) -> bool {
    fn forget_health(facts: &mut ServiceFacts<'_>) {
        for member in &mut facts.members {
            (member.host_up, member.seen, member.stopped, member.missing, member.lost) =
                (true, None, false, false, false);
        }
        facts.children.values_mut().for_each(forget_health);
    }
    let mut placed = facts.clone();
    forget_health(&mut placed);
    facts.slots > 1 && survivability::of_facts(state, kind, &placed).stops_writes.is_empty()
}
