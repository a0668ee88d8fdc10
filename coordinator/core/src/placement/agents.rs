//! Finds hosts whose agent cannot run a member. Such an agent would get no host plan at all, for any of its members.

use muster_model::host_mount::HOST_ACCESS_FEATURE;
use muster_model::network::ALLOW_LISTS_FEATURE;
use muster_model::plan::OPTIONS_FEATURE;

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
        let has_options = !rendering.rendered.options.is_default();
        let has_allow_list = rendering.rendered.ports.iter().any(|port| !port.allow.is_empty());
        (rendering.rendered.has_setup() && lacks(host, muster_model::plan::SETUP_FEATURE))
            || (rendering.rendered.has_ledger() && lacks(host, muster_model::plan::LEDGER_FEATURE))
            || (rendering.rendered.options.needs_host_access() && lacks(host, HOST_ACCESS_FEATURE))
            || (has_options && lacks(host, OPTIONS_FEATURE))
            || (has_allow_list && lacks(host, ALLOW_LISTS_FEATURE))
    })
}
