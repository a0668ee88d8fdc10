//! Installs on a host what it lacks: packages, binaries and units. Starts nothing of Muster's.

use anyhow::{Context as _, Result};
use serde::Deserialize;

use super::board::Board;
use super::facts::Facts;
use super::payload::{Binary, GOTATUN, Payload, UNITS};
use super::problem::Problem;
use super::server::Server;
use super::{AGENT, BIN_DIR, COORDINATOR};
use crate::exit::Failure;
use crate::output::clean;
use crate::setup::settings::Settings;
use crate::ssh::remote::{Remote, quote};

/// First line of every script that changes a host: a script of an interrupted command may still be running.
pub(super) const LOCK: &str = "exec 9>/run/muster-setup.lock; flock 9";

/// Something that a host needs.
#[derive(Debug)]
pub struct Package {
    command: &'static str,
    /// Its name in Debian and Ubuntu.
    pub name: &'static str,
    /// Its name for people on other distributions.
    pub description: &'static str,
}

const PACKAGES: [Package; 6] = [
    Package {
        command: "dockerd",
        name: "docker.io",
        description: "Docker Engine (20.10 or later, but not 28.0 or 28.1)",
    },
    Package { command: "docker", name: "docker-cli", description: "the docker command" },
    Package { command: "iptables", name: "iptables", description: "iptables" },
    Package { command: "nft", name: "nftables", description: "nftables" },
    Package { command: "wg", name: "wireguard-tools", description: "wireguard-tools" },
    Package { command: "ip", name: "iproute2", description: "iproute2" },
];

/// Only volume copies and floating addresses need these, so a host without apt may lack them.
const OPTIONAL_PACKAGES: [Package; 2] = [
    Package { command: "rsync", name: "rsync", description: "rsync" },
    Package { command: "arping", name: "iputils-arping", description: "arping of iputils" },
];

/// The packages that a host lacks.
#[must_use]
pub fn missing_packages(facts: &Facts) -> Vec<&'static Package> {
    let optional = OPTIONAL_PACKAGES.iter().filter(|_| facts.tools.contains("apt-get"));
    PACKAGES.iter().chain(optional).filter(|package| !facts.tools.contains(package.command)).collect()
}

/// Makes a host ready to join.
///
/// # Errors
/// A step fails.
pub async fn prepare(server: &Server, payload: &Payload, board: &Board) -> Result<()> {
    let Server { remote, facts, name, .. } = server;
    let binaries = payload.for_host(&remote.label(), facts).map_err(Failure::from)?;
    let missing: Vec<&str> = missing_packages(facts).iter().map(|package| package.name).collect();
    // An interrupted installation may have unpacked every command and configured none.
    let mut script = format!("{LOCK}\n");
    if missing.is_empty() {
        script.push_str("if [ -e /var/log/muster-install.log ]; then dpkg --force-confold --configure -a </dev/null 9>&- || true; fi");
    } else {
        board.working(name, &format!("installing {}", missing.join(", ")));
        script.push_str(&format!("set -- {}\n{}", missing.join(" "), include_str!("packages.sh")));
    }
    remote.run("install packages", &script).await?;
    remote.run("start Docker", "systemctl enable --now docker").await?;
    let has_joined = facts.platforms().next().is_some();
    for binary in binaries.needed(!facts.has_wireguard && !facts.tools.contains(GOTATUN)) {
        match facts.binaries.get(binary.name) {
            Some(digest) if *digest == binary.digest => {}
            // Replacing a binary that runs needs an order and health checks.
            Some(_) if has_joined => {
                board.done(
                    name,
                    &format!("keeps its build of {}; `muster upgrade --ssh` replaces it", binary.name),
                );
            }
            _ => {
                board.working(
                    name,
                    &format!("copying {} ({} MiB)", binary.name, binary.bytes.len().div_ceil(1 << 20)),
                );
                stage(remote, binary).await?;
                activate(remote, binary).await?;
            }
        }
    }
    if !has_joined {
        units(remote).await?;
    }
    Ok(())
}

/// Uploads a binary beside the installed one, and checks that it arrived intact and runs there.
///
/// # Errors
/// The upload failed, the digest differs, or the binary does not run.
pub async fn stage(remote: &Remote, binary: &Binary) -> Result<()> {
    let Binary { name, digest, .. } = binary;
    let script = format!(
        "{LOCK}
        mkdir -p {BIN_DIR}; file={BIN_DIR}/{name}.new; rm -f $file
        trap 'rm -f $file' EXIT
        cat >$file
        echo \"{digest}  $file\" | sha256sum -c --quiet >&2
        chmod 755 $file; sync $file; $file --help >/dev/null
        trap - EXIT"
    );
    remote.run_with_input(&format!("copy {name}"), &script, &binary.bytes).await.map(drop)
}

/// Puts a staged binary in place. A running process keeps the old file.
///
/// # Errors
/// It cannot be renamed.
pub async fn activate(remote: &Remote, binary: &Binary) -> Result<()> {
    let name = binary.name;
    let script = format!("{LOCK}\ncd {BIN_DIR}; mv -f {name}.new {name}");
    remote.run(&format!("install {name}"), &script).await.map(drop)
}

/// Puts a staged binary in place, keeps the earlier one as `NAME.previous`, and restarts its service. The step counts as
/// pending ([`Facts::pending_restarts`]) until [`confirm_restart`].
///
/// # Errors
/// It cannot be renamed, or the service does not start.
pub async fn replace_and_restart(remote: &Remote, binary: &Binary) -> Result<()> {
    let name = binary.name;
    let script = format!(
        "{LOCK}
        cd {BIN_DIR}
        if [ -e {name} ] && [ ! -e {name}.restart ]; then ln -f {name} {name}.previous; fi
        touch {name}.restart; mv -f {name}.new {name}
        systemctl restart {name} 9>&-"
    );
    remote.run(&format!("restart {name}"), &script).await.map(drop)
}

/// Records that the platform was healthy after [`replace_and_restart`].
///
/// # Errors
/// The connection fails.
pub async fn confirm_restart(remote: &Remote, binary: &Binary) -> Result<()> {
    remote.run("finish the step", &format!("rm -f {BIN_DIR}/{}.restart", binary.name)).await.map(drop)
}

/// Writes the units. No service is restarted; a changed unit applies from its next start.
///
/// # Errors
/// They cannot be written or loaded.
pub async fn units(remote: &Remote) -> Result<()> {
    let mut script =
        format!("{LOCK}\nmkdir -p /etc/muster /etc/systemd/system /usr/local/sbin; cd /etc/systemd/system\n");
    for (name, text) in UNITS {
        script.push_str(&format!("printf %s {} >.{name}; sync .{name}; mv -f .{name} {name}\n", quote(text)));
    }
    script.push_str(&format!(
        "ln -sf {BIN_DIR}/{AGENT} {BIN_DIR}/{COORDINATOR} /usr/local/sbin/\nsystemctl daemon-reload"
    ));
    remote.run("install the systemd units", &script).await.map(drop)
}

/// One line of `muster-agent doctor -o json`.
#[derive(Debug, Deserialize)]
struct Finding {
    verdict: String,
    check: String,
    finding: String,
    remedy: String,
}

/// What `muster-agent doctor` finds on a prepared host.
#[derive(Debug, Default)]
pub struct Diagnosis {
    /// Members cannot run there.
    pub failures: Vec<Problem>,
    /// Members run, with a drawback.
    pub warnings: Vec<Problem>,
}

/// Runs the doctor. Without `settings`, the platform's subnets are unknown and a collision is only a warning.
///
/// # Errors
/// The doctor cannot be run.
pub async fn diagnose(server: &Server, settings: Option<&Settings>, needs_mesh: bool) -> Result<Diagnosis> {
    let options = settings.map_or_else(String::new, |settings| {
        let subnets: Vec<String> = settings.subnets().iter().map(ToString::to_string).collect();
        format!(
            "--subnets {} --mesh-port {} --mesh-mtu {}",
            subnets.join(","),
            settings.mesh.port,
            settings.mesh.mtu
        )
    });
    let port = if server.is_coordinator { "" } else { "--coordinator-port 0" };
    // Exit code 1 means that a check failed, which the output tells too.
    let script = format!("{BIN_DIR}/{AGENT} doctor -o json {options} {port} || [ $? = 1 ]");
    let output = server.remote.run("run `muster-agent doctor`", &script).await?;
    let findings: Vec<Finding> = serde_json::from_str(&output)
        .with_context(|| format!("{}: cannot read the output of `muster-agent doctor`", server.name))?;
    let mut diagnosis = Diagnosis::default();
    for found in findings.into_iter().filter(|found| found.verdict != "ok") {
        let is_optional = match found.check.as_str() {
            "wireguard" | "mesh port" => !needs_mesh,
            "subnets" | "uplink" => settings.is_none(),
            _ => false,
        };
        let list = if found.verdict == "fail" && !is_optional {
            &mut diagnosis.failures
        } else {
            &mut diagnosis.warnings
        };
        list.push(Problem::new(
            &server.name,
            &clean(&found.check),
            clean(&found.finding),
            clean(&found.remedy),
        ));
    }
    Ok(diagnosis)
}
