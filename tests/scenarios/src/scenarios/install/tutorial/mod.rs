//! Runs the commands of docs/getting-started/tutorial.md, and checks after each step what a visitor sees.

mod deploys;
mod disaster;
mod full_disks;
mod host_builds;
mod page;
mod reader;

use std::fs;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Result, ensure};
use muster_model::view::FindingView;
use muster_testbed::Testbed;
use serde_json::{Value, json};

use self::host_builds::Mirrors;
pub use self::page::DOMAIN;
use self::page::Servers;
use self::reader::Reader;
use super::provision::{checkout, seeded_testbed, share_context};
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::all_engines::platform::wait_whole;
use crate::scenarios::backups::commands;
use crate::scenarios::backups::repository::Repository;
use crate::scenarios::gateway::pebble::Pebble;
use crate::scenarios::security::bundle;
use crate::suite::{Effect, Scenario};

pub const TUTORIAL: Scenario = Scenario {
    name: "tutorial",
    what: "the tutorial's commands take an app through domain, database, deploy, a lost host, backup and restore; then all hosts are lost",
    images: &["backup", "backup-postgres-17", "traefik"],
    effect: Effect::Spends,
    act: |platform| {
        with_app(platform, |mut site| rest(&mut site).and_then(|notes| disaster::run(site, &notes)))
    },
    ..Scenario::DEFAULT
};

pub const HOST_BUILDS: Scenario = Scenario {
    name: "tutorial-docker-29",
    what: "the tutorial's commands work on hosts with Docker 29 and no images, which build Muster's images themselves",
    images: &[],
    act: |platform| {
        let testbed = host_builds::testbed(platform)?;
        follow(platform, &testbed, Mirrors::start, |mut site| {
            rest(&mut site)?;
            site.reader.finish()?;
            host_builds::check(&testbed)?;
            Ok(json!({}))
        })
    },
    ..TUTORIAL
};

pub const DEPLOYS: Scenario = Scenario {
    name: "tutorial-deploys",
    what: "twenty deploys of the tutorial's app under load, five of them broken, fail no request and leave few images",
    images: &["traefik"],
    act: |platform| with_app(platform, deploys::run),
    ..TUTORIAL
};

pub const DOCTOR: Scenario = Scenario {
    name: "tutorial-doctor",
    what: "`muster doctor` reports what the tutorial leaves out, and its support bundle has no test secret, with or without a quorum",
    act: |platform| with_app(platform, doctor),
    ..TUTORIAL
};

pub const FULL_DISKS: Scenario = Scenario {
    name: "tutorial-full-disks",
    what: "the tutorial's site serves while an app, a clone's refresh and its database fill the disks, three times each, and a receiver is told the cause",
    medians: &[("max_gap_ms", 2_000.0)],
    act: |platform| with_app(platform, full_disks::run),
    ..TUTORIAL
};

/// The tutorial's platform once the app serves.
pub struct Site<'a> {
    pub platform: &'a Platform,
    pub reader: Reader,
    pub pebble: Pebble,
    repository: Repository,
    hosts: [Ipv4Addr; 3],
}

impl Site<'_> {
    /// Follows the section on backups, which applies the spec.
    pub fn back_up(&mut self) -> Result<()> {
        for name in ["access-key", "secret-key", "passphrase"] {
            fs::copy(self.repository.file(name), self.reader.file(name))?;
        }
        self.reader.follow("Back up").map(drop)
    }
}

const SOON: Duration = Duration::from_secs(90);
const ONE_NOTE: &str = "My notes\nfirst note\n";
const TWO_NOTES: &str = "My notes\nfirst note\nsecond note\n";

/// Follows the tutorial until the app serves.
pub fn with_app<T>(platform: &Platform, then: impl FnOnce(Site<'_>) -> Result<T>) -> Result<T> {
    follow(platform, &seeded_testbed(platform)?, |_, _| Ok(()), then)
}

/// The same on this testbed. `prepare` runs once the spec exists, and its result lives until the end.
fn follow<T, Guard>(
    platform: &Platform,
    testbed: &Testbed,
    prepare: impl FnOnce(&Testbed, &mut Reader) -> Result<Guard>,
    then: impl FnOnce(Site<'_>) -> Result<T>,
) -> Result<T> {
    let booted = step("three empty hosts", || testbed.up(3))?;
    let hosts = [0, 1, 2].map(|index| booted[index].address());
    let pebble = Pebble::start(platform, hosts[0], Duration::from_secs(90 * 86_400))?;
    let repository = Repository::start(platform)?;
    let servers = Servers { hosts, acme: pebble.acme()?, backup: repository.section(&[])? };
    let mut reader = Reader::new(testbed, page::blocks(&servers)?)?;
    reader.resolve_to(hosts[0], &pebble.root())?;

    reader.follow("Create the platform")?;
    share_context(testbed, &reader.context())?;
    let _guard = prepare(testbed, &mut reader)?;
    reader.follow("Connect the domain")?;
    for host in hosts {
        pebble.client().expect(200, host, &format!("http://{DOMAIN}/.muster/health"), &[])?;
    }
    let status = reader.follow("Add the database")?;
    ensure!(status.contains("leader") && status.contains("sync_standby"), "a role is missing: {status}");

    reader.follow("Deploy the app")?;
    serves(&pebble, &hosts, "Notes\n")?;
    ends_with(&reader.follow("Deploy the app")?, "saved\nNotes\nfirst note\n")?;
    then(Site { platform, reader, pebble, repository, hosts })
}

/// Follows the rest of the tutorial, and returns the page that the site then serves.
fn rest(site: &mut Site<'_>) -> Result<String> {
    let source = site.reader.file("notes/urls.py");
    fs::write(&source, fs::read_to_string(&source)?.replace("\"Notes\"", "\"My notes\""))?;
    ends_with(&site.reader.follow("Deploy a new version")?, ONE_NOTE)?;
    serves(&site.pebble, &site.hosts, ONE_NOTE)?;

    lose_host(site.platform, &mut site.reader, &site.pebble, &site.hosts)?;
    serves(&site.pebble, &site.hosts, TWO_NOTES)?;

    site.back_up()?;
    serves(&site.pebble, &site.hosts, TWO_NOTES)?;

    site.reader.follow("Restore")?;
    serves(&site.pebble, &site.hosts, "My notes\n")?;
    site.reader.follow("Restore")?;
    let notes = format!("{TWO_NOTES}third note\n");
    serves(&site.pebble, &site.hosts, &notes)?;
    Ok(notes)
}

/// The findings are exactly those that the page lists.
fn doctor(mut site: Site<'_>) -> Result<Value> {
    site.reader.skip_to("Back up");
    site.back_up()?;
    wait_whole(site.platform)?;
    commands::wait_for(site.platform, "db", "last_verified")?;
    let output = site.reader.shell("muster -o json doctor").output()?;
    let found: Vec<FindingView> = serde_json::from_slice(&output.stdout)?;
    let page = fs::read_to_string(checkout()?.join("docs/getting-started/tutorial.md"))?;
    let listed = page.lines().filter_map(|line| Some(line.strip_prefix("| `")?.split_once('`')?.0));
    ensure!(
        output.status.code() == Some(2) && found.iter().map(|it| it.code.as_str()).eq(listed),
        "muster doctor: {found:#?}"
    );
    let spec = fs::read_to_string(site.reader.file("platform.yaml"))?;
    step("muster doctor --bundle", || bundle::has_no_secret(site.platform, &site.repository, &spec))?;
    Ok(found.into_iter().map(|finding| finding.code).collect())
}

/// Does what the reader does in the provider's console, before and after the page's commands.
fn lose_host(platform: &Platform, reader: &mut Reader, pebble: &Pebble, hosts: &[Ipv4Addr]) -> Result<()> {
    let (primary, lost) = platform.leader("db")?;
    let others: Vec<Ipv4Addr> = hosts.iter().copied().filter(|host| *host != lost.address()).collect();
    step("the primary's host loses power", || {
        lost.kill()?;
        wait("a new primary", SOON, || {
            ensure!(platform.leader("db")?.0.slot != primary.slot, "{} is still the primary", primary.slot);
            Ok(())
        })?;
        serves(pebble, &others, ONE_NOTE)
    })?;
    reader.resolve_to(others[0], &pebble.root())?;
    ends_with(&reader.follow("Lose a host")?, TWO_NOTES)?;
    lost.start()?;
    step("the host returns", || wait_whole(platform)).map(drop)
}

/// Waits until each gateway serves exactly this page, with a certificate from the ACME server.
fn serves(pebble: &Pebble, gateways: &[Ipv4Addr], expected: &str) -> Result<()> {
    wait("the site", SOON, || {
        for gateway in gateways {
            let body = pebble.client().expect(200, *gateway, &format!("https://{DOMAIN}/"), &[])?.body;
            ensure!(body == expected, "{gateway} serves {body:?} instead of {expected:?}");
        }
        Ok(())
    })
}

fn ends_with(output: &str, expected: &str) -> Result<()> {
    ensure!(output.ends_with(expected), "the output does not end with {expected:?}: {output}");
    Ok(())
}
