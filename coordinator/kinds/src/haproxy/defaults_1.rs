//! Everything in which `defaults: 1` differs from the current rendering and behavior (ADR 41).

use crate::kind::defaults::Defaults;

/// The default image.
pub fn image(defaults: Defaults) -> Option<&'static str> {
    (defaults == Defaults::V1).then_some(super::IMAGE)
}

/// The template of the configuration, which has a fixed connection limit.
pub fn template(defaults: Defaults) -> Option<&'static str> {
    (defaults == Defaults::V1).then_some(include_str!("haproxy.cfg"))
}

/// The memory limit does not grow with the connections.
pub fn connection_bytes(defaults: Defaults) -> Option<u64> {
    (defaults == Defaults::V1).then_some(0)
}

/// HAProxy admits and ends sessions without `sessions.lua`.
pub fn lacks_session_script(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}
