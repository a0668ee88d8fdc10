//! `muster patch` with local apt repositories: one in the base image of PostgreSQL, and one on the virtual machine.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::Scheduling;
use muster_testbed::Host;
use serde_json::{Value, json};

use super::{machine, move_primary, print_events, script};
use crate::clock::wait;
use crate::platform::Platform;
use crate::scenarios::all_engines::platform::{end, wait_whole, whole, writers};
use crate::scenarios::apps::deploy::project::{Project, ends};
use crate::scenarios::install::provision::succeeded;
use crate::scenarios::waiting::site::{Site, Store};

const OFFER: &str = include_str!("offer.sh");
const BOOT: &str = "cat /proc/sys/kernel/random/boot_id";
const LIBRARY: &str = "/usr/lib/x86_64-linux-gnu/libc.so.6";
const REPORTED: Duration = Duration::from_secs(120);

struct Operator<'a> {
    project: Project<'a>,
    platform: &'a Platform,
    host: Host,
}

/// A newer PostgreSQL, and a host package that replaces a library without asking for a reboot.
pub fn installs(platform: &Platform, site: &Site<'_>, spec: &str) -> Result<Value> {
    let operator = Operator::new(platform)?;
    let switchover = under_load(platform, site, || {
        platform.cli.run(&["--yes", "service", "switchover", "db"])?;
        move_primary(platform, "db")
    })?;
    operator.offer_postgres(spec, "+test1")?;
    operator.offer("sample 1 true; dpkg -i package.deb")?;
    operator.offer(&format!("sample 2 'cp -a {LIBRARY} {LIBRARY}.new; mv {LIBRARY}.new {LIBRARY}'"))?;
    let boot = script(&operator.host, BOOT)?;
    operator.patch("--check", 2, "security updates: 1")?;
    wait("the agent's report", REPORTED, || {
        ensure!(
            platform
                .cli
                .run(&["host", "show", operator.host.name()])?
                .contains("security updates pending: 1"),
            "none"
        );
        Ok(())
    })?;
    let patch = under_load(platform, site, || operator.patch("--only postgres-17", 0, "+test1"))?;
    operator.expect_postgres("+test1")?;
    ensure!(
        script(&operator.host, "dpkg-query -W sample")? == "sample\t2"
            && script(&operator.host, BOOT)? != boot,
        "the host is not patched"
    );
    operator.patch("--check", 0, "current")?;
    // The pause of a switchover varies by this factor on the virtual machine.
    ensure!(patch <= 2 * switchover, "writes paused for {patch} ms, and for {switchover} ms in a switchover");
    Ok(json!({ "switchover_gap_ms": switchover, "patch_gap_ms": patch }))
}

/// A failed build does not keep the host from its update.
pub fn without_images(platform: &Platform, spec: &str) -> Result<Value> {
    let operator = Operator::new(platform)?;
    let base = format!("{}:5001/absent:13", operator.host.address());
    let images = json!({ "build_args": { "DEBIAN_13_IMAGE": base } });
    operator.project.write("platform.yaml", &format!("{spec}images: {images}\n"))?;
    operator.project.admin("apply platform.yaml", 0, "")?;
    operator.offer("other 1 true; dpkg -i package.deb")?;
    operator.offer("other 2 true")?;
    operator.patch("--only postgres-17", 1, "no image was rolled out")?;
    ensure!(script(&operator.host, "dpkg-query -W other")? == "other\t2", "the host is not patched");
    Ok(Value::Null)
}

/// An unsupported Docker, a PostgreSQL that does not start, and a host package that cannot be configured.
pub fn stops(platform: &Platform, site: &Site<'_>, spec: &str) -> Result<Value> {
    let operator = Operator::new(platform)?;
    let (host, boot) = (&operator.host, script(&operator.host, BOOT)?);
    operator.offer("docker.io 28.1.1-1 true")?;
    operator.patch("--only postgres-17", 3, "Docker 28.1.1")?;
    operator.offer("sample 2 true; dpkg -i package.deb")?;
    operator.offer("sample 3 'touch /run/reboot-required; false'")?;
    let other = &platform.hosts()?[2];
    other.unit_stop("muster-coordinator")?;
    let refused = operator.patch("--only postgres-17", 3, "is unreachable");
    other.unit_start("muster-coordinator").and(refused)?;
    let version = operator.postgres_versions()?.pop().context("no member")?;
    operator.offer_postgres(spec, "+test2 broken")?;
    let gap = under_load(platform, site, || {
        let primary = || anyhow::Ok(platform.leader("db")?.0.running_since);
        let tagged =
            || operator.project.builder.docker_command(&["images", "-q", "muster/postgres:17"]).output();
        let (before, local) = (primary()?, tagged()?.stdout);
        operator.patch("--only postgres-17", 4, "runs the previous one again")?;
        ensure!(
            primary()? == before && script(host, "dpkg-query -W sample")? == "sample\t2",
            "it went on after the broken build"
        );
        operator.expect_postgres(&version)?;
        ensure!(tagged()?.stdout == local, "the broken build has kept its name in the operator's Docker");
        let plan = operator.project.admin("plan platform.yaml", 0, "")?;
        ensure!(!plan.contains("new content"), "the broken build has kept the image's name: {plan}");
        operator.patch("", 4, "cannot upgrade the packages")?;
        ensure!(
            wait_whole(platform)?.hosts.iter().all(|it| it.scheduling != Scheduling::Maintenance),
            "the host stays in maintenance"
        );
        Ok(())
    })?;
    ensure!(script(host, BOOT)? == boot, "the host was rebooted with a broken package");
    operator.patch("--check", 2, "did not finish")?;
    Ok(json!({ "gap_ms": gap }))
}

/// Returns the longest pause of the database's writes. None of them, and none of the app's, may be lost.
fn under_load(platform: &Platform, site: &Site<'_>, act: impl FnOnce() -> Result<()>) -> Result<u64> {
    let writers = writers(platform, &platform.hosts()?[0])?;
    let [lines] = site.appending([Store::Volume], act)?;
    let stored = site.lines(Store::Volume)?;
    ensure!(lines.iter().all(|line| stored.contains(line)), "the app has lost lines");
    for (_, writer) in &writers {
        let pauses = Vec::from_iter(writer.acknowledged()?.windows(2).map(|it| (it[1] - it[0], it[0])));
        pauses.into_iter().max().map(|(gap, start)| print_events(platform, start, gap)).transpose()?;
    }
    end(writers, &[])?["db"]["max_gap_ms"].as_u64().context("no gap")
}

impl<'a> Operator<'a> {
    fn new(platform: &'a Platform) -> Result<Self> {
        let (project, host) = (Project::new(platform)?, machine(platform)?);
        let base = std::env::var("MUSTER_VM_DIR").unwrap_or_else(|_| "/var/tmp/muster-vm".to_owned());
        let settings = format!(
            "IdentityFile {base}/key\nUserKnownHostsFile {}/known_hosts\nBatchMode yes\n",
            host.dir().display()
        );
        project.write("ssh_config", &settings)?;
        Ok(Self { project, platform, host })
    }

    /// Never the emulated hosts, which share this machine's programs.
    fn patch(&self, options: &str, code: i32, part: &str) -> Result<()> {
        let line = format!(
            "patch --only {} --ssh root@{} --ssh-config ssh_config {options}",
            self.host.name(),
            self.host.address()
        );
        let output = ends(self.project.start(line.trim_end())?, code, part)?;
        self.platform.write_spec(&format!("patch-{code}.log"), &output).map(drop)
    }

    fn offer(&self, arguments: &str) -> Result<()> {
        // /tmp does not survive the reboot.
        script(&self.host, &format!("{}\nhost {arguments}", OFFER.replace("/tmp/", "/srv/"))).map(drop)
    }

    fn offer_postgres(&self, spec: &str, arguments: &str) -> Result<()> {
        let Project { builder, directory, .. } = &self.project;
        self.project.write("offer.sh", &format!("{OFFER}\npostgres {arguments}"))?;
        let steps = "FROM debian:13-slim\nARG DEBIAN_MIRROR\nARG DEBIAN_SECURITY_MIRROR\nCOPY offer.sh /tmp/\nRUN sh -e /tmp/offer.sh\n";
        self.project.write("Dockerfile", steps)?;
        let build = "build --network host --build-arg DEBIAN_MIRROR --build-arg DEBIAN_SECURITY_MIRROR --tag muster-cache/offer";
        succeeded(builder.docker_command(&Vec::from_iter(build.split(' '))).arg(directory.path()))?;
        let (registry, mut arguments) = (self.platform.testbed.registry(5001, None)?, builder.build_args());
        arguments["DEBIAN_13_IMAGE"] =
            registry.push(|words| builder.docker_command(words), "muster-cache/offer", "debian:13")?.into();
        let spec = spec.replacen("kind: postgres", "kind: postgres, update: { deadline: 2m }", 1);
        self.project.write("platform.yaml", &format!("{spec}images: {{ build_args: {arguments} }}\n"))?;
        self.project.admin("apply platform.yaml", 0, "").map(drop)
    }

    fn postgres_versions(&self) -> Result<Vec<String>> {
        let version =
            |slot| self.platform.cli.run(&["exec", slot, "--", "dpkg-query", "-W", "postgresql-17"]);
        ["db/1", "db/2", "db/3"].into_iter().map(version).collect()
    }

    fn expect_postgres(&self, version: &str) -> Result<()> {
        let found = self.postgres_versions()?;
        ensure!(found.iter().all(|it| it.contains(version)), "expected {version}: {found:?}");
        whole(self.platform).map(drop)
    }
}

/// Other scenarios would extend this build.
impl Drop for Operator<'_> {
    fn drop(&mut self) {
        self.project.builder.docker_command(&["rmi", "muster/postgres:17"]).output().ok();
    }
}
