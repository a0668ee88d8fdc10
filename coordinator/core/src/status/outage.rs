//! Explains why a database has had no primary for a minute, and how to end the outage.

use muster_model::ids::{Name, OperationId};
use muster_model::reason::{Reason, Signal};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::Scheduling;

use crate::facts::{backups, kind_of, service_facts};
use crate::kind::parts::has_log;
use crate::kind::{MemberFacts, ServiceFacts, why_not_ready};
use crate::state::{OperationKind, Primaries, State};

/// Every automatic failover takes less.
const REPORTED_AFTER: Millis = Millis::seconds(60);

muster_model::reasons! {
    "primary-outage" fn outage(cause: &Reason, recovery: &Reason) =>
        "no working primary for over a minute: {cause}. To end the outage, {recovery}";
    "recover-by-confirmation" fn confirm(operation: OperationId, hint: &str) => "answer operation {operation}: {hint}";
    "recover-by-uncordon" fn uncordon(host: &Name) => "run `muster host uncordon {host}`, which loses nothing";
    "recover-by-host" fn start_host(host: &Name, otherwise: &Reason) =>
        "start {host}, or run `systemctl restart muster-agent` there, which loses nothing; if it is permanently lost, \
         {otherwise}";
    "recover-by-repair" fn repair_host(host: &Name, fault: &str, otherwise: &Reason) =>
        "repair {host} ({fault}), which loses nothing; if it is permanently lost, {otherwise}";
    "recover-by-start" fn unblock(member: &str) => "fix what keeps {member} from starting; see `muster explain {member}`";
    "recover-by-disk" fn mount_disk(host: &Name, otherwise: &Reason) =>
        "mount the data directory on {host} again, which loses nothing; if it is permanently lost, {otherwise}";
    "recover-by-restore" fn restore(service: &Name) =>
        "run `muster restore {service} --confirm-lost`, which loses the writes that were not backed up";
    "recover-by-recreation" fn recreate(service: &Name) =>
        "use `muster service remove {service} --keep-data` and create it again as in \
         docs/troubleshooting/lost-host.md; it has no backup, so it starts empty";
    "recover-from-replicas" fn use_replicas() =>
        "follow docs/troubleshooting/lost-host.md; writes that no other member received are then lost";
    "recover-by-restart" fn restart(member: &str, container: &str, host: &Name) =>
        "fix the error in `muster logs {member}`, or run `docker restart {container}` on {host} if the server hangs, \
         which loses only writes that are not on disk";
}

/// One reason for each shard of the service that is in such an outage.
pub fn reasons(state: &State, name: &Name, now: Timestamp) -> Vec<Reason> {
    let Some(service) = state.services.get(name) else { return Vec::new() };
    let is_planned = state.holder(name).is_some_and(|(_, operation)| {
        matches!(
            operation.kind,
            OperationKind::Restore(_) | OperationKind::Recall { .. } | OperationKind::Upgrade(_)
        )
    });
    let vacant = service.primaries.vacant_since.iter();
    let lasting = vacant.filter(|(_, since)| !is_planned && now.since(**since) >= REPORTED_AFTER);
    let explained = lasting.filter_map(|(shard, _)| {
        let facts = service_facts(state, name, now)?;
        let mut members: Vec<&MemberFacts> =
            facts.members.iter().filter(|member| Primaries::shard(member.slot) == *shard).collect();
        members.sort_by_key(|member| !service.primaries.includes(member.slot));
        let last_primary = *members.first()?;
        let (cause, recovery) = question(state, name)
            .or_else(|| kind_of(service)?.failover()?.manual_failover(&facts, last_primary))
            .unwrap_or_else(|| bring_back(state, &facts, last_primary, &members));
        Some(outage(&cause, &recovery))
    });
    let mut reasons: Vec<Reason> = explained.collect();
    reasons.dedup();
    reasons
}

/// The confirmation that a failover waits for. Its hint names the command and the loss.
fn question(state: &State, name: &Name) -> Option<(Reason, Reason)> {
    let (id, operation) = state.holder(name)?;
    let pause = operation.needs_operator.as_ref()?;
    (pause.signal(id) == Some(Signal::NeedsConfirmation))
        .then(|| (pause.reason.clone(), confirm(id, &pause.remedy)))
}

/// The member to bring back: a missing one of the shard or of a child service with data, or else the last primary.
fn bring_back(
    state: &State,
    service: &ServiceFacts<'_>,
    last_primary: &MemberFacts,
    shard: &[&MemberFacts],
) -> (Reason, Reason) {
    let is_missing = |member: &MemberFacts| !member.host_up || member.lost;
    let of_children = service.children.values().flat_map(|child| {
        child.members.iter().filter(|member| member.had_data).map(move |member| (child, member))
    });
    let mut needed = shard.iter().map(|member| (service, *member)).chain(of_children);
    let Some((owner, missing)) = needed.find(|(_, member)| is_missing(member)) else {
        let MemberFacts { slot, member, host_name, .. } = last_primary;
        let (title, container) =
            (format!("{}/{slot}", service.name), format!("muster-{}-{slot}-m{member}", service.name));
        let recovery =
            if has_log(last_primary) { restart(&title, &container, host_name) } else { unblock(&title) };
        return (why_not_ready(service, last_primary), recovery);
    };
    let otherwise = if !shard.iter().all(|member| is_missing(member)) {
        use_replicas()
    } else if backups::policy(state, service.name).is_some() {
        restore(service.name)
    } else {
        recreate(service.name)
    };
    let recovery = match missing {
        MemberFacts { lost: true, host_name, .. } => mount_disk(host_name, &otherwise),
        MemberFacts { scheduling: Scheduling::Maintenance, host_name, .. } => uncordon(host_name),
        // The agent of an impaired host is running.
        MemberFacts { host, host_name, .. } => {
            match state.hosts.get(host).and_then(|it| it.impaired.as_ref()) {
                Some(impaired) => repair_host(host_name, impaired.cause.text(), &otherwise),
                None => start_host(host_name, &otherwise),
            }
        }
    };
    (why_not_ready(owner, missing), recovery)
}
