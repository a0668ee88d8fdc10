//! Platforms that earlier releases created with their own images, data and backups are upgraded to this version.

use std::thread::sleep;

use anyhow::{Context, Result, ensure};
use muster_model::view::UpdateView;
use serde_json::{Value, json};

use super::provision::succeeded;
use super::released::install_with_images;
use super::upgrade::WATCHED;
use crate::cases;
use crate::clock::{now_ms, step, wait};
use crate::platform::Platform;
use crate::scenarios::all_engines::platform::{end, wait_whole, writers};
use crate::scenarios::apps::deploy::project::Project;
use crate::scenarios::backups::commands::{self, SOON};
use crate::scenarios::backups::repository::Repository;
use crate::scenarios::backups::s3::request;
use crate::scenarios::control_plane::recovery::all_starts;
use crate::scenarios::postgres::bulk_load::{lose_primary, sql};
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "upgrade-release",
    what: "platforms of 0.4.0 and 0.2.0 are upgraded under writes without a restart, fail over during a bulk load, and restore their earlier backups",
    images: &[
        "backup",
        "backup-mariadb-11",
        "backup-postgres-17",
        "backup-redis-8",
        "backup-s3",
        "mariadb-11",
        "minio",
        "redis-8",
        "traefik",
    ],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

struct Release {
    version: &'static str,
    /// Those whose content has changed since.
    images: &'static str,
    /// Takes the pending updates.
    update: fn(&Project<'_>) -> Result<()>,
}

const RELEASES: [Release; 2] = [
    Release {
        version: "0.4.0",
        images: "backup backup-mariadb-11 backup-postgres-17 backup-redis-8 backup-s3 minio postgres-17",
        update: update_all,
    },
    Release {
        version: "0.2.0",
        images: "backup backup-mariadb-11 backup-postgres-17 backup-redis-8 busybox etcd haproxy-3 mariadb-11 minio \
                 postgres-17 redis-8 traefik",
        update: update_with_flags,
    },
];
const S3_UPDATE: &str = "service update files --image muster/minio:2026-02-12-p2";
const WITH_DATA: [&str; 5] = ["db", "rows", "keys", "files", "shop"];
const SERVICES: &str = r#"  db: { kind: postgres }
  rows: { kind: mariadb, mode: single }
  kept: { kind: mariadb, mode: single }
  keys: { kind: redis, mode: single, network: dbnet }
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

/// What the earlier release has stored in the repository.
struct Saved {
    /// One for each of [`WITH_DATA`].
    backups: Vec<Value>,
    /// A time after the backups, for which PostgreSQL needs archived WAL.
    instant: String,
}

fn save(released: &Platform) -> Result<Saved> {
    WITH_DATA.iter().try_for_each(|service| commands::wait_for(released, service, "last").map(drop))?;
    wait("writes", SOON, || write(released, "saved"))?;
    let backups =
        WITH_DATA.iter().map(|service| commands::back_up(released, service)).collect::<Result<_>>()?;
    sql(released, "db", "CREATE TABLE later AS SELECT 'before' AS word")?;
    let instant = commands::instant(now_ms());
    sql(released, "db", "UPDATE later SET word = 'after'")?;
    Ok(Saved { backups, instant })
}

/// Overwrites the data, and restores each backup and the instant.
fn restore(platform: &Platform, saved: &Saved) -> Result<()> {
    wait("writes", SOON, || write(platform, "overwritten"))?;
    for (service, backup) in WITH_DATA.iter().zip(&saved.backups) {
        let id = backup["id"].as_str().context("no id")?;
        step(&format!("muster restore {service}"), || {
            commands::restore(platform, &[service, "--backup", id])
        })?;
    }
    expect(platform, "saved")?;
    step("muster restore db --at", || commands::restore(platform, &["db", "--at", &saved.instant]))?;
    let word = wait("PostgreSQL responds", SOON, || sql(platform, "db", "SELECT word FROM later"))?;
    ensure!(word.trim() == "before", "at {}, PostgreSQL has `{word}`", saved.instant);
    Ok(())
}

fn update_all(project: &Project<'_>) -> Result<()> {
    let has_fix = || {
        let file = "/opt/muster-backup/muster_backup/postgres/leftovers.py";
        exec(project.platform, "db-backup", &["test", "-e", file]).is_ok()
    };
    ensure!(!has_fix(), "the backup containers do not run the release's image");
    project.admin("update --check", 2, "files/image")?;
    project.admin("update --check db", 2, "db-backup/backup-masks")?;
    project.admin("update", 0, "No updates are pending.")?;
    ensure!(has_fix(), "no update is pending, but the backup containers run the release's image");
    project.admin("plan platform.yaml", 0, "").map(drop)
}

/// With the commands that predate `muster update`.
fn update_with_flags(project: &Project<'_>) -> Result<()> {
    let platform = project.platform;
    let named = || {
        let pending = platform.status()?.updates;
        anyhow::Ok(["image", "backup-images"].map(|code| pending.iter().any(|update| update.code == code)))
    };
    ensure!(named()? == [true; 2], "status does not name both updates");
    project.admin(S3_UPDATE, 0, "")?;
    project.admin("apply --upgrade-backups platform.yaml", 0, "")?;
    ensure!(named()? == [false; 2], "status still names an update");
    // `kept` is never restored. A restore creates a new member, which has every correction.
    let has_package =
        || exec(platform, "kept", &["ls", "/muster/scripts"]).map(|it| it.contains("muster_mariadb"));
    ensure!(!has_package()?, "MariaDB has its correction without --upgrade-members");
    project.admin("apply --upgrade-members platform.yaml", 0, "")?;
    ensure!(has_package()?, "MariaDB lacks its correction after --upgrade-members");
    Ok(())
}

/// Returns the counts of the writes.
fn upgrade(released: &Platform, platform: &Platform) -> Result<Value> {
    let hosts = platform.hosts()?;
    let writers = writers(released, &hosts[0])?;
    let before = all_starts(&hosts)?;
    let mut upgrade = platform.cli.command(&["--yes", "upgrade", "--ssh"]);
    upgrade.args(hosts.iter().map(|host| format!("root@{}", host.address())));
    succeeded(upgrade.env("PATH", platform.testbed.ssh().path()))?;
    sleep(WATCHED);
    expect(platform, "saved")?;
    let after = all_starts(&hosts)?;
    ensure!(after == before, "containers were restarted: {before:?} became {after:?}");
    end(writers, &[])
}

fn upgrade_from(platform: &Platform, release: &Release) -> Result<Value> {
    let released = install_with_images(platform, release.version, release.images)?;
    released.up()?;
    let (repository, project) = (Repository::start(&released)?, Project::new(platform)?);
    repository.set_secrets(&released)?;
    let spec = repository.spec(&released, &["verify: never"], &[SERVICES.to_owned()])?;
    let spec = format!("{spec}images: {{ build_args: {} }}\n", project.builder.build_args());
    project.write("platform.yaml", &spec)?;
    step("the release applies the spec", || released.apply(&spec))?;
    let saved = step("the release backs up the data", || save(&released))?;
    wait_whole(&released)?;

    let writes = step("muster upgrade --ssh", || upgrade(&released, platform))?;
    step("the S3 proxies have the request filter", || {
        request(platform, &platform.hosts()?[0], ("GET", "note?select-type=2", ""), "501")
    })?;
    step("the primary's host loses power during a bulk load", || lose_primary(platform, "db")?.start())?;
    wait_whole(platform)?;
    expect(platform, "saved")?;
    restore(platform, &saved).context("with the release's images")?;
    let pending = Vec::from_iter(wait_whole(platform)?.updates.iter().map(UpdateView::name));
    step("the pending updates", || (release.update)(&project))?;
    wait_whole(platform)?;
    restore(platform, &saved).context("after the updates")?;
    Ok(json!({ "writes": writes, "updates": pending, "restored": WITH_DATA }))
}

fn run(platform: &Platform) -> Result<Value> {
    cases::run(&RELEASES.each_ref().map(|release| (release.version, move || upgrade_from(platform, release))))
}
