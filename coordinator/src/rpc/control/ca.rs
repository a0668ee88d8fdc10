//! `muster ca`: lists the trusted CAs and starts a rotation.

use muster_core::describe::certificates;
use muster_core::plan::certificates::signed_by_previous_ca;
use muster_core::state::command::CommandKind;
use muster_core::state::{CaFollower, State};
use muster_model::time::Timestamp;
use muster_model::view::{CaLine, CaView, CaWait};
use muster_proto::control as pb;
use muster_runtime::certificate::BACKDATED;
use muster_runtime::certificate::CaFacts;
use tonic::{Response, Status};

use super::{Controls, host_of, view};
use crate::rpc::errors;

/// Most hosts in one call.
const WITHOUT_MAX: usize = 1_000;

impl Controls {
    pub(super) async fn show_ca(&self) -> Result<Response<pb::View>, Status> {
        let state = self.read().await?;
        let cas = CaFacts::all(&self.parts.authority.ca_pem());
        let cas = cas.map_err(|error| Status::internal(error.to_string()))?;
        let rotation = state.ca.as_ref().filter(|ca| ca.rotation.is_some());
        Ok(view(&CaView {
            cas: cas.iter().enumerate().map(|(at, ca)| line(ca, at == 0)).collect(),
            begun: rotation.map(|ca| ca.since),
            rotated: state.ca.as_ref().map(|ca| ca.since),
            waits: rotation.map(|_| waits(&state)).unwrap_or_default(),
            certificates: certificates::all(&state, &crate::status::outside(&self.parts, &state)),
        }))
    }

    pub(super) async fn change_ca(
        &self,
        actor: String,
        request: pb::RotateCaRequest,
    ) -> Result<Response<pb::Changed>, Status> {
        let state = self.read().await?;
        if request.without.is_empty() {
            let what = self.parts.authority.new_ca().map_err(|error| errors::internal(&error))?;
            let reply = self.propose(actor, request.caller, what).await?;
            return Ok(Response::new(pb::Changed { index: reply.index.0 }));
        }
        if request.without.len() > WITHOUT_MAX {
            return Err(Status::invalid_argument(format!("without: at most {WITHOUT_MAX} hosts")));
        }
        let find = |text: &String| host_of(&state, "without", text).map(|(id, _)| id.clone());
        // Resolve all names before changing anything.
        let hosts: Vec<_> = request.without.iter().map(find).collect::<Result<_, _>>()?;
        let mut index = 0;
        for host in hosts {
            // The command is idempotent, so it needs no request ID.
            index = self.propose(actor.clone(), None, CommandKind::CaWithout { host }).await?.index.0;
        }
        Ok(Response::new(pb::Changed { index }))
    }
}

fn line(ca: &CaFacts, signs: bool) -> CaLine {
    CaLine {
        digest: ca.digest.to_string(),
        signs,
        made: Timestamp(ca.not_before.saturating_add(BACKDATED.as_secs()).saturating_mul(1_000)),
        expires: Timestamp(ca.not_after.saturating_mul(1_000)),
    }
}

/// The coordinators, hosts and services that the rotation still waits for.
fn waits(state: &State) -> Vec<CaWait> {
    let one = |follower: &CaFollower| match follower {
        CaFollower::Coordinator(node) => {
            let known = state.coordinators.get(node);
            let name = known.map_or_else(|| node.to_string(), ToString::to_string);
            CaWait {
                what: "coordinator".to_owned(),
                name,
                why: "has no certificate from the new CA yet".to_owned(),
            }
        }
        CaFollower::Host(id) => {
            let down = state.hosts.get(id).is_some_and(|host| !host.is_up());
            let why = if down { "is down" } else { "has no certificate from the new CA yet" };
            CaWait { what: "host".to_owned(), name: state.host_name(id), why: why.to_owned() }
        }
    };
    let service = |name: muster_model::ids::Name| CaWait {
        what: "service".to_owned(),
        name: name.to_string(),
        why: "still presents a certificate from the previous CA".to_owned(),
    };
    let waited: Vec<CaFollower> = state.ca_waits_for();
    waited.iter().map(one).chain(signed_by_previous_ca(state).into_iter().map(service)).collect()
}
