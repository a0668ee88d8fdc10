//! Keeps the login's cookies from backends, because one session cookie is valid on every host with `login`.
//!
//! The filter is a plugin, which Traefik loads only at start. It therefore depends on a setting that `apply` stores, and
//! upgrading Muster restarts no gateway.

use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_state::model::roles;
use serde_json::{Value, json};

use super::{Settings, login, routes};

/// The setting of a gateway.
pub const KEY: &str = "filter_login_cookies";
const EXPOSED: &str =
    "applications receive the login's session cookie, which is valid on every host with `login`";

/// Turns the filter on in a platform with an identity provider, so that the first route with `login` restarts nothing.
/// Every gateway needs it: browsers send a host's cookies to all of its ports.
pub fn wire(platform: &mut PlatformSpec) {
    if roles::holder(platform, roles::OIDC).is_some() {
        for gateway in platform.services.values_mut().filter(|spec| routes::is_gateway(spec)) {
            gateway.settings.entry(KEY).or_insert(Value::Bool(true));
        }
    }
}

/// Removes the session cookie, its numbered parts and the CSRF cookies.
pub(super) fn middleware() -> Value {
    json!({ "plugin": { "cookies": { "name": login::COOKIE } } })
}

fn is_on(gateway: &ServiceSpec) -> bool {
    Settings::of(gateway).filter_login_cookies
}

/// For `plan`: the gateways that get the filter now, and those that stay without it.
#[must_use]
pub fn warnings(present: Option<&PlatformSpec>, platform: &PlatformSpec) -> Vec<String> {
    let Some((service, _)) = login::service(platform) else { return Vec::new() };
    let with_login = present.filter(|present| login::service(present).is_some());
    let lines = routes::gateways(platform).filter_map(|(name, spec)| {
        let remedy = if is_on(spec) {
            routes::gateways(with_login?).find(|(old_name, old)| *old_name == name && !is_on(old))?;
            format!(
                "this apply stops that with a rolling update of the gateway. To invalidate the cookies that they have \
                 received, then run `muster secret rotate {}/cookie`",
                service.name
            )
        } else if spec.settings.contains_key(KEY) {
            format!("remove `{KEY}: false`")
        } else {
            "apply again when every coordinator runs Muster 0.3.0 or later".to_owned()
        };
        Some(format!("{name}: {EXPOSED}; {remedy}"))
    });
    lines.collect()
}
