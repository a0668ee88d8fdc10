//! A platform that 0.2.0 created with its own images, data and backups is upgraded to this version.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::provision::{checkout, succeeded};
use super::upgrade::{WATCHED, install_release};
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::releases;
use crate::scenarios::all_engines::platform::wait_whole;
use crate::scenarios::backups::commands::{self, SOON};
use crate::scenarios::backups::repository::Repository;
use crate::scenarios::backups::s3::request;
use crate::scenarios::control_plane::recovery::all_starts;
use crate::scenarios::postgres::bulk_load::{lose_primary, sql};
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "upgrade-release",
    what: "a platform of 0.2.0 is upgraded without a restart, fails over during a bulk load, and restores the backups of 0.2.0",
    images: &["backup", "backup-mariadb-11", "backup-postgres-17", "backup-redis-8", "backup-s3", "minio"],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

const RELEASE: &str = "0.2.0";
const IMAGES: &str = "backup backup-mariadb-11 backup-postgres-17 backup-redis-8 busybox etcd haproxy-3 mariadb-11 minio \
                      postgres-17 redis-8 traefik";
const S3_UPDATE: &str = "service update files --image muster/minio:2026-02-12-p2";
const WITH_DATA: [&str; 5] = ["db", "rows", "keys", "files", "shop"];
const SERVICES: &str = r#"  db: { kind: postgres }
  rows: { kind: mariadb, mode: single }
  kept: { kind: mariadb, mode: single }
  keys: { kind: redis, mode: single }
  files: { kind: s3 }
  edge: { kind: gateway, drain: { delay: 0s, timeout: 1s } }
  shop:
    kind: app
    image: muster/busybox:1.35
    command: [sh, -c, "touch /data/alive; exec httpd -f -p 8080 -h /data"]
    networks: [proxy]
    volumes: ["data:/data"]
    ports: [{ port: 8080, audience: network }]
    probe: { http: { port: 8080, path: /alive } }
    stop: { timeout: 1s }
    routes: [{ host: shop.example.test }]
"#;

/// Builds the images from the release's own recipes, for the hosts that are created next. Returns their archives, one on each line.
pub(super) fn seed_released_images(platform: &Platform, release: &str, images: &str) -> Result<String> {
    let source = tempfile::tempdir()?;
    let unpack = format!("git archive {release} deploy/images tests/images | tar -x -C \"$0\"");
    succeeded(Command::new("sh").args(["-c", &unpack]).arg(source.path()).current_dir(checkout()?))?;
    // Other tests run the builder's images by these names.
    let script = source.path().join("tests/images/build");
    fs::write(&script, fs::read_to_string(&script)?.replace("muster-cache/", "muster-released/"))?;
    let mut build = Command::new(script);
    build.arg("--archives").args(images.split(' ')).env("MUSTER_CACHE", &platform.testbed.config().cache_dir);
    let archives = succeeded(build.env("MUSTER_BIN_DIR", &platform.testbed.config().bin_dir))?;
    platform.testbed.seed(&archives.lines().map(Path::new).collect::<Vec<_>>())?;
    Ok(archives)
}

fn exec(platform: &Platform, service: &str, words: &[&str]) -> Result<String> {
    let member = platform.service(service)?.members.first().context("no member")?.slot.to_string();
    platform.cli.run(&[&["exec", &member, "--"], words].concat())
}

/// Stores this word in every service.
fn write(platform: &Platform, word: &str) -> Result<()> {
    sql(platform, "db", &format!("DROP TABLE IF EXISTS note; CREATE TABLE note AS SELECT '{word}' AS word"))?;
    let table = format!("CREATE OR REPLACE TABLE app.note AS SELECT '{word}' AS word");
    exec(platform, "rows", &["mariadb", "-e", &table])?;
    exec(platform, "keys", &["sh", "/muster/cli.sh", "SET", "note", word])?;
    request(platform, &platform.hosts()?[0], ("PUT", "note", word), "200")?;
    exec(platform, "shop", &["sh", "-c", "echo $0 >/data/note", word]).map(drop)
}

fn expect(platform: &Platform, word: &str) -> Result<()> {
    let found = wait("every service responds", SOON, || {
        Ok([
            sql(platform, "db", "SELECT word FROM note")?,
            exec(platform, "rows", &["mariadb", "-NBe", "SELECT word FROM app.note"])?,
            exec(platform, "keys", &["sh", "/muster/cli.sh", "GET", "note"])?,
            request(platform, &platform.hosts()?[0], ("GET", "note", ""), "200")?,
            exec(platform, "shop", &["cat", "/data/note"])?,
        ])
    })?;
    ensure!(found.iter().all(|text| text.trim() == word), "expected `{word}` in {WITH_DATA:?}: {found:?}");
    Ok(())
}

/// Overwrites the data, and restores these backups of [`WITH_DATA`].
fn restore(platform: &Platform, backups: &[Value]) -> Result<()> {
    wait("writes", SOON, || write(platform, "overwritten"))?;
    for (service, backup) in WITH_DATA.iter().zip(backups) {
        let id = backup["id"].as_str().context("no id")?;
        step(&format!("muster restore {service}"), || {
            commands::restore(platform, &[service, "--backup", id])
        })?;
    }
    expect(platform, "saved")
}

fn update_images(platform: &Platform, spec: &str) -> Result<()> {
    let named = || {
        let pending = platform.status()?.updates;
        anyhow::Ok(["image", "backup-images"].map(|code| pending.iter().any(|update| update.code == code)))
    };
    ensure!(named()? == [true; 2], "status does not name both updates");
    platform.cli.run(&format!("--yes {S3_UPDATE}").split(' ').collect::<Vec<_>>())?;
    let path = platform.write_spec("spec.yaml", spec)?;
    platform.cli.run(&["--yes", "apply", "--upgrade-backups", &path.to_string_lossy()])?;
    ensure!(named()? == [false; 2], "status still names an update");
    // `kept` is never restored. A restore creates a new member, which has every correction.
    let has_package =
        || exec(platform, "kept", &["ls", "/muster/scripts"]).map(|it| it.contains("muster_mariadb"));
    ensure!(!has_package()?, "MariaDB has its correction without --upgrade-members");
    platform.cli.run(&["--yes", "apply", "--upgrade-members", &path.to_string_lossy()])?;
    ensure!(has_package()?, "MariaDB lacks its correction after --upgrade-members");
    Ok(())
}

fn run(platform: &Platform) -> Result<Value> {
    step("the images of 0.2.0", || seed_released_images(platform, &releases::commit(RELEASE)?, IMAGES))?;
    let released = install_release(platform, &releases::binaries(RELEASE)?)?;
    released.up()?;
    let repository = Repository::start(&released)?;
    repository.set_secrets(&released)?;
    let spec = repository.spec(&released, &["verify: never"], &[SERVICES.to_owned()])?;
    step("0.2.0 applies the spec", || released.apply(&spec))?;
    let backups = step("0.2.0 backs up the data", || {
        WITH_DATA.iter().try_for_each(|service| commands::wait_for(&released, service, "last").map(drop))?;
        wait("writes", SOON, || write(&released, "saved"))?;
        WITH_DATA.iter().map(|service| commands::back_up(&released, service)).collect::<Result<Vec<_>>>()
    })?;
    wait_whole(&released)?;

    let hosts = platform.hosts()?;
    let before = all_starts(&hosts)?;
    let mut upgrade = platform.cli.command(&["--yes", "upgrade", "--ssh"]);
    upgrade.args(hosts.iter().map(|host| format!("root@{}", host.address())));
    step("muster upgrade --ssh", || succeeded(upgrade.env("PATH", platform.testbed.ssh().path())))?;
    sleep(WATCHED);
    expect(platform, "saved")?;
    let after = all_starts(&hosts)?;
    ensure!(after == before, "containers were restarted: {before:?} became {after:?}");
    step("the S3 proxies have the request filter", || {
        request(platform, &hosts[0], ("GET", "note?select-type=2", ""), "501")
    })?;

    step("the primary's host loses power during a bulk load", || lose_primary(platform, "db")?.start())?;
    wait_whole(platform)?;
    expect(platform, "saved")?;
    restore(platform, &backups).context("with the backup images of 0.2.0")?;
    step("the updates that status names", || update_images(platform, &spec))?;
    wait_whole(platform)?;
    restore(platform, &backups).context("with the current backup images")?;
    Ok(json!({ "restored": WITH_DATA }))
}
