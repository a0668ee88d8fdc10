//! One member per host, host mounts, a member's own egress, and the node exporter that is built on the first two.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::network_matrix::{EGRESS, reaches_only_its_networks};
use super::refusal::{field_refused, refused};
use crate::cli::Cli;
use crate::clock::{now_ms, step, wait};
use crate::connects::server_in;
use crate::name_server;
use crate::platform::{Platform, exec};
use crate::scenarios::security::container_isolation::router;
use crate::scenarios::security::exposure::Planted;
use crate::specs;
use crate::suite::Scenario;

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "per-host",
    what: "a member follows hosts that are added, drained and removed; host mounts are read-only and guarded; egress is per member",
    images: &["node-exporter"],
    act: run,
    ..Scenario::DEFAULT
}];

const SOON: Duration = Duration::from_secs(120);
/// Has one member per host, the host mount and egress.
const SHIPPER: &str = "shipper";
/// In the same network, without any of them.
const NEIGHBOR: &str = "neighbor";
const EXPORTER: &str = "nodes";
/// On each emulated host's own disk.
const GRANTED: &str = "/var/lib/granted";
const LINK: &str = "/var/lib/granted-link";

fn spec(platform: &Platform, grant: &str) -> String {
    let app = |name: &str, more: &str| {
        format!(
            "  {name}:
    kind: app
    image: muster/busybox:1.35
    command: [httpd, -f, -p, \"8080\"]
    networks: [monnet]
    ports: [8080]
    probe: {{ tcp: {{ port: 8080 }} }}
    init: true
    update: {{ soak: 1s }}
{more}"
        )
    };
    let shipper = "    per_host: true\n    egress: true\n    host_mounts: [{ name: site, path: /site }]\n";
    let first =
        platform.hosts().ok().and_then(|hosts| Some(hosts.first()?.name().to_owned())).unwrap_or_default();
    let services = [
        // With `uses`, the agent decides whether external names resolve.
        app(SHIPPER, &format!("{shipper}    uses: [{EXPORTER}]\n")),
        app(NEIGHBOR, &format!("    place: {{ hosts: [{first}] }}\n    uses: [{EXPORTER}]\n")),
        format!("  {EXPORTER}: {{ kind: node-exporter }}\n"),
        specs::app(&platform.settings, 1, "") + "    init: true\n",
    ];
    specs::platform(&platform.settings, &services) + &format!("host_mounts: {{ site: {grant} }}\n")
}

/// A directory that everybody may write to, with another file system mounted below it.
fn furnish(host: &Host) -> Result<()> {
    let script = format!(
        "mkdir -p {GRANTED}/below && chmod 777 {GRANTED} && hostname >{GRANTED}/name && chmod 644 {GRANTED}/name && \
         {{ mountpoint -q {GRANTED}/below || mount -t tmpfs tmpfs {GRANTED}/below; }} && touch {GRANTED}/below/hidden && \
         ln -sfn /var/lib/muster/agent/members {LINK}"
    );
    exec(host, &["sh", "-c", &script]).map(drop)
}

fn run(platform: &Platform) -> Result<Value> {
    let hosts = platform.hosts()?;
    hosts.iter().try_for_each(furnish)?;
    step("a forbidden path and an operator are refused", || refusals(platform))?;
    step("every host gets a member", || {
        platform.apply(&spec(platform, GRANTED))?;
        covers(platform, hosts.len())
    })?;
    step("the mount is read-only, and not recursive", || mount_is_read_only(platform))?;
    step("the node exporter reports the hosts", || node_exporter_reports_hosts(platform, EXPORTER))?;
    let pairs = step("only the member with egress leaves monnet", || {
        resolves_outside_names(platform)?;
        reaches_only_its_networks(platform, &[(SHIPPER, &["monnet", EGRESS]), (NEIGHBOR, &["monnet"])])
    })?;
    let added = step("a new host gets a member", || {
        let added = platform.testbed.up(hosts.len() + 1)?.pop().context("no host")?;
        furnish(&added)?;
        platform.join_agent(&added)?;
        covers(platform, hosts.len() + 1).map(|()| added)
    })?;
    step("a drain leaves it, and the removal takes it", || {
        platform.cli.run(&["--yes", "host", "drain", added.name()])?;
        covers(platform, hosts.len() + 1)?;
        platform.cli.run(&["--yes", "host", "remove", added.name()])?;
        // The idle containers that protect images stay until `muster-agent uninstall`.
        let left = added.docker(&["ps", "--all", "--format={{.Names}}"], SOON)?;
        let has_members = left.lines().any(|name| !name.starts_with("muster-keep-"));
        ensure!(!has_members, "members are left on {}: {left}", added.name());
        platform.testbed.remove(&added)?;
        covers(platform, hosts.len())
    })?;
    step("the agent refuses a link to members' data", || link_is_refused(platform))?;
    for service in [SHIPPER, NEIGHBOR, EXPORTER, platform.settings.app.as_str()] {
        platform.cli.run(&["--yes", "service", "remove", service, "--destroy-data"])?;
    }
    Ok(json!({ "pairs": pairs }))
}

fn covers(platform: &Platform, hosts: usize) -> Result<()> {
    for service in [SHIPPER, EXPORTER] {
        wait(&format!("{service} on {hosts} hosts"), SOON, || {
            let members = platform.service(service)?.members;
            let ready: BTreeSet<_> =
                members.iter().filter(|member| member.ready).map(|member| &member.host).collect();
            ensure!(ready.len() == hosts && members.len() == hosts, "{members:?}");
            Ok(())
        })?;
    }
    Ok(())
}

fn refusals(platform: &Platform) -> Result<()> {
    let forbidden = platform.write_spec("forbidden.yaml", &spec(platform, "/var/lib"))?;
    field_refused(&platform.cli, &forbidden.to_string_lossy(), "host_mounts.site")?;
    let (config, name) = (platform.testbed.config(), format!("operator-{}", now_ms()));
    let context = config.dir.join(format!("{name}.json"));
    platform.cli.run(&[
        "operator",
        "add",
        &name,
        "--role",
        "operator",
        "--out",
        &context.to_string_lossy(),
    ])?;
    let file = platform.write_spec("granted.yaml", &spec(platform, GRANTED))?;
    let operator = Cli::new(&config.bin_dir.join("muster"), &context);
    refused(&operator, &["apply", &file.to_string_lossy()], "permission-denied")?;
    platform.cli.run(&["--yes", "operator", "revoke", &name]).map(drop)
}

fn mount_is_read_only(platform: &Platform) -> Result<()> {
    for member in platform.service(SHIPPER)?.members {
        let slot = member.slot.to_string();
        let inside = |script: &str| platform.cli.run(&["exec", &slot, "--", "sh", "-c", script]);
        let seen = inside("cat /site/name; ls /site/below")?;
        ensure!(seen.trim() == member.host.as_str(), "{slot} on {} sees {seen:?}", member.host);
        let error = inside("! touch /site/new 2>&1")?;
        ensure!(error.contains("Read-only file system"), "{error}");
    }
    let audit = platform.cli.run(&["audit"])?;
    ensure!(audit.contains(&format!("site={GRANTED}")), "the grant is not audited: {audit}");
    refused(&platform.cli, &["service", "scale", SHIPPER, "2"], "app-scale-per-host").map(drop)
}

fn resolves_outside_names(platform: &Platform) -> Result<()> {
    let network = format!("/run/netns/{}", router(platform));
    let _provider = Planted(vec![server_in(&network, &[name_server::SUBCOMMAND])?]);
    for (service, expected) in [(SHIPPER, true), (NEIGHBOR, false)] {
        let slot = format!("{service}/1");
        let answer = platform.cli.output(&["exec", &slot, "--", "nslookup", "-type=a", name_server::NAME])?;
        let resolved = String::from_utf8_lossy(&answer.stdout).contains(&name_server::ADDRESS.to_string());
        ensure!(resolved == expected, "{slot}: {answer:?}");
    }
    Ok(())
}

/// The coordinator cannot see the link. The update is then taken back.
fn link_is_refused(platform: &Platform) -> Result<()> {
    let file = platform.write_spec("link.yaml", &spec(platform, LINK))?;
    platform.cli.run(&["--yes", "apply", "--detach", &file.to_string_lossy()])?;
    wait("the agent's refusal", SOON, || {
        let members = platform.service(SHIPPER)?.members;
        ensure!(
            members.iter().any(|member| member.detail.contains("would expose /var/lib/muster")),
            "{members:?}"
        );
        Ok(())
    })?;
    platform.apply(&spec(platform, GRANTED)).map(drop)
}

/// Each member of the node exporter shows its host's interfaces and file systems, and no collector fails.
pub fn node_exporter_reports_hosts(platform: &Platform, service: &str) -> Result<()> {
    for member in platform.service(service)?.members {
        let host = platform.testbed.host(member.host.as_str())?;
        let url = format!("http://{}:9100/metrics", member.addresses.values().next().context("no address")?);
        let page = exec(&host, &["curl", "-fsS", "--noproxy", "*", "--max-time", "20", &url])?;
        let values = |name: &str, label: &str| -> Vec<f64> {
            let lines = page.lines().filter(|line| line.starts_with(name) && line.contains(label));
            lines.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect()
        };
        for collector in ["cpu", "meminfo", "loadavg", "diskstats", "filesystem", "netdev"] {
            let success = values("node_scrape_collector_success", &format!("\"{collector}\""));
            ensure!(success == [1.0], "collector {collector} of {}: {success:?}", member.slot);
        }
        for (mount, path) in [("\"/host/root\"", "/etc/muster"), ("\"/host/data\"", "/var/lib/muster/agent")]
        {
            let size: f64 = exec(&host, &["df", "-B1", "--output=size", path])?
                .lines()
                .last()
                .unwrap_or("")
                .trim()
                .parse()?;
            let reported = values("node_filesystem_size_bytes", mount);
            ensure!(reported == [size], "{mount} of {} has {reported:?} bytes, not {size}", member.slot);
        }
        let links: Value = serde_json::from_str(&exec(&host, &["ip", "-json", "-statistics", "link"])?)?;
        let is_own =
            |name: &str| !["lo", "docker", "veth", "mu-"].iter().any(|prefix| name.starts_with(prefix));
        for link in links.as_array().context("no links")? {
            let Some(name) = link["ifname"].as_str().filter(|name| is_own(name)) else { continue };
            let now = link["stats64"]["rx"]["bytes"].as_f64().context("no counter")?;
            let reported = values("node_network_receive_bytes_total", &format!("\"{name}\""));
            let is_close =
                matches!(reported[..], [bytes] if bytes <= now && now - bytes <= now / 2.0 + 10_000.0);
            ensure!(is_close, "{name} of {} received {now} bytes, not {reported:?}", member.host);
        }
    }
    Ok(())
}
