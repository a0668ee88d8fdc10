//! Checks of Docker's version and settings.

use ipnet::Ipv4Net;

use super::finding::Finding;
use crate::container::runtime::docker_facts::EngineFacts;

/// Oldest supported API version.
const API_MIN: [u32; 2] = [1, 41];

/// Docker versions that drop traffic from other hosts to containers, and have no option to trust the mesh.
const CLOSED: std::ops::Range<[u32; 2]> = [28, 0]..[28, 2];

/// Oldest upstream runc without the container escape CVE-2024-21626.
const RUNC_MIN: [u32; 3] = [1, 1, 12];

/// Runs all Docker checks. Returns a single failure if Docker does not respond.
pub fn checks(facts: &Result<EngineFacts, String>, socket: &str, subnets: &[Ipv4Net]) -> Vec<Finding> {
    let facts = match facts {
        Ok(facts) => facts,
        Err(error) => {
            let remedy = "install Docker Engine, run `systemctl enable --now docker`, and run `muster-agent \
                 doctor` as root";
            return vec![Finding::fail("engine", format!("{socket}: {error}"), remedy)];
        }
    };
    vec![
        version(facts),
        package(facts),
        live_restore(facts),
        firewall(facts),
        runc(facts),
        pools(facts, subnets),
    ]
}

fn version(facts: &EngineFacts) -> Finding {
    let text = format!("Docker Engine {}, API {}", facts.version, facts.api);
    if numbers(&facts.api) < API_MIN {
        return Finding::fail("engine", text, "upgrade to Docker Engine 20.10 (API 1.41) or newer");
    }
    if CLOSED.contains(&numbers(&facts.version)) {
        let text = format!("{text}: this version drops traffic from members on other hosts");
        return Finding::fail("engine", text, "upgrade to Docker Engine 28.2 or newer");
    }
    Finding::ok("engine", text)
}

fn package(facts: &EngineFacts) -> Finding {
    let check = "package";
    let remedy =
        "install rootful Docker Engine from your distribution (`docker.io`) or from Docker's packages";
    if facts.root.starts_with("/var/snap/") {
        return Finding::fail(
            check,
            "Docker is installed as a snap: it cannot access rendered files or volumes outside its own \
             directories, and restarts whenever the snap is refreshed",
            format!("`snap remove docker`, then {remedy}"),
        );
    }
    if facts.rootless {
        let text = "rootless Docker: its bridges are in a namespace that the mesh and the firewall rules cannot reach";
        return Finding::fail(check, text, remedy);
    }
    Finding::ok(check, format!("rootful, data in {}", facts.root))
}

fn live_restore(facts: &EngineFacts) -> Finding {
    if facts.live_restore {
        return Finding::ok("live-restore", "containers keep running while Docker restarts");
    }
    Finding::warn(
        "live-restore",
        "disabled: upgrading or restarting Docker stops every member on this host",
        r#"add {"live-restore": true} to /etc/docker/daemon.json and run `systemctl reload docker`"#,
    )
}

fn firewall(facts: &EngineFacts) -> Finding {
    if facts.firewall.starts_with("nftables") {
        return Finding::fail(
            "firewall backend",
            "Docker's nftables backend has no DOCKER-USER chain",
            r#"remove "firewall-backend" from /etc/docker/daemon.json and run `systemctl restart docker`"#,
        );
    }
    Finding::ok("firewall backend", if facts.firewall.is_empty() { "iptables" } else { &facts.firewall })
}

fn runc(facts: &EngineFacts) -> Finding {
    if numbers::<3>(&facts.runc) >= RUNC_MIN {
        return Finding::ok("runc", facts.runc.clone());
    }
    Finding::warn(
        "runc",
        format!("{}: upstream versions before 1.1.12 allow a container escape (CVE-2024-21626)", facts.runc),
        "upgrade, or check that your distribution patched its package (`apt changelog runc`)",
    )
}

fn pools(facts: &EngineFacts, subnets: &[Ipv4Net]) -> Finding {
    let clash = |pool: &&Ipv4Net| subnets.iter().any(|net| net.contains(*pool) || pool.contains(net));
    match facts.pools.iter().find(clash) {
        None => Finding::ok("address pools", "Docker's address pools do not overlap the platform's subnets"),
        Some(pool) => Finding::warn(
            "address pools",
            format!(
                "Docker's address pool {pool} overlaps the platform's subnets, so Docker may assign them \
                 to other networks"
            ),
            r#"add {"default-address-pools": [{"base": "10.200.0.0/16", "size": 24}]} to /etc/docker/daemon.json"#,
        ),
    }
}

/// The first `N` components of a version. Missing ones are 0.
fn numbers<const N: usize>(version: &str) -> [u32; N] {
    let mut found = version.split(|c: char| !c.is_ascii_digit()).filter_map(|part| part.parse().ok());
    std::array::from_fn(|_| found.next().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::*;

    fn facts() -> EngineFacts {
        EngineFacts {
            version: "20.10.24".into(),
            api: "1.41".into(),
            live_restore: true,
            firewall: String::new(),
            runc: "1.1.12".into(),
            root: "/var/lib/docker".into(),
            rootless: false,
            pools: vec!["10.200.0.0/16".parse().unwrap()],
            networks: Vec::new(),
        }
    }

    fn verdicts(facts: EngineFacts) -> Vec<(&'static str, Verdict)> {
        let subnets = ["172.31.10.0/24".parse().unwrap()];
        let found = checks(&Ok(facts), "s", &subnets).into_iter();
        found
            .filter(|finding| finding.verdict != Verdict::Ok)
            .map(|finding| (finding.check, finding.verdict))
            .collect()
    }

    #[test]
    fn each_docker_misconfiguration_is_reported() {
        assert_eq!(verdicts(facts()), []);
        let old = EngineFacts { api: "1.9".into(), runc: "1.1.5+ds1".into(), ..facts() };
        assert_eq!(verdicts(old), [("engine", Verdict::Fail), ("runc", Verdict::Warn)]);
        let of = |version: &str| verdicts(EngineFacts { version: version.into(), ..facts() });
        assert_eq!([of("28.0.0"), of("28.1.1")], [[("engine", Verdict::Fail)], [("engine", Verdict::Fail)]]);
        assert_eq!([of("27.5.1"), of("28.2.0"), of("29.0.0")], [[], [], []]);
        let nft = EngineFacts { firewall: "nftables+firewalld".into(), live_restore: false, ..facts() };
        assert_eq!(verdicts(nft), [("live-restore", Verdict::Warn), ("firewall backend", Verdict::Fail)]);
        let snap = EngineFacts { root: "/var/snap/docker/common/var-lib-docker".into(), ..facts() };
        assert_eq!(verdicts(snap), [("package", Verdict::Fail)]);
        assert_eq!(verdicts(EngineFacts { rootless: true, ..facts() }), [("package", Verdict::Fail)]);
        let pools = EngineFacts { pools: vec!["172.16.0.0/12".parse().unwrap()], ..facts() };
        assert_eq!(verdicts(pools), [("address pools", Verdict::Warn)]);
        assert_eq!(checks(&Err("no such file".into()), "s", &[])[0].verdict, Verdict::Fail);
    }
}
