//! Kernel settings per bridge, written only where they differ.

use std::path::{Path, PathBuf};

use super::command::run;
use crate::decide::network_problem::Problem;

const BRIDGED: &str = "net/bridge/bridge-nf-call-iptables";

/// Enables forwarding, and on each bridge proxy ARP for the blocks of other hosts.
///
/// Unless `proxy_delay` is 0, the kernel delays each ARP reply by up to 0.8 s, longer than many connect timeouts. It also
/// sends three requests before it reports a member as unreachable; `retrans_time_ms` 100 cuts that from 3.2 s to 0.4 s.
pub fn ensure(bridges: &[String]) -> Vec<Problem> {
    let mut wanted = vec![("net/ipv4/ip_forward".to_owned(), "1")];
    for bridge in bridges {
        wanted.push((format!("net/ipv4/conf/{bridge}/proxy_arp"), "1"));
        wanted.push((format!("net/ipv4/neigh/{bridge}/proxy_delay"), "0"));
        wanted.push((format!("net/ipv4/neigh/{bridge}/retrans_time_ms"), "100"));
    }
    let mut problems = Vec::new();
    for (key, value) in wanted {
        if let Err(error) = set(&key, value) {
            let name = key.replace('/', ".");
            problems.push(Problem::note("net-sysctl", format!("cannot set {name} to {value}: {error}")));
        }
    }
    problems
}

/// Whether frames between two members on one bridge pass the `inet` table. Switches it on if that is possible.
pub async fn bridged_packets_are_filtered() -> bool {
    if set(BRIDGED, "1").is_ok() {
        return true;
    }
    // The file exists only while the module is loaded.
    run("modprobe", &["br_netfilter"], "").await.is_ok() && set(BRIDGED, "1").is_ok()
}

/// Sets a value if it differs. The I/O is synchronous: it returns immediately, and a blocking thread would linger.
pub(super) fn set(key: &str, value: &str) -> std::io::Result<()> {
    let path: PathBuf = Path::new("/proc/sys").join(key);
    if std::fs::read_to_string(&path)?.trim() == value {
        return Ok(());
    }
    std::fs::write(&path, value)
}
