//! Registry logins: sealed secrets that a host receives only for the registries of its own members.

use muster_core::state::command::CommandKind;
use muster_core::state::login_secret;
use muster_core::state::registry_of;
use muster_model::image::pin::RegistryLogin;
use muster_model::image::query::RegistryView;
use muster_model::image::reference::is_registry_host;
use muster_proto::control as pb;
use muster_runtime::secret::Secret;
use tonic::{Response, Status};

use super::{Controls, view};
use crate::rpc::errors;

/// Longest user name and password, in bytes. Cloud registries use tokens and key files of some KiB.
const USERNAME_MAX: usize = 256;
const PASSWORD_MAX: usize = 16 * 1024;

impl Controls {
    pub(super) async fn log_in(
        &self,
        actor: String,
        request: pb::RegistryLoginRequest,
    ) -> Result<Response<pb::Changed>, Status> {
        let pb::RegistryLoginRequest { caller, registry, username, password } = request;
        if !is_registry_host(&registry) {
            return Err(Status::invalid_argument(
                "registry: expected a host name, such as registry.example:5000 or docker.io",
            ));
        }
        if !(1..=USERNAME_MAX).contains(&username.len()) || username.contains(char::is_control) {
            return Err(Status::invalid_argument(format!("username: 1 to {USERNAME_MAX} bytes on one line")));
        }
        if !(1..=PASSWORD_MAX).contains(&password.len()) {
            return Err(Status::invalid_argument(format!("password: 1 to {PASSWORD_MAX} bytes")));
        }
        let name = login_secret(&registry);
        let plain = serde_json::to_vec(&RegistryLogin { username, password });
        let plain = Secret::new(plain.expect("plain data always has a JSON form"));
        let sealed =
            self.parts.authority.sealed(&name, plain.expose()).map_err(|error| errors::internal(&error))?;
        let replaces = self.read().await?.secrets.get(&name).map_or(0, |row| row.version);
        let reply = self
            .propose(actor, caller, CommandKind::PutSecret { name, sealed, replaces, certificate: None })
            .await?;
        Ok(Response::new(pb::Changed { index: reply.index.0 }))
    }

    pub(super) async fn log_out(
        &self,
        actor: String,
        request: pb::RegistryLogoutRequest,
    ) -> Result<Response<pb::Changed>, Status> {
        if !is_registry_host(&request.registry) {
            return Err(Status::invalid_argument(
                "registry: expected a name as shown by `muster registry ls`",
            ));
        }
        if !self.read().await?.pins_images() {
            return Err(Status::failed_precondition(
                "finish the upgrade first: `muster upgrade` lists the remaining steps",
            ));
        }
        let what = CommandKind::RemoveRegistryLogin { registry: request.registry };
        Ok(Response::new(pb::Changed { index: self.propose(actor, request.caller, what).await?.index.0 }))
    }

    pub(super) async fn list_registries(&self) -> Result<Response<pb::View>, Status> {
        let state = self.read().await?;
        let logins = state.secrets.iter().filter_map(|(name, row)| {
            let registry = registry_of(name)?.to_owned();
            let login: RegistryLogin =
                serde_json::from_slice(self.parts.authority.open(&state, name).ok()?.expose()).ok()?;
            Some(RegistryView { registry, username: login.username, changed: row.changed })
        });
        Ok(view(&logins.collect::<Vec<_>>()))
    }
}
