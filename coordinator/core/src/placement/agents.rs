//! Finds hosts whose agent cannot run a member. Such an agent would get no host plan at all, for any of its members.

use muster_model::capabilities::{Agent, TABLE};
use muster_model::spec::ServiceSpec;
use serde_json::json;

use crate::facts::capabilities::fields_of;
use crate::state::{Host, Member};

/// Whether the host's agent has reported, and does not have this feature.
#[must_use]
pub fn lacks(host: &Host, feature: &str) -> bool {
    !host.facts.agent_version.is_empty() && !host.facts.supports(feature)
}

/// Whether the member's current or pending rendering needs a feature that the host's agent lacks.
#[must_use]
pub fn is_too_old(host: &Host, member: &Member) -> bool {
    member.rendering.iter().chain(&member.pending).any(|rendering| {
        TABLE.iter().any(|row| {
            matches!(row.agent, Agent::Required(feature, needs) if needs(&rendering.rendered) && lacks(host, feature))
        })
    })
}

/// Whether the service has a field, neither `false` nor empty, that needs a feature that the host's agent lacks.
#[must_use]
pub fn ignores_a_field(host: &Host, service: &ServiceSpec) -> bool {
    let rows =
        TABLE.iter().filter(|row| matches!(row.agent, Agent::Required(feature, _) if lacks(host, feature)));
    rows.flat_map(|row| fields_of(row, service))
        .any(|(_, value)| ![json!(false), json!([]), json!({})].contains(&value))
}
