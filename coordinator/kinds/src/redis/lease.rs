//! The automatic failover of a replicated service whose members have leases (ADR 64).

use muster_model::plan::{FileSpec, OnChange, Rendered};
use muster_model::time::{Millis, Timestamp};

use super::settings::Settings;
use super::term::{self, NO_PRIMARY};
use super::{master, replicas};
use crate::kind::correction::Severity;
use crate::kind::{Correction, HostLoss, MemberFacts, Part, ServiceFacts, parts};

/// A member with this file in its rendering gets a lease.
const FILE: &str = "/muster/lease";
/// A replica must have been in sync this shortly before the host stopped responding. That covers a slow shutdown, in which the
/// agent and the primary stop long before the network.
const IN_SYNC_WITHIN: Millis = Millis::seconds(120);

pub const CORRECTION: Correction = Correction {
    code: "redis-lease",
    summary: "the primary fails over however its host is lost, and one that is cut off from the other hosts stops serving",
    severity: Severity::Normal,
    is_in: is_leased,
    parts: &[Part::File(FILE)],
};

pub fn is_leased(rendered: &Rendered) -> bool {
    rendered.files.iter().any(|file| file.path == FILE)
}

pub fn file(settings: &Settings) -> Option<FileSpec> {
    let text = "Other hosts renew this server's lease. Without it, the server is cut off from the network.\n";
    settings.is_automatic().then(|| parts::file(FILE, text.to_owned(), 0o444, OnChange::None))
}

/// Whether the old primary's last report, or else the replica's own link, shows that it was in sync.
pub fn was_synced(
    loss: &HostLoss<'_>,
    settings: &Settings,
    old: &MemberFacts,
    replica: &MemberFacts,
) -> bool {
    let is_recent = |at: Timestamp| loss.lost_at.since(at) < IN_SYNC_WITHIN;
    let (address, last) = (term::address(replica, settings), loss.last_seen.get(&old.member));
    if let Some(last) =
        last.filter(|it| it.facts.contains_key(replicas::CONFIRMED) && is_recent(old.host_since))
    {
        return replicas::confirms(last, address);
    }
    term::follows(replica) == Some(term::address(old, settings))
        && (parts::is_ready(replica) || is_recent(replica.seen_since))
}

/// Whether a former primary could still resume its term beside a successor that is about to be promoted. Its lease stays revoked
/// until it has been detached.
pub fn may_resume(service: &ServiceFacts<'_>, old: &MemberFacts) -> bool {
    let Some(recorded) = term::recorded(service).filter(|term| term.member != old.member) else {
        return false;
    };
    let is_awaited = service.members.iter().any(|it| it.member == recorded.member && it.host_up && !it.lost);
    let is_starting = old.seen.as_ref().is_some_and(|seen| seen.running) && term::is_unreported(old);
    is_awaited
        && term::leader(service).is_none()
        && (is_starting || master::was_primary(old, recorded) && term::follows(old) == Some(NO_PRIMARY))
}
