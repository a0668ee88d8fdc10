//! An operator finds, reads and restores the data that typing errors, a takeover and a restored snapshot leave behind.

use std::fs;
use std::process::Output;

use anyhow::{Context, Result, ensure};
use muster_model::view::{KeptReason, KeptView, ProblemType};
use serde_json::{Value, json};

use crate::cases::{self, Check};
use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::site::{SOON, place_of, shell};
use crate::specs;
use crate::suite::Scenario;

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "kept-data",
    what: "an unmounted VOLUME, a renamed volume, a takeover and a restored snapshot are announced, and their data is read and restored",
    act: run,
    ..Scenario::DEFAULT
}];

const STANDBY: &str = ", standby: { every: 10m }";
const COORDINATOR: &str = "muster-coordinator";

fn run(platform: &Platform) -> Result<Value> {
    let checks: [Check<'_>; 3] = [
        ("image-volume", &|| image_volume(platform)),
        ("rename-and-takeover", &|| renamed_volume(platform).and_then(|()| takeover(platform))),
        ("restored-snapshot", &|| snapshot(platform)),
    ];
    cases::run(&checks)?;
    muster(platform, "service remove wiki --destroy-data")?;
    Ok(json!({}))
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

fn muster(platform: &Platform, command: &str) -> Result<String> {
    platform.cli.run(&Vec::from_iter(["--yes"].into_iter().chain(command.split(' '))))
}

fn expect(found: &str, wanted: &str) -> Result<()> {
    ensure!(found.contains(wanted), "{wanted:?} is not in: {found}");
    Ok(())
}

/// Applies one app, and returns the plan.
fn apply(platform: &Platform, name: &str, settings: &str) -> Result<String> {
    let app =
        format!("  {name}: {{ kind: app, command: [sleep, inf], stop: {{ timeout: 1s }}, {settings} }}\n");
    let file = platform.write_spec("spec.yaml", &specs::platform(&platform.settings, &[app]))?;
    platform.cli.run(&["--yes", "apply", "--no-build", &file.to_string_lossy()])
}

/// Waits until exactly one entry of `data ls` matches.
fn kept(platform: &Platform, matches: impl Fn(&KeptView) -> bool) -> Result<String> {
    wait("kept data", SOON, || {
        let all: Vec<KeptView> = platform.cli.json(&["data", "ls"])?;
        let found = Vec::from_iter(all.iter().filter(|it| matches(it)));
        ensure!(found.len() == 1, "{all:?}");
        Ok(found[0].id.clone())
    })
}

fn image_volume(platform: &Platform) -> Result<()> {
    let (host, file) =
        (&platform.hosts()?[0], platform.testbed.config().dir.join("notes.tar").display().to_string());
    let fill = "mkdir -m 777 /data; echo seed >/data/seed";
    host.docker(
        &["run", "--name=maker", "--network=none", "--user=0", "muster/busybox:1.35", "sh", "-c", fill],
        SOON,
    )?;
    for version in [1, 2] {
        let (label, image) =
            (format!("LABEL muster.image= version={version}"), format!("example/notes:{version}"));
        host.docker(&["commit", "-c", &label, "-c", "VOLUME /data", "maker", &image], SOON)?;
    }
    host.docker(&["rm", "maker"], SOON)?;
    host.docker(&["save", "-o", &file, "example/notes:1"], SOON)?;
    platform.cli.run(&["image", "push", &file])?;
    let notes = |path| {
        apply(platform, "notes", &format!("build: ., image: 'example/notes:1', volumes: ['files:{path}']"))
    };
    expect(&notes("/date")?, "`VOLUME /data`")?;
    shell(platform, "notes", "echo first >/data/rows")?;
    let deployed =
        platform.cli.command_on(host, &["deploy", "notes", "--image", "example/notes:2"])?.output()?;
    ensure!(deployed.status.success(), "{}", text(&deployed));
    expect(&text(&deployed), "`VOLUME /data`")?;
    expect(&notes("/data")?, "the files at /data are in no volume")?;
    // The second container had only the image's file.
    let id = kept(platform, |it| it.note.as_deref() == Some("the image's VOLUME /data"))?;
    expect(&muster(platform, "events")?, &format!("are kept as {id}"))?;
    muster(platform, &format!("data restore {id}"))?;
    expect(
        &shell(platform, "notes", "echo second >>/data/rows; cat /data/seed /data/rows")?,
        "seed\nfirst\nsecond",
    )?;
    muster(platform, "service remove notes --destroy-data").map(drop)
}

fn wiki(platform: &Platform, volume: &str, more: &str) -> Result<String> {
    apply(platform, "wiki", &format!("image: 'muster/busybox:1.35', volumes: ['{volume}:/data']{more}"))
}

/// The old volume follows its member through two moves.
fn renamed_volume(platform: &Platform) -> Result<()> {
    wiki(platform, "data", "")?;
    shell(platform, "wiki", "echo early >/data/log; ln -s /etc /data/link")?;
    expect(&wiki(platform, "datta", "")?, "/data will have the new, empty volume `datta`")?;
    for _ in 0..2 {
        muster(platform, "service replace wiki/1")?;
    }
    let host = place_of(platform, "wiki")?.0;
    let id = kept(platform, |it| it.reason == KeptReason::Unmounted && it.hosts[0].as_str() == host.name())?;
    expect(&muster(platform, &format!("data files {id}"))?, "data/link -> /etc")?;
    expect(&wiki(platform, "data", STANDBY)?, "/data will have volume `data`")?;
    expect(&shell(platform, "wiki", "cat /data/log")?, "early")
}

fn takeover(platform: &Platform) -> Result<()> {
    wait("a standby copy", SOON, || {
        platform.service("wiki")?.standby.pop().and_then(|it| it.as_of).context("none yet")
    })?;
    let host = place_of(platform, "wiki")?.0;
    let digest = shell(
        platform,
        "wiki",
        "echo late >>/data/log; head -c 9000000 /dev/urandom | tee /data/big | md5sum; sync",
    )?;
    host.kill()?;
    wait("the takeover", SOON, || muster(platform, "service replace wiki/1 --confirm-lost"))?;
    ensure!(
        shell(platform, "wiki", "cat /data/log; echo new >>/data/log")?.trim() == "early",
        "the standby has everything"
    );
    expect(
        &muster(platform, "status")?,
        &format!("wiki/1 took over without the writes made on host {} from", host.name()),
    )?;
    host.start()?;
    let id =
        kept(platform, |it| it.note.as_deref().is_some_and(|note| note.starts_with("writes left behind")))?;
    expect(&muster(platform, "status wiki")?, &format!("next: muster data files {id}"))?;
    let local = tempfile::tempdir()?;
    muster(platform, &format!("data files {id} --copy-to {}", local.path().display()))?;
    expect(&fs::read_to_string(local.path().join("data/log"))?, "early\nlate")?;
    ensure!(
        local.path().join("data/link").is_symlink()
            && local.path().join("data/big").metadata()?.len() == 9_000_000
    );
    let through_link = platform.cli.output(&["data", "files", &id, "data/link/passwd", "--copy-to", "-"])?;
    ensure!(!through_link.status.success() && through_link.stdout.is_empty(), "{}", text(&through_link));
    muster(platform, "data dismiss wiki")?;
    ensure!(
        platform.status()?.problems.iter().all(|it| it.code != ProblemType::WritesLeftBehind),
        "it is not dismissed"
    );
    expect(&muster(platform, "audit")?, "dismiss the writes that service wiki left behind")?;
    muster(platform, &format!("data restore {id}"))?;
    expect(
        &shell(platform, "wiki", "cat /data/log; md5sum </data/big")?,
        &format!("early\nlate\n{}", digest.trim()),
    )?;
    let replaced = kept(platform, |it| {
        it.reason == KeptReason::Recall && it.service.as_ref().is_some_and(|it| it.as_str() == "wiki")
    })?;
    wait("what the restore replaced", SOON, || {
        expect(&muster(platform, &format!("data files {replaced} data/log --copy-to -"))?, "early\nnew")
    })
}

/// The snapshot has the app on a host that it has left.
fn snapshot(platform: &Platform) -> Result<()> {
    let (hosts, file) = (platform.hosts()?, platform.testbed.config().dir.join("before-move.snapshot"));
    wiki(platform, "data", STANDBY)?;
    shell(platform, "wiki", "echo saved >>/data/log")?;
    let old = platform.service("wiki")?.members[0].member;
    platform.cli.run(&["snapshot", "save", &file.to_string_lossy()])?;
    muster(platform, "service replace wiki/1")?;
    shell(platform, "wiki", "echo moved >>/data/log")?;
    let (real, member) =
        (place_of(platform, "wiki")?.0, platform.service("wiki")?.members.iter().map(|it| it.member).max());
    kept(platform, |it| it.id.contains(&format!("/{old}-")))?;
    hosts.iter().try_for_each(|host| host.unit_stop(COORDINATOR))?;
    let stored =
        hosts[0].command(&["sh", "-c", "cat >/tmp/snapshot"])?.stdin(fs::File::open(&file)?).status()?;
    ensure!(stored.success(), "the snapshot was not copied");
    exec(&hosts[0], &[COORDINATOR, "restore", "--older", "--from", "/tmp/snapshot"])?;
    hosts[0].unit_start(COORDINATOR)?;
    wait("the loss is reported", SOON, || expect(&muster(platform, "status wiki")?, "in the quarantine"))?;
    ensure!(platform.service("wiki")?.members.iter().all(|it| !it.ready), "it serves other data");
    wait("the real member is found", SOON, || expect(&muster(platform, "status")?, "not in the spec"))?;
    muster(platform, &format!("host retire-orphans {}", real.name()))?;
    let prefix = format!("{}/{}-", real.name(), member.context("no member")?);
    muster(platform, &format!("data restore {}", kept(platform, |it| it.id.starts_with(&prefix))?))?;
    expect(&shell(platform, "wiki", "cat /data/log")?, "saved\nmoved")?;
    for host in &hosts[1..] {
        exec(host, &["rm", "-rf", "/var/lib/muster/coordinator"])?;
        platform.join_coordinator(host)?;
    }
    platform.wait_for_voters(3)
}
