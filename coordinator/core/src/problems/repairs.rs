//! The automatic repairs that wait: what waits, until when, and the command that ends the wait.

use muster_model::view::{Handling, ProblemType};

use super::check::{Found, Platform, checks};
use crate::facts::copies::Group;
use crate::facts::holds::{FAILOVER_PERIOD, FAILOVERS_MAX, awaited_until, failover_limits};
use crate::facts::{kind_of, service_facts};

const RELEASE: &str = "muster host release-hold";

checks!(
    fn outage_wait(&Platform { state, now, .. }: &Platform<'_>, found: &mut Found) {
        for (id, host) in &state.hosts {
            let Some(until) = awaited_until(state, id).filter(|until| now < *until) else { continue };
            let waiting = state.roles_on(id).into_iter().filter(|name| {
                let standbys = Group::with_standby(state, name, std::slice::from_ref(id));
                let fencing = state.services.get(name).and_then(kind_of).and_then(|kind| kind.fencing());
                standbys.iter().any(|(group, _)| group.is_armed(host.lost_at.unwrap_or(now)).is_ok())
                    || fencing
                        .zip(service_facts(state, name, now))
                        .is_some_and(|(kind, it)| kind.waits_after_outage(&it))
            });
            let waiting = waiting.map(|name| name.to_string()).reduce(|all, name| format!("{all}, {name}"));
            let Some(waiting) = waiting else { continue };
            let (name, left) = (&host.name, until.since(now));
            let summary = format!(
                "host {name} has not returned from the outage, and has the latest writes of {waiting}"
            );
            found
                .problem(ProblemType::RepairDeferred, name, summary, RELEASE)
                .urgent(true)
                .since(host.awaited_since)
                .handling(Handling::Repairing)
                .details([format!("the failover waits another {left} for it; if you release the hold, it fails over now without those writes")]);
        }
    }

    fn failover_limit(&Platform { state, now, .. }: &Platform<'_>, found: &mut Found) {
        for name in state.services.keys() {
            for (cause, until) in failover_limits(state, name, now) {
                let (code, left) = (cause.code(), until.since(now));
                let summary = format!(
                    "{name} has failed over {FAILOVERS_MAX} times within {FAILOVER_PERIOD} for `{code}`"
                );
                let why = format!(
                    "its own load may be the cause, so it does not fail over for this fault in the next {left}, unless you \
                     release the hold"
                );
                found
                    .problem(ProblemType::RepairDeferred, name, summary, RELEASE)
                    .id(format!("failover-limit/{code}/{name}"))
                    .details([why]);
            }
        }
    }

    /// After a recovery of the coordinators, nothing changes on a host until its members are accounted for.
    fn inventory(platform: &Platform<'_>, found: &mut Found) {
        for host in platform.state.hosts.values() {
            let (name, Some(orphans)) = (&host.name, &host.inventory) else { continue };
            if orphans.is_empty() {
                found
                    .advice(
                        name,
                        format!("host {name}: waiting for its inventory after the recovery"),
                        format!("muster explain {name}"),
                    )
                    .handling(Handling::Repairing)
                    .details(["nothing is stopped there until then"]);
                continue;
            }
            let summary =
                format!("host {name}: found members that are not in the spec: {}", orphans.join(", "));
            found.problem(ProblemType::RepairDeferred, name, summary, "muster service adopt NAME").details([
                "nothing is stopped or placed there",
                "adopt a service to keep it; otherwise see docs/troubleshooting/control-plane-recovery.md",
            ]);
        }
    }
);
