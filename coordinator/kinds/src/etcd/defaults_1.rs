//! Everything in which `defaults: 1` differs from the current rendering and behavior (ADR 41).

use crate::kind::defaults::Defaults;

/// The election timers are the same for every `detection`.
pub fn ignores_detection(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}

/// The garbage collector is not told the memory limit.
pub fn lacks_heap_limit(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}

/// The memory limit is 256 MiB, and the quota 512 MiB.
pub fn has_large_quota(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}
