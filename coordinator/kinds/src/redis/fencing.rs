//! Decides whether a lost host is fenced. A cluster then forces an election. In a replicated service with `failover: automatic`,
//! the fence replaces the operator's confirmation, and `succession` promotes a replica as usual.

use muster_model::ids::MemberId;
use muster_model::observed::TaskOutcome;
use muster_model::plan::{OUTAGE_WAIT, Rendered};
use muster_model::reason::Reason;
use muster_model::time::Millis;

use super::defaults_1;
use super::settings::{Mode, Settings};
use super::{Redis, forced_election, lease, reason, replicas, term};
use crate::kind::{Fencing, HostLoss, MemberFacts, Promotion, ServiceFacts, growth, parts};

/// For how long after its host went down a primary's last report shows which replicas are in sync. A primary can outlive its
/// agent, and lose its replicas unnoticed.
pub const REPORT_VALID: Millis = Millis::seconds(15);

impl Fencing for Redis {
    fn needs_successor(&self, loss: &HostLoss<'_>, old: &MemberFacts) -> bool {
        let settings = Settings::of(loss.service.spec);
        loss.service.formed
            && match settings.mode {
                Mode::Cluster if loss.last_seen.contains_key(&old.member) => {
                    forced_election::is_needed(loss, old)
                }
                Mode::Cluster => !forced_election::has_successor(loss, old),
                Mode::Replicated => settings.is_automatic() && is_current_primary(loss.service, old),
                Mode::Single => false,
            }
    }

    fn may_fence(&self, loss: &HostLoss<'_>, primaries: &[MemberId]) -> Result<(), Reason> {
        let (service, settings) = (loss.service, Settings::of(loss.service.spec));
        if defaults_1::lacks_replica_report(settings.defaults) {
            return Err(reason::fence_needs_defaults());
        }
        for old in service.members.iter().filter(|member| primaries.contains(&member.member)) {
            if old.awaited_until.is_some_and(|until| service.now < until) {
                return Err(reason::awaited_after_outage(&parts::title(service, old)));
            }
            if !old.leased && !has_valid_report(service, old) {
                return Err(reason::last_report_outdated(&parts::title(service, old)));
            }
            match settings.mode {
                Mode::Cluster => forced_election::check(loss, settings, old)?,
                Mode::Replicated | Mode::Single => check_replicated(loss, settings, old)?,
            }
        }
        Ok(())
    }

    fn waits_after_outage(&self, service: &ServiceFacts<'_>) -> bool {
        let settings = Settings::of(service.spec);
        settings.mode == Mode::Cluster || settings.is_automatic()
    }

    fn wants_lease(&self, rendered: &Rendered) -> bool {
        lease::is_leased(rendered)
    }

    fn stays_fenced(&self, service: &ServiceFacts<'_>, old: &MemberFacts) -> bool {
        lease::may_resume(service, old)
    }

    /// Replication is asynchronous, so only the fence keeps a client from the old primary.
    fn awaits_clients(&self) -> bool {
        true
    }

    fn promote(
        &self,
        loss: &HostLoss<'_>,
        primaries: &[MemberId],
        answers: &[(String, TaskOutcome)],
    ) -> Promotion {
        let settings = Settings::of(loss.service.spec);
        match settings.mode {
            Mode::Cluster => forced_election::next(loss, settings, primaries, answers),
            // Only the service's procedure records terms, so that there are never two successors.
            Mode::Replicated | Mode::Single => Promotion::Done,
        }
    }
}

/// The wait after a full outage does not age the report, if the host was already silent when the report was still valid.
fn has_valid_report(service: &ServiceFacts<'_>, old: &MemberFacts) -> bool {
    let waited =
        old.awaited_until.filter(|until| until.since(old.host_since).0 < OUTAGE_WAIT.0 + REPORT_VALID.0);
    service.now.since(waited.unwrap_or(old.host_since)) < REPORT_VALID
}

fn is_current_primary(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    growth::founder(service).is_none()
        && term::recorded(service).is_some_and(|term| term.member == member.member)
        && term::leader(service).is_none()
}

fn check_replicated(loss: &HostLoss<'_>, settings: &Settings, old: &MemberFacts) -> Result<(), Reason> {
    let service = loss.service;
    // Safety: no fence separates a primary from the clients on its own host. Without a lease only `min_replicas` stops their
    // writes, and a primary that awaits an update may not have that setting yet.
    let stops_alone = old.leased || settings.min_replicas > 0 && old.current;
    if (loss.has_clients || settings.publish.is_some()) && !stops_alone {
        return Err(reason::clients_beside_primary(&parts::title(service, old)));
    }
    let others = || service.members.iter().filter(|member| member.member != old.member);
    if let Some(unread) = others().find(|member| term::is_unreported(member)) {
        return Err(reason::replica_not_responding(&parts::title(service, unread)));
    }
    let was_synced = |replica: &MemberFacts| {
        let address = term::address(replica, settings);
        let was_confirmed = term::follows(replica) == Some(term::address(old, settings))
            && loss.last_seen.get(&old.member).is_some_and(|last| replicas::confirms(last, address));
        term::is_recent(service, replica)
            && if old.leased { lease::was_synced(loss, settings, old, replica) } else { was_confirmed }
    };
    if !others().any(was_synced) {
        return Err(reason::no_synced_replica(&reason::slot_name(service, old.slot)));
    }
    Ok(())
}

/// Whether a fence may still make the question to an operator unnecessary.
pub fn is_expected(service: &ServiceFacts<'_>, settings: &Settings, old: &MemberFacts) -> bool {
    settings.is_automatic() && !old.host_up && has_valid_report(service, old)
}
