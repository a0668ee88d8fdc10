//! Docker Swarm, tuned for speed: one-second heartbeats, no restart or update delay, and no registry lookups. It has one
//! manager and two workers.

use std::time::Duration;

use anyhow::{Result, ensure};
use muster_testbed::Testbed;

use super::engines::{Fleet, program};
use super::{LONGEST, MEMBERS, Side};
use crate::clock::wait;
use crate::platform::{Platform, exec};

const SERVICE: &str = "bench";
/// An overlay network, so that tasks reach each other by name across hosts, as Muster's members do.
pub const NETWORK: &str = "bench-net";
const CALL: Duration = Duration::from_secs(60);

pub struct Swarm {
    pub testbed: Testbed,
    fleet: Fleet,
}

impl Swarm {
    /// # Errors
    /// It does not come up.
    pub fn up(platform: &Platform) -> Result<Self> {
        let testbed = super::another_testbed(platform, 's')?;
        let hosts = testbed.up(3)?;
        let swarm = Self { testbed, fleet: Fleet { hosts } };
        swarm.form()?;
        Ok(swarm)
    }

    pub fn manager(&self, words: &[&str]) -> Result<String> {
        self.fleet.hosts[0].docker(words, CALL)
    }

    fn form(&self) -> Result<()> {
        for host in &self.fleet.hosts {
            // Swarm mode is incompatible with `live-restore`.
            exec(
                host,
                &[
                    "sed",
                    "-i",
                    "s/\"live-restore\": true/\"live-restore\": false/",
                    "/etc/docker/daemon.json",
                ],
            )?;
            host.unit_restart("docker")?;
            host.wait_for_engine()?;
        }
        let address = self.fleet.hosts[0].address().to_string();
        self.manager(&["swarm", "init", "--advertise-addr", &address])?;
        self.manager(&["swarm", "update", "--dispatcher-heartbeat", "1s"])?;
        let token = self.manager(&["swarm", "join-token", "-q", "worker"])?;
        let manager = format!("{address}:2377");
        for host in &self.fleet.hosts[1..] {
            let own = host.address().to_string();
            host.docker(
                &["swarm", "join", "--advertise-addr", &own, "--token", token.trim(), &manager],
                CALL,
            )?;
        }
        self.manager(&["network", "create", "--driver", "overlay", NETWORK])?;
        self.rejoined()
    }

    /// Removes its hosts.
    ///
    /// # Errors
    /// They cannot be removed.
    pub fn down(&self) -> Result<()> {
        self.testbed.down(false, true)
    }
}

impl Side for Swarm {
    const NAME: &str = "swarm";

    fn fleet(&self) -> &Fleet {
        &self.fleet
    }

    fn deploy(&self, revision: usize) -> Result<()> {
        // Use the image's ID. A name is looked up at a registry before each start, which takes seconds offline.
        let image = self.manager(&["image", "inspect", "-f", "{{.Id}}", "muster/busybox:1.35"])?;
        let (members, program) = (MEMBERS.to_string(), program(revision));
        let mut words =
            vec!["service", "create", "-d", "--no-resolve-image", "--name", SERVICE, "--replicas", &members];
        // Names resolve to the tasks themselves, not to a virtual IP.
        words.extend(["--network", NETWORK, "--endpoint-mode", "dnsrr"]);
        words.extend(["--restart-delay", "0s", "--restart-condition", "any", "--stop-grace-period", "1s"]);
        words.extend(["--update-parallelism", "1", "--update-delay", "0s", "--update-order", "stop-first"]);
        words.extend(["--update-monitor", "0s", "--limit-memory", "64m", image.trim()]);
        words.extend(program.iter().map(String::as_str));
        self.manager(&words).map(drop)
    }

    fn update(&self, revision: usize) -> Result<()> {
        let [shell, flag, script] = program(revision);
        let arguments = format!("{shell} {flag} \"{script}\"");
        self.manager(&["service", "update", "-d", "--no-resolve-image", "--args", &arguments, SERVICE])
            .map(drop)
    }

    fn victim(&self) -> Result<usize> {
        Ok(2)
    }

    fn rejoined(&self) -> Result<()> {
        wait("all nodes of the swarm", LONGEST, || {
            let text = self.manager(&["node", "ls", "--format", "{{.Status}}"])?;
            let ready = text.lines().filter(|line| line.trim() == "Ready").count();
            ensure!(ready == self.fleet.hosts.len(), "{ready} are ready");
            Ok(())
        })
    }

    fn remove(&self) -> Result<()> {
        self.manager(&["service", "rm", SERVICE]).map(drop)
    }
}
