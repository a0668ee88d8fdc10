//! Collects the routes, backends and certificates that a gateway is rendered from.

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;

use crate::kind::routing::Routing;
use crate::state::State;

/// The routing of a gateway; empty for any other service.
pub fn of(_state: &State, _service: &Name, _spec: &ServiceSpec) -> Routing {
    Routing::default()
}
