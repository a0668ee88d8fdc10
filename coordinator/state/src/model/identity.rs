//! The clients of the platform's OpenID Connect provider: services with the setting `oidc`.

use muster_model::ids::Name;
use muster_model::spec::PlatformSpec;
use serde_json::{Value, json};

use super::roles;

/// The setting.
pub const KEY: &str = "oidc";
/// Its field that [`wire`] sets to the service's name. The jobs of an app inherit it, and so share the app's client.
pub const CLIENT_ID: &str = "client_id";
/// Its field that [`wire`] sets to the provider's name.
pub const PROVIDER: &str = "provider";

/// The client of one service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Client {
    /// The client id.
    pub id: String,
    /// The stored name of its secret.
    pub secret: String,
    /// The provider's public issuer URL.
    pub issuer: String,
}

/// The stored name of a client's secret. It belongs to the provider, as a user's password belongs to a database.
#[must_use]
pub fn client_secret(provider: &Name, service: &Name) -> String {
    format!("{provider}/client-{service}")
}

/// The client of a service; absent if the platform has no provider.
#[must_use]
pub fn client(platform: &PlatformSpec, service: &Name) -> Option<Client> {
    let provider = roles::holder(platform, roles::OIDC)?;
    Some(Client {
        id: service.to_string(),
        secret: client_secret(provider.name, service),
        issuer: provider.exports["issuer"].as_str()?.to_owned(),
    })
}

/// Gives every client its id, and adds the provider to its `uses`, so that the provider's name resolves. Repeating it
/// changes nothing.
pub fn wire(platform: &mut PlatformSpec) {
    let Some(provider) = roles::holder(platform, roles::OIDC).map(|holder| holder.name.clone()) else {
        return;
    };
    let is_provider = |entry: &Value| entry.get("service").unwrap_or(entry) == provider.as_str();
    for (name, service) in platform.services.iter_mut().filter(|(_, spec)| spec.settings.contains_key(KEY)) {
        if service.settings[KEY] == true {
            service.settings.insert(KEY.to_owned(), json!({}));
        }
        let Some(client) = service.settings.get_mut(KEY).and_then(Value::as_object_mut) else { continue };
        client.entry(CLIENT_ID).or_insert_with(|| name.as_str().into());
        client.entry(PROVIDER).or_insert_with(|| provider.as_str().into());
        let uses = service.settings.entry("uses").or_insert_with(|| json!([]));
        if let Some(uses) = uses.as_array_mut().filter(|uses| !uses.iter().any(is_provider)) {
            uses.push(json!({ "service": provider }));
        }
    }
}
