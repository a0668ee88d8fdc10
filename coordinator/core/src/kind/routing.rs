//! What a gateway is rendered from, besides its own spec.

use serde::Serialize;

/// The platform's routes, with their backends and certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Routing {}

impl Routing {
    /// Whether there is nothing to route.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
