//! Previews and starts the major upgrade of a database.

use muster_core::review::major_upgrade::preview;
use muster_core::state::command::CommandKind;
use muster_core::state::{OperationKind, UpgradeSpec};
use muster_proto::control as pb;
use tonic::{Response, Status};

use super::{Controls, name, view};
use crate::rpc::errors;

impl Controls {
    pub(super) async fn preview_upgrade(
        &self,
        request: pb::UpgradeServiceRequest,
    ) -> Result<Response<pb::View>, Status> {
        Ok(view(&self.upgrade_of(&request).await?))
    }

    pub(super) async fn start_upgrade(
        &self,
        actor: String,
        request: pb::UpgradeServiceRequest,
    ) -> Result<Response<pb::Started>, Status> {
        let state = self.read().await?;
        let reply =
            match Self::stored_reply(&state, request.caller.as_ref()).filter(|it| it.operation.is_some()) {
                Some(reply) => reply,
                None => {
                    let upgrade = self.upgrade_of(&request).await?;
                    let kind = OperationKind::Upgrade(Box::new(UpgradeSpec {
                        to: upgrade.to,
                        rehearse: request.rehearse,
                    }));
                    let start = CommandKind::StartOperation { service: upgrade.service, kind, seen: None };
                    self.propose(actor, request.caller, start).await?
                }
            };
        Ok(Response::new(pb::Started {
            operation: reply.operation.map_or(0, |id| id.0),
            advice: String::new(),
        }))
    }

    async fn upgrade_of(
        &self,
        request: &pb::UpgradeServiceRequest,
    ) -> Result<muster_model::view::MajorUpgradeView, Status> {
        let (state, service) = (self.read().await?, name("service", &request.service)?);
        let row = state.services.get(&service);
        let row = row.ok_or_else(|| Status::not_found(format!("there is no service `{service}`")))?;
        Self::refuse_busy(&state, &service)?;
        preview(&state, (&service, row), &request.to, state.at)
            .map_err(|why| errors::refused(&format!("upgrade {service}"), &why))
    }
}
