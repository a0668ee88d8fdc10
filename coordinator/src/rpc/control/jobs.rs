//! Runs a job at an operator's request.

use muster_core::reconcile::run_refusal;
use muster_core::state::State;
use muster_core::state::command::CommandKind;
use muster_model::ids::Name;
use muster_proto::control as pb;
use tonic::{Response, Status};

use super::Controls;
use crate::rpc::errors;

impl Controls {
    /// A run is no operation: it does not hold the app, and the caller follows it in the status.
    pub(super) async fn run_job(
        &self,
        actor: String,
        caller: Option<pb::Caller>,
        state: &State,
        service: Name,
    ) -> Result<Response<pb::Started>, Status> {
        if let Some(why) = run_refusal(state, &service) {
            return Err(errors::refused(&format!("run {service}"), &why));
        }
        self.propose(actor, caller, CommandKind::RunJob { service }).await?;
        Ok(Response::new(pb::Started { operation: 0, advice: String::new() }))
    }
}
