//! Lets Muster's traffic pass Docker's iptables chains through `MUSTER-FWD`, the first jump in `DOCKER-USER`. It only
//! accepts; all drops are in `filter.rs`. The operator's rules in `DOCKER-USER` are preserved.

use std::fmt::Write;

use muster_model::plan::VIRTUAL_ADDRESSES;
use tokio::sync::OnceCell;

use super::command::{CommandError, run};
use super::filter::Segment;
use super::names::DEVICE;
use super::scrape_port;
use crate::decide::network_problem::Problem;

const CHAIN: &str = "MUSTER-FWD";
const JUMP: &str = "-A DOCKER-USER -j MUSTER-FWD";
pub(super) const DOCKER_JUMP: &str = "-A FORWARD -j DOCKER-USER";

/// Compares and repairs; without segments the chain is removed. `input` is from [`scrape_port::wanted`].
pub async fn ensure(segments: &[Segment], input: &[String]) -> Vec<Problem> {
    match repair(segments, input).await {
        Ok(()) => Vec::new(),
        Err(error) => {
            vec![Problem::note("net-docker-user", format!("traffic between hosts may be dropped: {error}"))]
        }
    }
}

/// Whether iptables is iptables-nft. Changing that requires a reboot, so the command runs once.
pub async fn uses_nftables() -> bool {
    static VERSION: OnceCell<String> = OnceCell::const_new();
    let version = VERSION.get_or_try_init(|| run("iptables-save", &["--version"], "")).await;
    version.is_ok_and(|version| version.contains("nf_tables"))
}

/// Removes our chains and the jumps to them.
///
/// # Errors
/// The first command that failed.
pub async fn forget() -> Result<(), CommandError> {
    super::published::forget().await;
    super::ipv6::forget().await;
    repair(&[], &[]).await
}

async fn repair(segments: &[Segment], input: &[String]) -> Result<(), CommandError> {
    let saved = run("iptables-save", &["-t", "filter"], "").await?;
    for input in changes(&saved, segments).into_iter().chain(scrape_port::changes(&saved, input)) {
        run("iptables-restore", &["--noflush", "--wait", "5"], &input).await?;
    }
    Ok(())
}

/// The input for `iptables-restore --noflush`, or `None` if the rules are correct.
fn changes(saved: &str, segments: &[Segment]) -> Option<String> {
    let wanted = rules(segments);
    let prefix = format!("-A {CHAIN} ");
    let there: Vec<&str> = saved.lines().filter(|line| line.starts_with(&prefix)).collect();
    let exists = |chain: &str| saved.lines().any(|line| line.starts_with(&format!(":{chain} ")));
    let jumps = saved.lines().filter(|line| *line == JUMP).count();
    let first = saved.lines().find(|line| line.starts_with("-A DOCKER-USER ")) == Some(JUMP);
    if segments.is_empty() {
        return exists(CHAIN).then(|| {
            let delete = "-D DOCKER-USER -j MUSTER-FWD\n".repeat(jumps);
            format!("*filter\n:{CHAIN} - [0:0]\n{delete}-X {CHAIN}\nCOMMIT\n")
        });
    }
    let passes = saved.lines().any(|line| line == DOCKER_JUMP);
    if there == wanted && exists(CHAIN) && jumps == 1 && first && passes {
        return None;
    }
    // Naming a chain empties it under `--noflush`, so only ours and a missing one are named.
    let mut input = format!("*filter\n:{CHAIN} - [0:0]\n");
    if !exists("DOCKER-USER") {
        input.push_str(":DOCKER-USER - [0:0]\n");
    }
    for rule in &wanted {
        // Writing to a string cannot fail.
        let _ = writeln!(input, "{rule}");
    }
    if !(jumps == 1 && first) {
        input.push_str(&"-D DOCKER-USER -j MUSTER-FWD\n".repeat(jumps));
        input.push_str("-I DOCKER-USER 1 -j MUSTER-FWD\n");
    }
    if !passes {
        // Docker inserts this jump at startup. Without it, DOCKER-USER is skipped and FORWARD's policy drops the traffic.
        input.push_str("-I FORWARD 1 -j DOCKER-USER\n");
    }
    input.push_str("COMMIT\n");
    Some(input)
}

/// The chain's rules as `iptables-save` prints them, so that they can be compared.
fn rules(segments: &[Segment]) -> Vec<String> {
    let of = |segment: &Segment| {
        let (bridge, net) = (&segment.bridge, segment.subnet.trunc());
        [
            format!("-A {CHAIN} -s {net} -d {net} -i {DEVICE} -o {bridge} -j ACCEPT"),
            format!("-A {CHAIN} -s {net} -d {net} -i {bridge} -o {DEVICE} -j ACCEPT"),
            format!("-A {CHAIN} -s {net} -d {net} -i {bridge} -o {bridge} -j ACCEPT"),
        ]
    };
    // A connection to a virtual address can enter on one bridge and leave on another.
    let linked = format!("-A {CHAIN} -m conntrack --ctstate DNAT --ctorigdst {VIRTUAL_ADDRESSES} -j ACCEPT");
    // So can one to a published port of this host.
    let published = format!("-A {CHAIN} -i mu-+ -o mu-+ -m conntrack --ctstate DNAT -j ACCEPT");
    segments.iter().flat_map(of).chain([linked, published]).collect()
}

#[cfg(test)]
mod tests {
    use muster_model::spec::Egress;

    use super::*;

    const DOCKER: &str = "*filter\n:FORWARD DROP [0:0]\n:DOCKER-USER - [0:0]\n-A FORWARD -j DOCKER-USER\n";

    fn segments() -> Vec<Segment> {
        let subnet = "172.31.10.0/24".parse().unwrap();
        vec![Segment { bridge: "mu-dbnet".into(), subnet, egress: Egress::Deny }]
    }

    #[test]
    fn the_jump_comes_first_and_the_operators_rules_survive() {
        let saved =
            format!("{DOCKER}-A DOCKER-USER -s 203.0.113.7/32 -j DROP\n-A DOCKER-USER -j RETURN\nCOMMIT\n");
        let input = changes(&saved, &segments()).unwrap();
        assert_eq!(
            input,
            "*filter\n:MUSTER-FWD - [0:0]\n\
             -A MUSTER-FWD -s 172.31.10.0/24 -d 172.31.10.0/24 -i muster0 -o mu-dbnet -j ACCEPT\n\
             -A MUSTER-FWD -s 172.31.10.0/24 -d 172.31.10.0/24 -i mu-dbnet -o muster0 -j ACCEPT\n\
             -A MUSTER-FWD -s 172.31.10.0/24 -d 172.31.10.0/24 -i mu-dbnet -o mu-dbnet -j ACCEPT\n\
             -A MUSTER-FWD -m conntrack --ctstate DNAT --ctorigdst 169.254.64.0/18 -j ACCEPT\n\
             -A MUSTER-FWD -i mu-+ -o mu-+ -m conntrack --ctstate DNAT -j ACCEPT\n\
             -I DOCKER-USER 1 -j MUSTER-FWD\nCOMMIT\n"
        );
    }

    #[test]
    fn nothing_is_written_when_all_is_there() {
        let rules = rules(&segments()).join("\n");
        let saved =
            format!("{DOCKER}:MUSTER-FWD - [0:0]\n{JUMP}\n-A DOCKER-USER -j RETURN\n{rules}\nCOMMIT\n");
        assert_eq!(changes(&saved, &segments()), None);
        let edited = saved.replace(" -i muster0 -o mu-dbnet", " -o mu-dbnet");
        assert!(changes(&edited, &segments()).is_some());
    }

    #[test]
    fn a_flush_of_all_rules_is_healed_with_the_jump_that_docker_makes() {
        let flushed = "*filter\n:FORWARD DROP [0:0]\n:DOCKER-USER - [0:0]\n:MUSTER-FWD - [0:0]\nCOMMIT\n";
        let input = changes(flushed, &segments()).unwrap();
        assert!(input.contains("-I DOCKER-USER 1 -j MUSTER-FWD\n-I FORWARD 1 -j DOCKER-USER\n"), "{input}");
        assert!(!input.contains(":DOCKER-USER"), "naming it would empty it");
    }

    #[test]
    fn without_networks_only_our_chain_is_removed() {
        assert_eq!(changes(DOCKER, &[]), None);
        let saved = format!("{DOCKER}:MUSTER-FWD - [0:0]\n{JUMP}\n-A DOCKER-USER -j RETURN\nCOMMIT\n");
        let input = changes(&saved, &[]).unwrap();
        assert_eq!(
            input,
            "*filter\n:MUSTER-FWD - [0:0]\n-D DOCKER-USER -j MUSTER-FWD\n-X MUSTER-FWD\nCOMMIT\n"
        );
    }
}
