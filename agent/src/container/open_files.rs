//! The limit on open files of containers that do not set their own. Docker 29 would give them a soft limit of 1,024.

use std::sync::OnceLock;

use muster_model::plan::Ulimit;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The kernel's default for `fs.nr_open`, and what most installations gave containers before Docker 29.
const WANTED: u64 = 1 << 20;

/// [`WANTED`], or the most that this host allows.
#[must_use]
pub fn limit() -> Ulimit {
    static LIMIT: OnceLock<u64> = OnceLock::new();
    let files = i64::try_from(*LIMIT.get_or_init(allowed)).unwrap_or(i64::MAX);
    Ulimit { soft: files, hard: files }
}

/// A container fails to start with a limit that root cannot set, as in an unprivileged system container. The agent runs as
/// root too, so it tries the limit on itself.
fn allowed() -> u64 {
    let kernel =
        std::fs::read_to_string("/proc/sys/fs/nr_open").ok().and_then(|text| text.trim().parse().ok());
    let own = getrlimit(Resource::Nofile);
    highest(kernel, own.maximum, |files| {
        setrlimit(Resource::Nofile, Rlimit { maximum: Some(files), ..own }).is_ok()
    })
}

fn highest(kernel: Option<u64>, own_hard: Option<u64>, raise: impl FnOnce(u64) -> bool) -> u64 {
    let wanted = kernel.map_or(WANTED, |most| most.min(WANTED));
    own_hard.filter(|hard| *hard < wanted && !raise(wanted)).unwrap_or(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_stays_within_what_the_host_allows() {
        assert_eq!(highest(Some(1 << 30), Some(65_536), |_| true), WANTED);
        assert_eq!(highest(Some(1 << 30), Some(65_536), |_| false), 65_536);
        assert_eq!(highest(Some(200_000), Some(65_536), |_| true), 200_000);
        assert_eq!(highest(None, Some(1 << 30), |_| panic!("the agent's own limit is not lowered")), WANTED);
    }
}
