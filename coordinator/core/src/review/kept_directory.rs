//! Checks a request to restore a quarantined directory into one slot of an app, before anything is changed.

use muster_model::ids::{HostId, Name, Slot};
use muster_model::plan::Quarantined;
use muster_model::reason::Reason;

use crate::describe::kept;
use crate::facts::{placed_layout, policy_of};
use crate::kinds::{AppVolume, app_volumes};
use crate::reconcile::swap_placement;
use crate::review::restore;
use crate::state::command::{Act, CommandKind};
use crate::state::{DirectoryRecall, OperationKind, Service, State};

muster_model::reasons! {
    "recall-needs-slot" fn needs_slot() => "its service is not known; name a member with `--into SERVICE/N`";
    "recall-service-missing" fn no_service(service: &Name) =>
        "there is no service `{service}`; apply a spec that has it, or name another app's member with `--into SERVICE/N`";
    "recall-not-an-app" fn not_an_app(service: &Name, id: &str) =>
        "{service} is not an app, and one member's directory cannot replace the data of a database; copy its files with \
         `muster data files {id} --copy-to DIR`, or restore a backup";
    "recall-slot-missing" fn no_slot(slot: &Slot) =>
        "there is no member {slot} that can have it; add the member in the spec, or name another with `--into SERVICE/N`";
    "recall-volumes-unmounted" fn not_mounted(service: &Name, volumes: &str) =>
        "{service} mounts none of its volumes ({volumes}); add one to `volumes`, and apply the spec";
    "recall-volumes-missing" fn lacks_volumes(slot: &Slot, volumes: &str, id: &str) =>
        "it lacks {volumes}, which {slot} would get empty; pass `--allow-empty`, or copy files with `muster data files {id}`";
    "recall-host-unfit" fn unfit(slot: &Slot, host: &Name, why: &str) =>
        "{slot} must run on host {host}, which has the data: {why}";
}

/// The command that restores the directory with this id, by default into the slot that it came from.
///
/// # Errors
/// Why it cannot succeed, or would start a volume empty although that is not allowed.
pub fn recall(state: &State, id: &str, into: Option<Slot>, allow_empty: bool) -> Result<CommandKind, Reason> {
    let (host, row, found) = kept::leftover(state, id)?;
    kept::is_readable(state, row)?;
    restore::supported(state)?;
    let is_chosen = into.is_some();
    let mut slot = into.or_else(|| found.slot.clone()).ok_or_else(needs_slot)?;
    let service = state.services.get(&slot.service).ok_or_else(|| no_service(&slot.service))?;
    let volumes = app_volumes(&service.spec).ok_or_else(|| not_an_app(&slot.service, id))?;
    restore::is_free(state, &slot.service, service, &OperationKind::Recall { set: 0 })?;
    if !is_chosen {
        slot.index = slot_on(state, &slot.service, service, host).unwrap_or(slot.index);
    }
    if placed_layout(state, &slot.service).is_none_or(|layout| !layout.indexes().contains(&slot.index)) {
        return Err(no_slot(&slot));
    }
    let missing = missing_volumes(&slot.service, volumes, found)?;
    if !missing.is_empty() && !allow_empty {
        return Err(lacks_volumes(&slot, &missing.join(", "), id));
    }
    let placed = swap_placement(state, &slot.service, slot.index, Some(host));
    let Act::Place { addresses, blocks, .. } = placed.map_err(|why| unfit(&slot, &row.name, &why))? else {
        return Err(no_slot(&slot));
    };
    let (revision, host, member, since) = (service.revision, host.clone(), found.member, found.since);
    Ok(CommandKind::RecallDirectory(Box::new(DirectoryRecall {
        slot,
        revision,
        host,
        member,
        since,
        addresses,
        blocks,
    })))
}

/// The slot that a service with one member per host has on this host.
fn slot_on(state: &State, name: &Name, service: &Service, host: &HostId) -> Option<u32> {
    let mut members = state.members_of(name).into_iter().filter(|_| policy_of(service).per_host);
    members.find(|(_, (_, member))| member.host == *host).map(|(index, _)| index)
}

/// The app's own volumes that the directory does not have; an error if it has none of them.
fn missing_volumes(name: &Name, volumes: &[AppVolume], found: &Quarantined) -> Result<Vec<String>, Reason> {
    let is_filled =
        |volume: &&AppVolume| found.volumes.iter().any(|kept| kept.fills(&volume.name, &volume.path));
    let (filled, missing): (Vec<_>, Vec<_>) =
        volumes.iter().filter(|it| it.from.is_none()).partition(is_filled);
    if filled.is_empty() {
        let titles =
            found.volumes.iter().map(|it| it.image_path.clone().unwrap_or_else(|| format!("`{}`", it.name)));
        return Err(not_mounted(name, &titles.collect::<Vec<_>>().join(", ")));
    }
    Ok(missing.iter().map(|volume| format!("volume `{}`", volume.name)).collect())
}
