//! Restores, and the data that is kept on hosts.

use std::time::Duration;

use muster_core::describe::kept;
use muster_core::review::kept_directory;
use muster_core::review::restore::{self, Accepted, Request};
use muster_core::spec::spec_file::Options;
use muster_core::spec::validate::check;
use muster_core::state::State;
use muster_core::state::command::{CommandKind, Reply};
use muster_model::backup::Source;
use muster_model::ids::Slot;
use muster_model::reason::Reason;
use muster_model::view::Diagnostic;
use muster_proto::control as pb;
use muster_spec::{Parsed, Places, plain};
use tonic::{Response, Status};

use super::{Controls, name};
use crate::rpc::errors;

/// The longest id of a lineage, a backup or kept data, in bytes.
const ID_LEN_MAX: usize = 128;
/// A host reports a kept directory a second or two after its member has left.
const REPORT_POLLS: u32 = 16;
const POLL: Duration = Duration::from_millis(250);

impl Controls {
    pub(super) async fn start_restore(
        &self,
        actor: String,
        request: pb::RestoreRequest,
    ) -> Result<Response<pb::Started>, Status> {
        let state = self.read().await?;
        if let Some(reply) = Self::stored_reply(&state, request.caller.as_ref()) {
            return Ok(started(&reply, String::new()));
        }
        let service = name("service", &request.service)?;
        if request.empty {
            let reply = self.propose(actor, request.caller, CommandKind::StartEmpty { service }).await?;
            return Ok(started(&reply, String::new()));
        }
        let as_name = (!request.as_name.is_empty()).then(|| name("as", &request.as_name)).transpose()?;
        let action = format!("restore {service}");
        let asked = Request {
            service,
            as_name,
            source: source(&request.source_json)?,
            confirm_lost: request.confirm_lost,
        };
        let accepted = restore::restore(&state, asked, self.now(&state))
            .map_err(|why| errors::refused(&action, &why))?;
        self.start_swap(actor, request.caller, &state, accepted).await
    }

    pub(super) async fn recall(
        &self,
        actor: String,
        request: pb::KeptRequest,
    ) -> Result<Response<pb::Started>, Status> {
        let state = self.read().await?;
        if let Some(reply) = Self::stored_reply(&state, request.caller.as_ref()) {
            return Ok(started(&reply, String::new()));
        }
        let (id, mut state) = (kept_id(&request.id)?, state);
        let into = optional_slot("into", &request.into)?;
        if id.contains('/') {
            let what = kept_directory::recall(&state, id, into, request.allow_empty);
            let what = what.map_err(|why| kept_error("bring the data back", id, &why))?;
            return Ok(started(&self.propose(actor, request.caller, what).await?, String::new()));
        }
        if into.is_some() {
            return Err(Status::invalid_argument(
                "into: a set can only return to the members that it came from",
            ));
        }
        for _ in 0..REPORT_POLLS {
            if !restore::is_misplaced(&state, id) {
                break;
            }
            tokio::time::sleep(POLL).await;
            state = self.parts.replica.state();
        }
        let accepted = restore::recall(&state, id);
        let accepted = accepted.map_err(|why| errors::refused("bring the data back", &why))?;
        self.start_swap(actor, request.caller, &state, accepted).await
    }

    pub(super) async fn discard(
        &self,
        actor: String,
        request: pb::KeptRequest,
    ) -> Result<Response<pb::Changed>, Status> {
        let state = self.read().await?;
        if let Some(reply) = Self::stored_reply(&state, request.caller.as_ref()) {
            return Ok(Response::new(pb::Changed { index: reply.index.0 }));
        }
        let what = deletion(&state, &request.id)?;
        let reply = self.propose(actor, request.caller, what).await?;
        Ok(Response::new(pb::Changed { index: reply.index.0 }))
    }

    pub(super) async fn dismiss(
        &self,
        actor: String,
        request: pb::DismissDataRequest,
    ) -> Result<Response<pb::Changed>, Status> {
        let service = name("service", &request.service)?;
        if self.read().await?.format < muster_core::state::format::FORMAT_5 {
            return Err(Status::failed_precondition(
                "this needs Muster 0.4.0 on every coordinator: run `muster upgrade`",
            ));
        }
        let reply = self.propose(actor, request.caller, CommandKind::DismissLeftBehind { service }).await?;
        Ok(Response::new(pb::Changed { index: reply.index.0 }))
    }

    /// Validates the spec that the request leads to, and starts its operation.
    async fn start_swap(
        &self,
        actor: String,
        caller: Option<pb::Caller>,
        state: &State,
        accepted: Accepted,
    ) -> Result<Response<pb::Started>, Status> {
        let (service, mut advice) = (&accepted.service, String::new());
        if let Some(spec) = accepted.spec.clone() {
            let checked =
                check(Parsed { spec, places: Places::default() }, &Options::of(state)).map_err(invalid)?;
            match state.services.get(service) {
                // A plan would refuse the older version, which is right for the present data but not for the kept one.
                Some(row) if checked.spec.services.get(service) != Some(&*row.spec) => {
                    advice =
                        format!("`{service}` gets its earlier settings back: change your spec file to match");
                }
                Some(_) => {}
                None => {
                    let (_, plan) = self.plan_of(|_| Ok(checked)).await.map_err(invalid)?;
                    if let Some(refusal) = plan.refusals.first() {
                        return Err(Status::failed_precondition(format!(
                            "{}; {}",
                            refusal.message, refusal.help
                        )));
                    }
                    advice = format!(
                        "add `{service}` to your spec file, or remove the service, before the next apply"
                    );
                }
            }
        }
        let reply = self.propose(actor, caller, accepted.command(state)).await?;
        Ok(started(&reply, advice))
    }
}

/// The command that deletes data on the hosts or, for `SERVICE@LINEAGE`, backups in the repository.
fn deletion(state: &State, id: &str) -> Result<CommandKind, Status> {
    if let Some((service, lineage)) = id.split_once('@').filter(|(_, lineage)| is_id(lineage)) {
        let command = restore::discard_lineage(state, name("service", service)?, lineage);
        return command.map_err(|why| errors::refused("delete the backups", &why));
    }
    kept::discard(state, kept_id(id)?).map_err(|why| kept_error("delete the data", id, &why))
}

/// The error of an action on the kept data with this id.
pub(super) fn kept_error(action: &str, id: &str, why: &Reason) -> Status {
    if *why == kept::unknown(id) { Status::not_found(why.to_string()) } else { errors::refused(action, why) }
}

pub(super) fn optional_slot(field: &str, text: &str) -> Result<Option<Slot>, Status> {
    let slot = (!text.is_empty()).then(|| text.parse()).transpose();
    slot.map_err(|_| Status::invalid_argument(format!("{field}: write SERVICE/N, such as wiki/1")))
}

fn started(reply: &Reply, advice: String) -> Response<pb::Started> {
    Response::new(pb::Started { operation: reply.operation.unwrap_or_default().0, advice })
}

fn invalid(found: Vec<Diagnostic>) -> Status {
    errors::error_list(
        found.into_iter().map(|it| format!("{}: {}; {}", it.path, it.message, it.help)).collect::<Vec<_>>(),
    )
}

/// Ids become paths in the repository and arguments of its tools.
fn is_id(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    text.len() <= ID_LEN_MAX
        && text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(is_allowed)
}

pub(super) fn kept_id(id: &str) -> Result<&str, Status> {
    let valid = id.splitn(2, '/').all(is_id);
    valid
        .then_some(id)
        .ok_or_else(|| Status::invalid_argument("id: give one of the ids that `muster data ls` shows"))
}

fn source(json: &[u8]) -> Result<Source, Status> {
    let source: Source = serde_json::from_slice(json)
        .map_err(|error| Status::invalid_argument(format!("source: {}", plain(&error.to_string()))))?;
    if !is_id(&source.lineage) || !source.backup.as_deref().is_none_or(is_id) {
        return Err(Status::invalid_argument(
            "source: give a lineage and a backup as `muster backup ls` shows them",
        ));
    }
    Ok(source)
}
