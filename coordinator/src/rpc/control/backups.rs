//! Requests backups and verifications, and keeps the repository's keys from operators.

use muster_core::facts::backups::policy;
use muster_core::facts::restore::is_unavailable;
use muster_core::model::backup::KIND;
use muster_core::state::command::CommandKind;
use muster_core::state::platform_backup::PlatformBackupChange;
use muster_core::state::{BackupChange, BackupRef, State};
use muster_model::ids::{MemberId, Name};
use muster_model::spec::BACKUP_SERVICE;
use muster_proto::control as pb;
use muster_runtime::identity::Role;
use tonic::{Response, Status};

use super::Controls;
use crate::rpc::errors::refused_as;

/// The longest id of a backup.
const ID_LEN_MAX: usize = 64;

impl Controls {
    /// A backup is no operation: it does not hold the service, and the caller follows it in the status.
    pub(super) async fn back_up(
        &self,
        actor: String,
        request: pb::RequestBackupRequest,
    ) -> Result<Response<pb::Changed>, Status> {
        let state = self.read().await?;
        let index = match Self::stored_reply(&state, request.caller.as_ref()) {
            Some(reply) => reply.index,
            None => self.propose(actor, request.caller.clone(), command(&state, &request)?).await?.index,
        };
        Ok(Response::new(pb::Changed { index: index.0 }))
    }
}

fn command(state: &State, request: &pb::RequestBackupRequest) -> Result<CommandKind, Status> {
    if state.spec().is_none_or(|spec| spec.backup.is_none()) || !state.pins_images() {
        let text = "the platform has no backups; add `backup:` to the spec (docs/guides/backups.md)";
        return Err(refused_as("backups-not-configured", text.to_owned()));
    }
    if request.service.is_empty() && !request.verify {
        return Ok(CommandKind::PlatformBackup(Box::new(PlatformBackupChange::Request)));
    }
    let service = Name::new(request.service.as_str());
    let known = service.ok().and_then(|service| Some((state.services.get(&service)?, service)));
    let (row, service) = known.ok_or_else(|| Status::not_found("there is no such service"))?;
    let Some(policy) = policy(state, &service) else {
        let text = format!("`{service}` is not backed up; `muster plan` lists the data without a backup");
        return Err(refused_as("not-backed-up", text));
    };
    if is_unavailable(state, &service) {
        return Err(refused_as(
            "being-restored",
            format!("`{service}` is being restored, or needs a restore; see `muster status {service}`"),
        ));
    }
    if row.stopped {
        let text = format!("`{service}` is stopped; start it with `muster service start {service}`");
        return Err(refused_as("service-stopped", text));
    }
    let change = match request.verify {
        true => verification(state, &service, &policy.repository, request)?,
        false => BackupChange::Request { full: request.full },
    };
    Ok(CommandKind::RequestBackup { service, change })
}

fn verification(
    state: &State,
    service: &Name,
    repository: &str,
    request: &pb::RequestBackupRequest,
) -> Result<BackupChange, Status> {
    let is_id = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    if request.backup.len() > ID_LEN_MAX || !request.backup.chars().all(is_id) {
        return Err(Status::invalid_argument(format!("backup: not an id; see `muster backup ls {service}`")));
    }
    let row = state.backups.get(service);
    let is_readable = |id: &str| row.and_then(|row| row.lineage(id)).is_some_and(|it| it.is_in(repository));
    let backup = (!request.backup.is_empty())
        .then(|| BackupRef { lineage: request.lineage.clone(), id: request.backup.clone() });
    let newest = row.and_then(|row| row.last.as_ref()).filter(|last| is_readable(&last.lineage));
    match &backup {
        Some(chosen) if !is_readable(&chosen.lineage) => {
            let text = format!(
                "this platform has no record of that backup's lineage; test it with `muster restore {service} --as NEW`"
            );
            Err(refused_as("unknown-lineage", text))
        }
        None if newest.is_none() => Err(refused_as(
            "no-backup",
            format!("`{service}` has no backup yet; run `muster backup run {service}`"),
        )),
        _ => Ok(BackupChange::RequestVerification { backup, awaited: true }),
    }
}

/// Backup containers hold the repository's keys, so an operator may only list the repository there.
pub(super) fn authorize_exec(
    state: &State,
    member: MemberId,
    role: Role,
    argv: &[String],
) -> Result<(), Status> {
    let service = state.members.get(&member).map(|member| &member.slot.service);
    let holds_keys =
        service.and_then(|name| state.services.get(name)).is_some_and(|row| row.spec.kind.as_str() == KIND);
    let only_lists = service.is_some_and(|name| name.as_str() == BACKUP_SERVICE)
        && matches!(argv, [program, verb, ..] if program == "muster-backup" && (verb == "list" || verb == "resolve"));
    if holds_keys && !only_lists && role != Role::Admin {
        return Err(Status::permission_denied(
            "only an admin may read backup keys or run commands in a backup container",
        ));
    }
    Ok(())
}
