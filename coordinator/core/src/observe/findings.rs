//! Derives a member's warnings and the size of its data from its status.

use muster_model::observed::{FailureCause, MemberStatus};
use muster_model::spec::Size;

use crate::facts::kind_of;
use crate::kind::{monitor, restriction};
use crate::model::findings::Findings;
use crate::state::format::FORMAT_5;
use crate::state::{Member, State};

/// The code of the warning that a process was killed for lack of memory.
pub const OUT_OF_MEMORY: &str = "out-of-memory";

muster_model::reasons! {
    "out-of-memory" fn out_of_memory(limit: Size) =>
        "a process was killed for lack of memory; the container's limit is {limit}, set by `resources.memory`";
}

/// Empty before state format 5.
pub fn of(state: &State, member: &Member, status: &MemberStatus) -> Findings {
    let service = state.services.get(&member.slot.service).filter(|_| state.format >= FORMAT_5);
    let Some(kind) = service.and_then(kind_of) else { return Findings::default() };
    let was_killed = status.failures.iter().any(|failure| {
        matches!(failure.cause, FailureCause::OutOfMemory | FailureCause::Exited { out_of_memory: true, .. })
    });
    let present =
        member.rendering.as_ref().filter(|it| was_killed && it.container_hash == status.container_hash);
    let mut findings = Findings::default();
    findings.warnings.extend(present.map(|it| out_of_memory(Size(it.rendered.limits.memory_bytes))));
    findings.warnings.extend(kind.restriction().into_iter().flat_map(|it| restriction::warnings(it, status)));
    if let Some(kind) = kind.monitor() {
        let stored = member.observed.as_ref().and_then(|seen| seen.findings.usage);
        findings.warnings.extend(kind.warnings(status));
        findings.usage = monitor::rounded(stored, kind.usage(status));
    }
    findings
}
