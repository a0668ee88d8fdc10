//! The platform's certificate authority, revocation, and the certificates of gateways.

pub mod acme;
pub mod authority;
pub mod revoked;
pub mod supplied;

use std::time::Duration;

use muster_runtime::ca::LEAF_LIFETIME;

/// The lifetime of certificates: 30 days. Renewal tests override it with `MUSTER_CERTIFICATE_LIFE_S`.
#[must_use]
pub fn certificate_life() -> Duration {
    let value = std::env::var("MUSTER_CERTIFICATE_LIFE_S").ok().and_then(|text| text.parse().ok());
    value.map_or(LEAF_LIFETIME, Duration::from_secs)
}
