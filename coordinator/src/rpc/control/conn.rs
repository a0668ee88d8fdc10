//! `muster conn`: the connections of a service, with passwords and the CA's path filled in.

use muster_core::describe::connection;
use muster_core::kind::CA;
use muster_core::state::State;
use muster_core::status::view::endpoints;
use muster_model::connection::{ConnDetails, ConnectionView};
use muster_model::ids::Name;
use muster_model::view::ConnView;
use muster_proto::control as pb;
use tonic::{Response, Status};

use super::{Controls, name, view};

impl Controls {
    pub(super) fn connections(
        &self,
        state: &State,
        request: &pb::ConnRequest,
    ) -> Result<Response<pb::View>, Status> {
        let service = name("service", &request.service)?;
        let row = state.services.get(&service);
        let row = row.ok_or_else(|| Status::not_found(format!("there is no service `{service}`")))?;
        let user = (!request.user.is_empty()).then_some(request.user.as_str());
        let ca = ca_path(&request.ca)?;
        let mut found = Vec::new();
        for endpoint in endpoints(state, &service, user) {
            let url = self.with_passwords(state, &endpoint.url.replace(CA, ca))?;
            found.push(ConnView { role: endpoint.role, url });
        }
        if found.is_empty() {
            return Err(no_such_user(&service));
        }
        if !request.details {
            return Ok(view(&found));
        }
        let fill = |connection| self.filled(state, connection, ca);
        Ok(view(&ConnDetails {
            kind: muster_core::model::program::kind_name(&row.spec),
            endpoints: found,
            by_name: connection::by_name(state, &service, user, request.read).map(fill).transpose()?,
            published: connection::published(state, &service, user)
                .into_iter()
                .map(fill)
                .collect::<Result<_, _>>()?,
        }))
    }

    /// Replaces the placeholders in all parts.
    pub(super) fn filled(
        &self,
        state: &State,
        mut view: ConnectionView,
        ca: &str,
    ) -> Result<ConnectionView, Status> {
        for value in view.parts.values_mut() {
            *value = self.with_passwords(state, &value.replace(CA, ca))?;
        }
        Ok(view)
    }

    /// Replaces each `${secret:NAME}` in a connection string with the secret's value.
    fn with_passwords(&self, state: &State, text: &str) -> Result<String, Status> {
        let mut parts = text.split("${secret:");
        let mut url = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (name, rest) =
                part.split_once('}').ok_or_else(|| Status::internal("a connection string is malformed"))?;
            let secret = self
                .parts
                .authority
                .open(state, name)
                .map_err(|error| Status::internal(format!("{error:#}")))?;
            url.push_str(&String::from_utf8_lossy(secret.expose()));
            url.push_str(rest);
        }
        Ok(url)
    }
}

/// The path at which the client keeps the CA certificate, as it may stand in a URL.
pub(super) fn ca_path(requested: &str) -> Result<&str, Status> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-%".contains(c);
    if requested.len() > 4096 || !requested.chars().all(plain) {
        return Err(Status::invalid_argument("ca: the path must be URL-encoded and at most 4096 bytes"));
    }
    Ok(if requested.is_empty() { "muster-ca.pem" } else { requested })
}

pub(super) fn no_such_user(service: &Name) -> Status {
    Status::not_found(format!("`{service}` has no connection strings, or none for this user"))
}
