//! Lets mesh traffic pass the iptables `raw` table: chain `MUSTER-RAW`, first in `PREROUTING`.
//!
//! Docker 28 drops packets for a container's address there unless they arrive on its bridge or on a trusted interface.
//! It reads `trusted_host_interfaces` only when a network is created, and versions before 28.2 ignore the option, so a
//! network that predates an upgrade trusts nothing. An accept ends only this table; `filter.rs` still applies.

use super::command::{CommandError, run};
use super::filter::Segment;
use super::names::DEVICE;
use crate::decide::network_problem::Problem;

const CHAIN: &str = "MUSTER-RAW";
const JUMP: &str = "PREROUTING -j MUSTER-RAW";

/// Compares and repairs; without segments the chain is removed.
pub async fn ensure(segments: &[Segment]) -> Option<Problem> {
    // A kernel without the table has none of Docker's rules in it. `chain.rs` reports a missing iptables.
    let saved = save().await.ok()?;
    let error = restore(&changes(&saved, segments)?).await.err()?;
    let text = format!("Docker 28 or later may drop traffic between hosts: {error}");
    Some(Problem::note("net-docker-raw", text))
}

/// Whether the chain exists.
pub async fn exists() -> bool {
    save().await.is_ok_and(|saved| has_chain(&saved))
}

/// Removes the chain, and the table if nothing else uses it.
///
/// # Errors
/// The first command that failed.
pub async fn forget() -> Result<(), CommandError> {
    if let Some(input) = changes(&save().await?, &[]) {
        restore(&input).await?;
    }
    if is_unused(&save().await?) {
        // Fails with iptables-legacy, whose tables are built in.
        run("nft", &["delete", "table", "ip", "raw"], "").await.ok();
    }
    Ok(())
}

async fn save() -> Result<String, CommandError> {
    run("iptables-save", &["-t", "raw"], "").await
}

async fn restore(input: &str) -> Result<(), CommandError> {
    run("iptables-restore", &["--noflush", "--wait", "5"], input).await.map(drop)
}

fn has_chain(saved: &str) -> bool {
    saved.lines().any(|line| line.starts_with(&format!(":{CHAIN} ")))
}

/// Only the built-in chains, empty and accepting.
fn is_unused(saved: &str) -> bool {
    let default =
        ["*raw", ":PREROUTING ACCEPT ", ":OUTPUT ACCEPT ", "COMMIT", "# Generated ", "# Completed "];
    saved.lines().all(|line| default.iter().any(|start| line.starts_with(start)))
}

/// Input for `iptables-restore --noflush`, or `None` if nothing differs.
fn changes(saved: &str, segments: &[Segment]) -> Option<String> {
    let rule = |segment: &Segment| {
        let net = segment.subnet.trunc();
        format!("-A {CHAIN} -s {net} -d {net} -i {DEVICE} -j ACCEPT")
    };
    let wanted: Vec<String> = segments.iter().map(rule).collect();
    let of_chain = |chain: &str| -> Vec<&str> {
        saved.lines().filter(|line| line.starts_with(&format!("-A {chain} "))).collect()
    };
    let (prerouting, jump) = (of_chain("PREROUTING"), format!("-A {JUMP}"));
    let jumps = prerouting.iter().filter(|line| **line == jump).count();
    // Naming the chain empties it.
    let start = format!("*raw\n:{CHAIN} - [0:0]\n{}", format!("-D {JUMP}\n").repeat(jumps));
    if wanted.is_empty() {
        return has_chain(saved).then(|| format!("{start}-X {CHAIN}\nCOMMIT\n"));
    }
    let intact = of_chain(CHAIN) == wanted && jumps == 1 && prerouting.first() == Some(&jump.as_str());
    (!intact).then(|| format!("{start}{}\n-I {JUMP}\nCOMMIT\n", wanted.join("\n")))
}

#[cfg(test)]
mod tests {
    use muster_model::spec::Egress;

    use super::*;

    const EMPTY: &str = "*raw\n:PREROUTING ACCEPT [0:0]\n:OUTPUT ACCEPT [0:0]\n";
    const DROP: &str = "-A PREROUTING -d 172.31.10.18/32 ! -i mu-dbnet -j DROP\n";
    const ACCEPT: &str = "-A MUSTER-RAW -s 172.31.10.0/24 -d 172.31.10.0/24 -i muster0 -j ACCEPT\n";

    #[test]
    fn the_jump_is_kept_ahead_of_dockers_drops() {
        let subnet = "172.31.10.0/24".parse().unwrap();
        let segments = [Segment { bridge: "mu-dbnet".into(), subnet, egress: Egress::Deny }];
        let intact = format!("{EMPTY}:{CHAIN} - [0:0]\n-A {JUMP}\n{DROP}{ACCEPT}COMMIT\n");
        assert_eq!(changes(&intact, &segments), None);
        let behind = format!("{EMPTY}:{CHAIN} - [0:0]\n{DROP}-A {JUMP}\n{ACCEPT}COMMIT\n");
        assert_eq!(
            changes(&behind, &segments).unwrap(),
            format!("*raw\n:{CHAIN} - [0:0]\n-D {JUMP}\n{ACCEPT}-I {JUMP}\nCOMMIT\n")
        );
    }

    #[test]
    fn a_table_with_other_rules_or_policies_is_in_use() {
        assert!(is_unused(&format!("{EMPTY}COMMIT\n")));
        assert!(!is_unused(&format!("{EMPTY}{DROP}COMMIT\n")));
        assert!(!is_unused(&EMPTY.replace("OUTPUT ACCEPT", "OUTPUT DROP")));
    }
}
