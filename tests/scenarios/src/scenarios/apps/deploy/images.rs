//! Deployed images that are deleted, replaced, left behind, or requested by another deployer.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::Value;

use super::project::{Case, Project, QUICK, SERVE, SOON, ends};
use crate::clock::wait;

pub const CASES: &[Case] = &[
    ("private-layers", private_layers),
    ("removed-app", removed_app),
    ("pruned", pruned),
    ("same-name", same_name),
];
const LONG: Duration = Duration::from_secs(90);

fn images_of(host: &Host, app: &str) -> Result<Vec<String>> {
    let listed = host
        .docker(&["image", "ls", "--format={{.Repository}}:{{.Tag}}", &format!("*.invalid/{app}")], SOON)?;
    Ok(listed.lines().map(str::to_owned).collect())
}

/// What `docker image prune -a` does to one app on a host that does not protect it. The other cases need the hosts' other images.
fn prune(host: &Host, app: &str) -> Result<()> {
    images_of(host, app)?.iter().try_for_each(|image| host.docker(&["rmi", image], SOON).map(drop))
}

/// Creates an app that two hosts may run. Returns the host that runs it, and the other one.
fn on_two_hosts(project: &Project<'_>, app: &str) -> Result<(Host, Host)> {
    let mut hosts = project.platform.hosts()?.split_off(1);
    let place = format!("place: {{ hosts: [{}, {}] }}", hosts[0].name(), hosts[1].name());
    project.create(&format!("{app}: {{ {QUICK}, {place} }}"), &format!("v-{app}"), SERVE)?;
    let own = project.platform.service(app)?.members.remove(0).host;
    hosts.sort_by_key(|host| host.name() != own.as_str());
    Ok((hosts.remove(0), hosts.remove(0)))
}

/// Runs a check while a host has no power.
fn without(project: &Project<'_>, host: &Host, check: impl FnOnce() -> Result<()>) -> Result<()> {
    host.kill()?;
    let result = check();
    host.start()?;
    wait("the host returns", LONG, || project.admin(&format!("host show {}", host.name()), 0, "ready"))?;
    result
}

fn pruned(project: &Project<'_>) -> Result<()> {
    let (own, other) = on_two_hosts(project, "pruned")?;
    prune(&other, "pruned")?;
    let copied =
        wait("the image is copied back", SOON, || images_of(&other, "pruned")?.pop().context("it is not"));
    without(project, &own, || wait("the replacement", SOON, || project.runs("pruned", "v-pruned")))?;
    copied.map(drop)
}

/// The only real copy is lost, and another image has its name.
fn same_name(project: &Project<'_>) -> Result<()> {
    let (own, other) = on_two_hosts(project, "named")?;
    without(project, &own, || {
        prune(&other, "named")?;
        other.docker(
            &["create", "--name=decoy", "--label=muster.image=", "muster/busybox:1.35", "sleep", "999"],
            SOON,
        )?;
        other.docker(&["commit", "decoy", "deploy.invalid/named:first"], SOON)?;
        let told = wait("the notice", SOON, || {
            let notices = project.platform.status()?.notices.concat();
            ensure!(notices.contains("is on no reachable host; run `muster deploy named`"), "{notices}");
            Ok(())
        });
        std::thread::sleep(Duration::from_secs(10));
        let containers = other.docker(&["ps", "--all", "--quiet", "--filter=name=muster-named"], SOON)?;
        ensure!(containers.trim().is_empty(), "the replacement got another image of the same name");
        told
    })?;
    wait("the app", LONG, || project.runs("named", "v-named"))
}

fn removed_app(project: &Project<'_>) -> Result<()> {
    project.create(&format!("gone: {{ {QUICK} }}"), "v-gone", SERVE)?;
    // A host that has not seen an image in the leader's periodic list keeps it for an hour, for its first use.
    std::thread::sleep(SOON);
    project.admin("service remove gone --destroy-data", 0, "")?;
    wait("its images are removed", LONG, || {
        for host in project.platform.hosts()? {
            ensure!(images_of(&host, "gone")?.is_empty(), "{} has one", host.name());
        }
        Ok(())
    })
}

/// A deployer has to send a layer that only another app's image has, and so cannot use one that it knows only by its digest.
fn private_layers(project: &Project<'_>) -> Result<()> {
    const SECRET: u64 = 3_000_000;
    project.create(&format!("mine: {{ {QUICK} }}\ntheirs: {{ {QUICK} }}"), "v-one", SERVE)?;
    let command = format!("{SERVE}\nUSER 0\nRUN head -c {SECRET} /dev/urandom >/secret");
    project.edit("v-secret", &command)?;
    project.admin("deploy theirs", 0, "is deployed")?;
    let ci = project.deployer("limited", "mine")?;
    let sent = || {
        let output = ends(project.command(&ci, "-o json deploy mine").spawn()?, 0, "sent_bytes")?;
        let result: Value =
            serde_json::Deserializer::from_str(&output).into_iter().next().context("no JSON")??;
        result["sent_bytes"].as_u64().context("no `sent_bytes`")
    };
    ensure!(sent()? > SECRET, "it got another app's layer without sending it");
    project.edit("v-secret", &format!("{command}\nENV NEXT=1"))?;
    ensure!(sent()? < SECRET, "it sent its own layer again");
    Ok(())
}
