//! Commands about the certificates, user lists and ACME accounts of gateways.

use super::{Refusal, event, security, unfit};
use crate::state::command::LogMeta;
use crate::state::{RouteSecret, RouteSecretChange, State, secret_is_of};

muster_model::reasons! {
    "route-secret-failed" fn failed(error: &str) => "cannot be obtained: {error}";
    "route-secret-in-use" fn in_use(name: &str) => "secret {name} is still used by a gateway";
}

pub fn change(
    state: &mut State,
    name: &str,
    change: &RouteSecretChange,
    meta: LogMeta,
) -> Result<(), Refusal> {
    match change {
        RouteSecretChange::Store { sealed, certificate, source, label } => {
            let present = state.secrets.get(name).map_or(0, |row| row.version);
            security::put_secret(state, name, sealed, present, certificate.as_ref(), meta)?;
            let row = RouteSecret { source: source.clone(), label: label.clone(), failure: None };
            state.route_secrets.insert(name.to_owned(), row);
        }
        RouteSecretChange::Fail(failure) => {
            state.route_secrets.entry(name.to_owned()).or_default().failure = Some(failure.clone());
            if failure.count == 1 {
                event(state, meta, name, &failed(&failure.error));
            }
        }
        RouteSecretChange::Remove => {
            if state.renders_secret(name) {
                return Err(unfit(&in_use(name)));
            }
            state.secrets.remove(name);
            state.route_secrets.remove(name);
            // A rendering that was computed while the secret existed must not be stored afterwards.
            if let Some((_, gateway)) = state.services.iter_mut().find(|(owner, _)| secret_is_of(name, owner))
            {
                gateway.version = meta.index;
            }
        }
    }
    Ok(())
}
