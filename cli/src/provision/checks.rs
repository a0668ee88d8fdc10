//! Decides from their facts whether hosts can join a platform. Runs before any host is changed.

use anyhow::Result;
use muster_model::ids::Name;
use muster_model::view::{HostView, Liveness};

use super::facts::Facts;
use super::install::missing_packages;
use super::payload::{Binary, GOTATUN, HostBinaries, Payload};
use super::problem::Problem;
use super::server::Server;
use crate::elf::version_numbers;
use crate::exit::{Exit, Failure};

/// Certificates tolerate an hour. A clock that is minutes off is not synchronized, and will get there.
const CLOCK_OFFSET_MAX_S: u64 = 300;

/// The state after checks that ran before any change.
pub const UNCHANGED: &str = "no host was changed";

/// Checks whose failure would break the platform or a host that belongs to another one.
const MANDATORY: [&str; 4] = ["architecture", "system", "duplicate", "platform"];

/// Fails with a list of all problems that the operator did not skip. `state` says what has been done so far.
///
/// # Errors
/// There is such a problem.
pub fn require_none(problems: Vec<Problem>, skipped: &[String], state: &str) -> Result<()> {
    let counts =
        |problem: &Problem| MANDATORY.contains(&&*problem.check) || !skipped.contains(&problem.check);
    let lines: Vec<String> = (problems.into_iter().filter(counts))
        .map(|Problem { host, check, message, fix }| {
            format!("\n  {host}: {message} [{check}]\n    fix: {}", fix.replace('\n', "\n         "))
        })
        .collect();
    if lines.is_empty() {
        return Ok(());
    }
    let count = if lines.len() == 1 { "1 check".to_owned() } else { format!("{} checks", lines.len()) };
    let failure = Failure::new(Exit::Refused, format!("{count} failed; {state}{}", lines.concat()));
    Err(failure.hint("apply the fixes, then run the same command again").into())
}

/// The platform that hosts are to join.
pub struct Target<'a> {
    pub name: &'a Name,
    /// Its random id; absent if it does not exist yet.
    pub id: Option<&'a str>,
    /// The hosts that it has.
    pub hosts: &'a [HostView],
    /// It will have more than one host.
    pub needs_mesh: bool,
}

/// All problems of all hosts.
#[must_use]
pub fn check(servers: &[Server], payload: &Payload, target: &Target<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (index, server) in servers.iter().enumerate() {
        let (label, facts) = (server.remote.label(), &server.facts);
        let needs_gotatun = !facts.has_wireguard && !facts.tools.contains(GOTATUN);
        problems.extend(compatibility(&label, facts, payload, needs_gotatun));
        problems.extend(system(&label, facts));
        problems.extend(docker(&label, facts));
        if needs_gotatun
            && target.needs_mesh
            && let Ok(HostBinaries { agent, gotatun: None, .. }) = payload.for_host(&label, facts)
        {
            let directory = agent.path.parent().unwrap_or(&agent.path).display();
            let fix = format!(
                "boot a kernel with WireGuard (Linux 5.6 or later), or put the userspace implementation \
                 `gotatun` for {} into {directory} on this machine",
                agent.architecture
            );
            problems.push(Problem::new(&label, "wireguard", "its kernel has no WireGuard", fix));
        }
        problems.extend(duplicate(server, &servers[..index], target));
        problems.extend(membership(&label, facts, target));
    }
    problems
}

/// Whether this installation has binaries that a host can run.
#[must_use]
pub fn compatibility(label: &str, facts: &Facts, payload: &Payload, needs_gotatun: bool) -> Option<Problem> {
    match payload.for_host(label, facts) {
        Ok(binaries) => binaries.needed(needs_gotatun).find_map(|binary| glibc(label, facts, binary)),
        Err(problem) => Some(problem),
    }
}

/// Whether a host's C library is recent enough for a binary.
#[must_use]
pub fn glibc(label: &str, facts: &Facts, binary: &Binary) -> Option<Problem> {
    let path = binary.path.display();
    let required = binary.glibc.as_ref()?;
    let found = facts.glibc.as_deref();
    (version_numbers(found.unwrap_or_default()) < version_numbers(required)).then(|| {
        let found = found.map_or_else(|| "no glibc".to_owned(), |version| format!("glibc {version}"));
        let message = format!("{} has {found}, but {path} needs glibc {required}", facts.system);
        Problem::new(label, "glibc", message, "use a newer distribution there, or build Muster on the host's")
    })
}

fn system(label: &str, facts: &Facts) -> Vec<Problem> {
    let mut problems = Vec::new();
    if !facts.has_systemd {
        let fix = "use a host with systemd; in WSL2, set `systemd=true` under `[boot]` in /etc/wsl.conf";
        problems.push(Problem::new(label, "systemd", "it was not booted with systemd", fix));
    }
    let offset = facts.clock_offset.unsigned_abs();
    if offset > CLOCK_OFFSET_MAX_S {
        let direction = if facts.clock_offset > 0 { "ahead of" } else { "behind" };
        let message = format!("its clock is {offset} s {direction} this machine's");
        let fix = "synchronize both clocks (`timedatectl set-ntp true`): certificates depend on them";
        problems.push(Problem::new(label, "clock", message, fix));
    }
    let missing = missing_packages(facts);
    if !missing.is_empty() && !facts.tools.contains("apt-get") {
        let names: Vec<&str> = missing.iter().map(|package| package.description).collect();
        let message = format!("{} has no apt, so Muster cannot install what is missing", facts.system);
        problems.push(Problem::new(label, "packages", message, format!("install {}", names.join(", "))));
    }
    problems
}

fn docker(label: &str, facts: &Facts) -> Option<Problem> {
    if facts.has_snap_docker {
        let message = "Docker is installed as a snap, which cannot read Muster's files";
        return Some(Problem::new(
            label,
            "package",
            message,
            "`snap remove docker`; Muster then installs docker.io",
        ));
    }
    let version = facts.docker.as_ref()?;
    let (reason, fix) = unsupported_docker(version)?;
    Some(Problem::new(label, "engine", format!("Docker {version} {reason}"), fix))
}

/// Why a version of Docker Engine cannot be used, and how to fix that.
#[must_use]
pub fn unsupported_docker(version: &str) -> Option<(&'static str, &'static str)> {
    Some(match version_numbers(version)[..] {
        [..20, ..] => ("is too old", "upgrade to Docker Engine 20.10 or later"),
        [28, 0 | 1, ..] => {
            ("drops traffic from other hosts to containers", "upgrade to Docker Engine 28.2 or later")
        }
        _ => return None,
    })
}

fn duplicate(server: &Server, earlier: &[Server], target: &Target<'_>) -> Option<Problem> {
    let problem = |message, fix| Some(Problem::new(server.remote.label(), "duplicate", message, fix));
    if let Some(same) = earlier.iter().find(|other| other.facts.machine == server.facts.machine) {
        return problem(
            format!("it is the same machine as {}", same.remote.label()),
            "list it once".to_owned(),
        );
    }
    let own = server.facts.agent.as_ref().map(|agent| &agent.host);
    if let Some(same) = earlier
        .iter()
        .find(|other| own.is_some() && other.facts.agent.as_ref().map(|agent| &agent.host) == own)
    {
        let fix = "run `muster-agent uninstall --yes` on the copy (docs/guides/uninstall.md)".to_owned();
        return problem(format!("its disk is a copy of that of {}", same.remote.label()), fix);
    }
    let listed = earlier.iter().map(|other| (other.remote.label(), &other.name, other.address.to_string()));
    // A host that was registered but never connected is the remainder of an interrupted join, which is repeated.
    let is_other = |view: &&HostView| {
        let is_unfinished = view.facts.memory_bytes == 0 && view.name == server.name;
        Some(&view.id) != own && !(is_unfinished && view.address == server.address.to_string())
    };
    let joined = target.hosts.iter().filter(is_other);
    let joined =
        joined.map(|view| (format!("host {} of the platform", view.name), &view.name, view.address.clone()));
    for (other, name, address) in listed.chain(joined) {
        let (what, value, setting) = match (*name == server.name, address == server.address.to_string()) {
            (true, _) => ("name", name.to_string(), "name=NAME"),
            (_, true) => ("address", address, "address=IP"),
            _ => continue,
        };
        let mut fix = format!("give it its own {what}: {}", server.with_setting(setting));
        if target.hosts.iter().any(|view| view.name == *name && view.liveness == Liveness::Down) {
            fix += &format!("\nif it takes the place of that host, run `muster host replace {name} HOST`");
        }
        return problem(format!("its {what} {value} is also that of {other}"), fix);
    }
    None
}

fn membership(label: &str, facts: &Facts, target: &Target<'_>) -> Option<Problem> {
    let Some((name, _)) = facts.platforms().find(|(name, id)| *name != target.name || Some(*id) != target.id)
    else {
        let agent = facts.agent.as_ref()?;
        let was_removed = !target.hosts.is_empty() && target.hosts.iter().all(|host| host.id != agent.host);
        let message =
            format!("it was removed from this platform as host {}, and its key is revoked", agent.name);
        let fix = "on it, as root: `systemctl disable --now muster-agent muster-mesh && muster-agent uninstall --yes`";
        return was_removed.then(|| Problem::new(label, "platform", message, fix));
    };
    let which = if name == target.name { "another platform that is also named" } else { "platform" };
    let fix = "remove it from that platform and uninstall Muster there (docs/guides/uninstall.md), or use another host";
    Some(Problem::new(label, "platform", format!("it belongs to {which} {name}"), fix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::elf::{Architecture, tests::header};
    use crate::installed::Installation;
    use crate::provision::facts::AgentIdentity;
    use crate::provision::server::tests::server;
    use crate::provision::{AGENT, COORDINATOR};

    fn problems(change: impl FnOnce(&mut Server)) -> Vec<Problem> {
        let binary = |name| Binary {
            glibc: Some("2.34".to_owned()),
            ..Binary::new(name, format!("/opt/{name}").into(), header(62)).unwrap()
        };
        let payload = Payload {
            installation: Installation::at("/opt".into()),
            binaries: vec![binary(AGENT), binary(COORDINATOR)],
        };
        let mut servers = [server(1), server(2)];
        change(&mut servers[1]);
        let name = Name::new("shop").unwrap();
        check(&servers, &payload, &Target { name: &name, id: Some("1"), hosts: &[], needs_mesh: true })
    }

    fn join(server: &mut Server, platform: &str, id: &str) {
        server.facts.agent = Some(AgentIdentity {
            platform_id: id.to_owned(),
            platform_name: Name::new(platform).unwrap(),
            host: muster_model::ids::HostId::new("0123456789abcdef").unwrap(),
            name: server.name.clone(),
        });
    }

    type Change = fn(&mut Server);

    #[test]
    fn each_unfit_host_has_exactly_its_problem() {
        let cases: [(Change, &str, &str); 14] = [
            (|host| host.facts.architecture = Architecture::of(&header(183)), "architecture", "arm64, but"),
            (|host| host.facts.glibc = Some("2.31".to_owned()), "glibc", "needs glibc 2.34"),
            (|host| host.facts.glibc = None, "glibc", "no glibc"),
            (|host| host.facts.has_systemd = false, "systemd", "systemd"),
            (|host| host.facts.clock_offset = -3600, "clock", "3600 s behind"),
            (|host| host.facts.tools.clear(), "packages", "no apt"),
            (|host| host.facts.docker = Some("28.1.1".to_owned()), "engine", "drops traffic"),
            (|host| host.facts.docker = Some("19.03.15".to_owned()), "engine", "too old"),
            (|host| host.facts.has_wireguard = false, "wireguard", "no WireGuard"),
            (|host| host.facts.machine = "1".to_owned(), "duplicate", "same machine"),
            (|host| host.name = server(1).name, "duplicate", "name h1"),
            (|host| host.address = server(1).address, "duplicate", "address 203.0.113.1"),
            (|host| join(host, "blog", "2"), "platform", "platform blog"),
            (|host| join(host, "shop", "2"), "platform", "also named shop"),
        ];
        for (change, check, text) in cases {
            let found = problems(change);
            assert!(
                found.len() == 1 && found[0].check == check && found[0].message.contains(text),
                "{found:?}"
            );
        }
    }

    #[test]
    fn empty_hosts_and_hosts_of_this_platform_pass() {
        assert_eq!(problems(|host| host.facts.docker = Some("28.2.2".to_owned())), []);
        assert_eq!(problems(|host| join(host, "shop", "1")), []);
    }

    #[test]
    fn a_removed_host_must_be_uninstalled_before_it_joins_again() {
        let (mut host, mut view) = (server(1), crate::pages::sample::platform());
        join(&mut host, view.platform.as_str(), "1");
        let problem = |view: &muster_model::view::PlatformView| {
            let target = Target { name: &view.platform, id: Some("1"), hosts: &view.hosts, needs_mesh: true };
            membership("h1", &host.facts, &target)
        };
        view.hosts
            .iter_mut()
            .for_each(|one| one.id = muster_model::ids::HostId::new("ffffffffffffffff").unwrap());
        assert!(problem(&view).unwrap().message.contains("was removed"));
        view.hosts[0].id = host.facts.agent.clone().unwrap().host;
        assert_eq!(problem(&view), None);
    }

    #[test]
    fn only_optional_checks_can_be_skipped() {
        let skip =
            |check: &str| require_none(vec![Problem::new("h", check, "", "")], &[check.to_owned()], "");
        assert!(skip("clock").is_ok());
        assert_eq!(crate::exit::of(&skip("architecture").unwrap_err()), Exit::Refused);
    }
}
