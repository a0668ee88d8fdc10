//! Everything in which `defaults: 1` differs from the current rendering and behavior (ADR 41).

use muster_model::spec::ServiceSpec;

use super::settings::{Mode, Settings};
use crate::kind::defaults::Defaults;

/// What `plan` offers with `defaults: 2`.
pub fn missing_fixes(spec: &ServiceSpec) -> Vec<&'static str> {
    let rights = "users may also list multipart uploads, tag objects, and read the settings of their buckets";
    let limits = match Settings::of(spec).mode {
        Mode::Distributed => {
            "a slow server no longer interrupts transfers, and excess requests wait in the proxies"
        }
        Mode::Single => "the server refuses excess requests before it runs out of memory",
    };
    vec![rights, limits]
}

/// Neither the proxies nor a single server limit concurrent requests.
pub fn lacks_request_limits(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}

/// A user who does not manage a bucket can at most list, read, write and delete its objects.
pub fn has_basic_rights(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}
