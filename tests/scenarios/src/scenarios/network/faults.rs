//! Faults of the private network: daemons killed under an open connection, spoofed packets, and the firewall at boot.

use std::fs;
use std::process::Child;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use muster_model::view::MemberView;
use muster_testbed::Host;
use serde_json::{Value, json};

use super::audiences::container;
use crate::clock::{now_ms, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::apps::platform::spec;
use crate::scenarios::control_plane::recovery::all_starts;
use crate::scenarios::hosts::partial_faults::wait_well;
use crate::scenarios::security::exposure::plan;
use crate::suite::Scenario;

pub const FAULTS: Scenario = Scenario {
    name: "network-faults",
    what: "a mesh connection survives the crash of WireGuard, the agent and Docker; spoofed packets are dropped; the firewall precedes members at boot",
    runs: 3,
    act: faults,
    ..Scenario::DEFAULT
};

const SOON: Duration = Duration::from_secs(60);
const DOCKER: Duration = Duration::from_secs(30);

/// A TCP echo service.
const ECHO: &str = "echo";
const PORT: u16 = 7_000;
/// More echoes than can be in transit during a kill. One is requested every 200 ms.
const ANSWERS: usize = 5;
/// The mesh is back within the detection timeout, or else a replica is replaced. TCP's backoff adds to that.
const MESH_BACK: Duration = Duration::from_secs(40);
/// The deadline for faults that should have no effect. The echoes take a second, and the machine may be busy.
const UNHARMED: Duration = Duration::from_secs(5);
/// Kills userspace WireGuard, or deletes the device of the kernel's.
const KILL_MESH: &str = "pkill -KILL -x gotatun || ip link del muster0";
/// Deletes the control socket of userspace WireGuard, and waits until the device has peers again.
const DELETE_SOCKET: &str = "rm -f /run/wireguard/muster0.sock; \
    timeout 20 sh -c 'until wg show muster0 peers 2>/dev/null | grep -q .; do sleep 0.2; done'";

/// Counts the test's pings as they arrive from the mesh. Their length distinguishes them from the agents' pings.
const ARRIVING: &str = "table ip arriving {
    chain echoes {
        type filter hook prerouting priority -400;
        iifname \"muster0\" icmp type echo-request ip length 805 counter
    }
}";
/// Rewrites the source address of the test's outgoing pings, and counts them.
const DEPARTING: &str = "table ip departing {
    chain echoes {
        type filter hook postrouting priority 400;
        oifname \"muster0\" icmp type echo-request ip length 805 ip saddr set SENDER counter
    }
}";

/// Waits until the first member is attached to a network, and prints whether the firewall rules exist by then.
const FIRST_MEMBER: &str = "until ip -o link | grep -q ' master mu-'; do sleep 0.02; done; \
    nft list table inet muster >/dev/null 2>&1 && echo filtered || echo open";

fn faults(platform: &Platform) -> Result<Value> {
    wait_well(platform)?;
    let hosts = platform.hosts()?;
    let [near, far, third, ..] = hosts.as_slice() else { bail!("this needs three hosts") };
    platform.apply(&(spec(platform)? + &echo(near, far)))?;
    let shown = shown(platform, near, far, third);
    platform.cli.run(&["--yes", "service", "remove", ECHO, "--destroy-data"])?;
    let samples = shown?;
    wait_well(platform)?;
    Ok(samples)
}

fn shown(platform: &Platform, near: &Host, far: &Host, third: &Host) -> Result<Value> {
    let arrived = forged(near, far, third)?;
    let killed = killed(platform, near, far)?;
    let first_member = filtered_at_boot(platform, far)?;
    Ok(json!({ "honest_packets": arrived, "connection_back_s": killed, "first_member_s": first_member }))
}

/// The echo service, with one member on each of the two hosts.
fn echo(near: &Host, far: &Host) -> String {
    format!(
        "  {ECHO}:
    kind: app
    image: muster/busybox:1.35
    command: [nc, -ll, -p, \"{PORT}\", -e, cat]
    networks: [proxy]
    replicas: 2
    place: {{ hosts: [{}, {}] }}
    ports:
      - port: {PORT}
        audience: network
    stop: {{ timeout: 1s }}
",
        near.name(),
        far.name()
    )
}

/// Checks that pings with a third host's source address are dropped. Returns the number of genuine pings that arrived.
fn forged(from: &Host, to: &Host, third: &Host) -> Result<u64> {
    exec(to, &["nft", ARRIVING])?;
    let counted = asked(from, to, third);
    for (host, table) in [(from, "departing"), (to, "arriving")] {
        host.exec(&["nft", "delete", "table", "ip", table])?;
    }
    let (own, all) = counted?;
    ensure!(own > 0, "no echo request of {} arrived at {}: nothing was shown", from.name(), to.name());
    ensure!(all == own, "{} sent {} packets as {}, and they arrived", from.name(), all - own, third.name());
    Ok(own)
}

/// The count of arrived pings after the genuine ones, and after the spoofed ones.
fn asked(from: &Host, to: &Host, third: &Host) -> Result<(u64, u64)> {
    let address = |host: &Host| -> Result<String> {
        Ok(plan(host)?.network.mesh.context("the hosts have no mesh")?.address.to_string())
    };
    let (target, sender) = (address(to)?, address(third)?);
    // Replies do not matter.
    let ask = || from.exec(&["busybox", "ping", "-c", "3", "-W", "1", "-s", "777", &target]);
    ask()?;
    let own = counted(to, "arriving")?;
    exec(from, &["nft", &DEPARTING.replace("SENDER", &sender)])?;
    ask()?;
    ensure!(counted(from, "departing")? > 0, "nothing left {} as {}", from.name(), third.name());
    Ok((own, counted(to, "arriving")?))
}

fn counted(host: &Host, table: &str) -> Result<u64> {
    let table = exec(host, &["nft", "list", "table", "ip", table])?;
    let count = table.split_whitespace().skip_while(|word| *word != "packets").nth(1);
    count.context("no counter")?.parse().with_context(|| table.clone())
}

/// Kills each daemon on the server's host, and returns the seconds until the connection resumes. No container may restart.
fn killed(platform: &Platform, near: &Host, far: &Host) -> Result<Value> {
    let members = platform.wait_healthy(ECHO, SOON)?.members;
    let on = |host: &Host| {
        let here = members.iter().find(|member| member.host.as_str() == host.name());
        here.with_context(|| format!("no member on {}", host.name()))
    };
    let (client, server) = (on(near)?, on(far)?);
    let hosts = platform.hosts()?;
    let running = all_starts(&hosts)?;
    let open = Connection::open(near, client, server)?;
    let device = mesh_device(far)?;
    let mesh = open.bears(MESH_BACK, || exec(far, &["sh", "-c", KILL_MESH]).map(drop)).context("the mesh")?;
    ensure!(mesh_device(far)? != device, "{} never lost its mesh device: nothing was shown", far.name());
    open.bears(MESH_BACK, || exec(far, &["sh", "-c", DELETE_SOCKET]).map(drop))
        .context("the mesh's socket")?;
    let agent = open.bears(UNHARMED, || far.unit_kill("muster-agent")).context("the agent")?;
    let docker = open.bears(UNHARMED, || far.engine_kill()).context("Docker");
    // Start Docker again even after a failure.
    let docker_again = open.bears(UNHARMED, || far.engine_start()).context("Docker's new start");
    let (docker, docker_again) = (docker?, docker_again?);
    let after = all_starts(&hosts)?;
    ensure!(after == running, "containers were started again: {running:?} became {after:?}");
    Ok(json!({ "mesh": mesh, "agent": agent, "docker": docker, "docker_again": docker_again }))
}

/// The mesh device's interface index, which changes when it is re-created.
fn mesh_device(host: &Host) -> Result<String> {
    let link = exec(host, &["ip", "-o", "link", "show", "muster0"])?;
    Ok(link.split(':').next().unwrap_or_default().to_owned())
}

/// A TCP connection between two members, on which a line is echoed continuously.
struct Connection {
    host: Host,
    /// The line, which also identifies the process.
    word: String,
    child: Child,
}

impl Connection {
    fn open(host: &Host, client: &MemberView, server: &MemberView) -> Result<Self> {
        let id = container(host, client)?;
        let process = host.docker(&["inspect", "-f", "{{.State.Pid}}", &id], DOCKER)?;
        let address = server.addresses.values().next().context("no address")?;
        let word = format!("connection-{}", now_ms());
        let script = format!("while sleep 0.2; do echo {word}; done | busybox nc {address} {PORT}");
        // Enter only the member's network namespace, so that the client does not depend on Docker.
        let child = host.spawn(&["nsenter", "-t", process.trim(), "-n", "sh", "-c", &script], &word)?;
        let open = Self { host: host.clone(), word, child };
        open.bears(UNHARMED, || Ok(())).context("before anything was killed")?;
        Ok(open)
    }

    fn answers(&self) -> Result<usize> {
        let said = fs::read_to_string(self.host.log_file(&self.word))?;
        Ok(said.lines().filter(|line| *line == self.word).count())
    }

    /// Runs `act`, and returns the seconds until new echoes have arrived.
    fn bears(&self, within: Duration, act: impl FnOnce() -> Result<()>) -> Result<f64> {
        act()?;
        let (begin, before) = (Instant::now(), self.answers()?);
        wait("answers on the open connection", within, || {
            let now = self.answers()?;
            ensure!(now >= before + ANSWERS, "{now} after {before}");
            Ok(())
        })?;
        Ok(begin.elapsed().as_secs_f64())
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // This fails harmlessly if the host has lost power.
        let _ = self.host.exec(&["pkill", "-KILL", "-f", &self.word]);
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// Power-cycles a host, and checks that the firewall precedes its first member. Returns the seconds until that member.
fn filtered_at_boot(platform: &Platform, host: &Host) -> Result<f64> {
    host.kill()?;
    let begin = Instant::now();
    let (seen, booted) = thread::scope(|scope| {
        let boots = scope.spawn(|| platform.testbed.start(host.name()));
        let seen = wait("the first member after the boot", SOON, || {
            Ok((exec(host, &["timeout", "50", "sh", "-c", FIRST_MEMBER])?, begin.elapsed()))
        });
        (seen, boots.join())
    });
    booted.map_err(|_| anyhow!("the thread that boots {} panicked", host.name()))??;
    let (seen, after) = seen?;
    ensure!(seen.trim() == "filtered", "{} had a member before its packet filter", host.name());
    Ok(after.as_secs_f64())
}
