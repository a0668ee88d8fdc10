//! `muster data files`: relays a list or an archive of kept data from its host.

use muster_core::describe::kept::{self, Location};
use muster_core::model::backup::KIND;
use muster_core::state::State;
use muster_core::state::command::CommandKind;
use muster_proto::agents::{KeptRead, ProgramRequest};
use muster_proto::control as pb;
use muster_runtime::identity::Role;
use tonic::{Response, Status};

use super::restore::{kept_error, kept_id, optional_slot};
use super::{Controls, Outputs, audited, exec};

/// The longest path, in bytes.
const PATH_LEN_MAX: usize = 4_096;

impl Controls {
    pub(super) async fn read_kept(
        &self,
        actor: String,
        role: Role,
        request: pb::ReadDataRequest,
    ) -> Result<Response<Outputs>, Status> {
        self.require_sessions()?;
        let pb::ReadDataRequest { id, slot, path, archive } = request;
        if path.len() > PATH_LEN_MAX {
            return Err(Status::invalid_argument(format!("path: at most {PATH_LEN_MAX} bytes")));
        }
        let (state, member) = (self.read().await?, optional_slot("slot", &slot)?);
        let found = kept::locate(&state, kept_id(&id)?, member.as_ref());
        let found = found.map_err(|why| kept_error("read the data", &id, &why))?;
        authorize(&state, &found, role)?;
        if !self.parts.sessions.views().contains_key(&found.host) {
            let host = state.host_name(&found.host);
            return Err(Status::unavailable(format!(
                "the agent on {host} is not connected; see `muster status`"
            )));
        }
        let verb = if archive { "copy" } else { "list" };
        let action = format!("{verb} kept data {id} of member {}: /{}", found.member, audited(&path));
        self.propose(actor, None, CommandKind::Audit { action }).await?;
        let unmounted = found.unmounted.map(|name| name.to_string()).unwrap_or_default();
        let kept = Some(KeptRead { since: found.since.0, unmounted, path, archive });
        let request = ProgramRequest { member: found.member.0, kept, ..ProgramRequest::default() };
        Ok(self.relay(tokio_stream::pending(), exec::send(&self.parts, &found.host, request).await?))
    }
}

/// An operator may read the data of the services in which `muster exec` is allowed.
fn authorize(state: &State, found: &Location, role: Role) -> Result<(), Status> {
    let service = found.service.as_ref().and_then(|name| state.services.get(name));
    if role == Role::Admin || service.is_some_and(|row| row.spec.kind.as_str() != KIND) {
        return Ok(());
    }
    Err(Status::permission_denied(
        "only an admin may read the data of a removed service, a backup container or another platform",
    ))
}

#[cfg(test)]
mod tests {
    use muster_model::ids::{HostId, MemberId};
    use muster_model::time::Timestamp;

    use super::*;

    #[test]
    fn only_an_admin_reads_data_without_a_service() {
        let host = HostId::new("0123456789abcdef").unwrap();
        let found =
            Location { host, member: MemberId(1), since: Timestamp(1), unmounted: None, service: None };
        let may_read = |role| authorize(&State::default(), &found, role).is_ok();
        assert_eq!([Role::Operator, Role::Admin].map(may_read), [false, true]);
    }
}
