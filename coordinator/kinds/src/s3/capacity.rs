//! How many requests one server can take at once, from its memory and the number of drives.
//!
//! MinIO answers 429 beyond a limit of its own, but an upload needs more than twice the memory that this limit assumes,
//! so uploads exhaust the container first. The limits here stay within both.

use muster_model::spec::ServiceSpec;

use super::render::LIMITS;
use super::settings::Settings;
use crate::kind::parts::{self, MIB};

/// The memory of an idle server.
const IDLE: u64 = 128 * MIB;
/// One buffer of MinIO's pool. An upload holds one for each drive, one for its block, and two to read ahead.
const BUFFER: u64 = 2 * MIB;
/// The measured memory of one download.
const DOWNLOAD: u64 = MIB + MIB / 4;

struct Server {
    /// The soft limit that MinIO gives Go's garbage collector.
    memory: u64,
    drives: u64,
}

impl Server {
    fn of(spec: &ServiceSpec) -> Self {
        let memory = parts::limits(spec, &LIMITS).memory_bytes / 10 * 9;
        Self { memory, drives: u64::from(Settings::of(spec).erasure.total()) }
    }

    /// MinIO's own limit (`cmd/handler-api.go`).
    const fn own_limit(&self) -> u64 {
        self.memory / (self.drives * (MIB + MIB / 32) + BUFFER)
    }

    /// The number of uploads that fit in memory alongside `downloads`.
    const fn uploads_beside(&self, downloads: u64) -> u64 {
        self.memory.saturating_sub(IDLE + downloads * DOWNLOAD) / (BUFFER * (self.drives + 3))
    }
}

fn count(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX).max(1)
}

/// The requests that one server can take if all of them may be uploads.
pub fn requests(spec: &ServiceSpec) -> u32 {
    count(Server::of(spec).uploads_beside(0))
}

/// The uploads and the other requests that one server can take at the same time, if they are counted separately.
pub fn uploads_and_others(spec: &ServiceSpec) -> (u32, u32) {
    let server = Server::of(spec);
    let others = server.own_limit() / 2;
    (count(server.uploads_beside(others)), count(others))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_stay_below_the_servers_own() {
        let usual = Server { memory: 1024 * MIB / 10 * 9, drives: 3 };
        assert_eq!((usual.own_limit(), usual.uploads_beside(0), usual.uploads_beside(90)), (180, 66, 56));
        for (memory, drives) in
            [512, 1024, 65_536].into_iter().flat_map(|mib| (1..=16).map(move |n| (mib, n)))
        {
            let server = Server { memory: memory * MIB / 10 * 9, drives };
            let (own, others) = (server.own_limit(), server.own_limit() / 2);
            let uploads = server.uploads_beside(others);
            assert!(uploads > 0 && uploads + others < own, "{memory} MiB, {drives} drives");
        }
    }
}
