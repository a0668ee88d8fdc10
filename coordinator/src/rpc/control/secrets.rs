//! Sets, reads and deletes the secrets of applications and routes. A service's own passwords are out of reach here.

use muster_core::plan::secrets::removal_refusal;
use muster_core::state::State;
use muster_core::state::command::CommandKind;
use muster_model::ids::Name;
use muster_model::spec::{SECRET_LEN_MAX, SecretSpec, declared_secret};
use muster_proto::control as pb;
use muster_runtime::secret::Secret;
use tonic::{Response, Status};

use super::{Controls, name};
use crate::rpc::errors;
use crate::secrets::generate;

impl Controls {
    pub(super) async fn store_secret(
        &self,
        actor: String,
        request: pb::SetSecretRequest,
    ) -> Result<Response<pb::Changed>, Status> {
        let secret = name("name", &request.name)?;
        let state = self.read_for_secrets().await?;
        if let Some(reply) = Self::stored_reply(&state, request.caller.as_ref()) {
            return Ok(Response::new(pb::Changed { index: reply.index.0 }));
        }
        let value = if request.generate {
            generate(generated(&state, &secret)?).map_err(|error| errors::internal(&error))?
        } else {
            Some(Secret::new(request.value.to_vec()))
        };
        let value = value.filter(|value| (1..=SECRET_LEN_MAX).contains(&value.expose().len()));
        let value =
            value.ok_or_else(|| Status::invalid_argument(format!("value: 1 to {SECRET_LEN_MAX} bytes")))?;
        let (name, authority) = (declared_secret(&secret), &self.parts.authority);
        // A script that sets the same value on every deployment must not restart anything.
        if authority.open(&state, &name).is_ok_and(|present| present.expose() == value.expose()) {
            let action = format!("put secret {name}: unchanged");
            self.propose(actor, None, CommandKind::Audit { action }).await?;
            return Ok(Response::new(pb::Changed { index: 0 }));
        }
        let sealed = authority.sealed(&name, value.expose()).map_err(|error| errors::internal(&error))?;
        let replaces = state.secrets.get(&name).map_or(0, |row| row.version);
        let what = CommandKind::PutSecret { name, sealed, replaces, certificate: None };
        Ok(Response::new(pb::Changed { index: self.propose(actor, request.caller, what).await?.index.0 }))
    }

    pub(super) async fn delete_secret(
        &self,
        actor: String,
        request: pb::SecretRequest,
    ) -> Result<Response<pb::Changed>, Status> {
        let name = name("name", &request.name)?;
        if let Some(why) = removal_refusal(&*self.read_for_secrets().await?, &name) {
            return Err(errors::refused_as("secret-in-use", why));
        }
        let reply = self.propose(actor, request.caller, CommandKind::RemoveSecret { name }).await?;
        Ok(Response::new(pb::Changed { index: reply.index.0 }))
    }

    /// The value leaves only after the audit log has recorded who asked for it.
    pub(super) async fn reveal_secret(
        &self,
        actor: String,
        request: pb::SecretRequest,
    ) -> Result<Response<pb::SecretValue>, Status> {
        let (secret, state) = (&request.name, self.read().await?);
        let name = match secret.split_once('/') {
            Some((service, what)) => of_manifest(&state, &name("name", service)?, &name("name", what)?)?,
            None => {
                let declared = name("name", secret)?;
                generated(&state, &declared)?;
                declared_secret(&declared)
            }
        };
        if !state.secrets.contains_key(&name) {
            return Err(Status::unavailable(format!("secret `{secret}` is still being generated")));
        }
        let value = self.parts.authority.open(&state, &name).map_err(|error| errors::internal(&error))?;
        // Without a caller, so that a repeated request number cannot suppress the entry.
        self.propose(actor, None, CommandKind::Audit { action: format!("read secret {name}") }).await?;
        Ok(Response::new(pb::SecretValue { value: value.expose().clone().into() }))
    }

    async fn read_for_secrets(&self) -> Result<std::sync::Arc<State>, Status> {
        let state = self.read().await?;
        if !state.pins_images() {
            return Err(Status::failed_precondition(
                "secrets need Muster 0.2.0 or later on every coordinator and on at least one host; see `muster upgrade`",
            ));
        }
        Ok(state)
    }
}

/// The stored name of a secret that a catalog service's manifest generates. No other secret of a service can be read.
fn of_manifest(state: &State, service: &Name, secret: &Name) -> Result<String, Status> {
    let program = state.services.get(service).and_then(|row| muster_core::model::program::of(&row.spec));
    if program.is_some_and(|program| program.secrets.iter().any(|known| known.name == *secret)) {
        return Ok(format!("{service}/{secret}"));
    }
    Err(Status::not_found(format!(
        "no manifest generates a secret `{service}/{secret}`; see `muster secret ls`, or `muster conn` for a database's passwords"
    )))
}

/// The declaration of a secret that Muster generates.
fn generated<'a>(state: &'a State, name: &Name) -> Result<&'a SecretSpec, Status> {
    match state.spec().and_then(|spec| spec.secrets.get(name)) {
        None => {
            Err(Status::not_found(format!("the spec declares no secret `{name}`; see `muster secret ls`")))
        }
        Some(secret) if secret.generate.is_none() => Err(errors::refused_as(
            "secret-is-external",
            format!(
                "secret `{name}` is external, so it cannot be read or generated; replace it with `muster secret set {name}`"
            ),
        )),
        Some(secret) => Ok(secret),
    }
}
