//! A platform that 0.3.0 created is upgraded to this version, and takes its pending updates.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::UpdateView;
use serde_json::Value;

use super::provision::succeeded;
use super::released::install_with_images;
use super::upgrade::WATCHED;
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::all_engines::platform::{end, wait_whole, writers};
use crate::scenarios::apps::deploy::project::{Project, SERVE};
use crate::scenarios::backups::commands;
use crate::scenarios::backups::repository::Repository;
use crate::scenarios::control_plane::recovery::all_starts;
use crate::scenarios::postgres::bulk_load::sql;
use crate::scenarios::waiting::site::WIKI;
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "upgrade-updates",
    what: "a platform of 0.3.0 is upgraded without a restart, and `muster update` applies all pending updates under writes",
    images: &["mariadb-11", "traefik"],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

const RELEASE: &str = "0.3.0";
/// Those whose recipes have changed since.
const IMAGES: &str = "backup backup-postgres-17 postgres-17 writer";
const SERVICES: &str = "  db: { kind: postgres }
  rows: { kind: mariadb, backup: false }
  edge: { kind: gateway }
  web: { kind: app, build: ., replicas: 2, stop: { timeout: 1s } }
";
const PENDING: &str = "db/etcd-size db/postgres-packages db/postgres-priorities db/postgres-quorum-commit db/postgres-recovery \
                       db/postgres-wal-tails db/query-statistics drill-writer edge/gateway-ipv6 edge/gateway-rollout-check \
                       muster-backup/backup-images rows/mariadb-eviction rows/mariadb-paced-transfers rows/mariadb-synced-install \
                       rows/mariadb-two-passwords rows/query-statistics wiki/standby-interval";
const BUILDS: Duration = Duration::from_secs(1_200);

/// Hosts with the binaries and the images of the release, and without the current backup images.
fn install(platform: &Platform) -> Result<Platform> {
    let released = install_with_images(platform, RELEASE, IMAGES)?;
    for host in released.hosts()? {
        host.docker(&["rmi", "--force", "muster/backup:3", "muster/backup:3-postgres-17"], BUILDS)?;
    }
    released.up()?;
    Ok(released)
}

fn run(platform: &Platform) -> Result<Value> {
    let released = install(platform)?;
    let (repository, project) = (Repository::start(&released)?, Project::new(platform)?);
    repository.set_secrets(&released)?;
    let spec = repository.spec(&released, &[], &[format!("{SERVICES}{WIKI}")])?;
    let spec = format!("{spec}images: {{ build_args: {} }}\n", project.builder.build_args());
    project.write("platform.yaml", &spec)?;
    project.edit("one", SERVE)?;
    step("0.3.0 applies the spec, and backs up", || {
        succeeded(&mut project.command(&released.cli, "apply platform.yaml"))?;
        ["db", "wiki"]
            .iter()
            .try_for_each(|name| commands::wait_for(&released, name, "last_verified").map(drop))?;
        wait_whole(&released)
    })?;
    let writers = writers(platform, &platform.hosts()?[0])?;
    step("muster upgrade --ssh", || upgrade(&project))?;
    step("muster update, killed during a rollout", || {
        let mut command = project.start("update")?;
        let began = wait("a rollout", BUILDS, || {
            sleep(Duration::from_secs(1));
            let rolls = platform.status()?.operations.iter().any(|it| it.service.as_str() == "db");
            (rolls || command.try_wait()?.is_some()).then_some(()).context("none yet")
        });
        command.kill()?;
        let output = command.wait_with_output()?;
        ensure!(
            output.status.code().is_none(),
            "it ended early: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        began
    })?;
    step("muster update", || project.admin("update", 0, "No updates are pending."))?;
    let writes = end(writers, &[])?;
    project.admin("update db/postgres-recovery", 0, "No updates are pending")?;
    project.admin("update db/recovery", 1, "no service or update")?;
    step("the updates are in effect, and the old file reverts none", || {
        sql(platform, "db", "SET timezone = 'US/Eastern'")?;
        commands::verify(platform, "db")?;
        project.admin("plan platform.yaml", 0, "")
    })?;
    Ok(writes)
}

fn upgrade(project: &Project<'_>) -> Result<()> {
    let (platform, hosts) = (project.platform, project.platform.hosts()?);
    project.admin("update --check", 3, "muster upgrade")?;
    let before = all_starts(&hosts)?;
    let mut command = platform.cli.command(&["--yes", "upgrade", "--ssh"]);
    command.args(hosts.iter().map(|host| format!("root@{}", host.address())));
    let printed = succeeded(command.env("PATH", platform.testbed.ssh().path()))?;
    project.admin("apply platform.yaml", 0, "Pending updates")?;
    sleep(WATCHED);
    let after = all_starts(&hosts)?;
    ensure!(after == before, "containers were restarted: {before:?} became {after:?}");
    let pending = BTreeSet::from_iter(platform.status()?.updates.iter().map(UpdateView::name));
    ensure!(pending.iter().eq(PENDING.split(' ')), "pending: {pending:?}");
    ensure!(
        pending.iter().all(|name| printed.contains(name)),
        "the upgrade did not list them all: {printed}"
    );
    project.admin("update --check", 2, "data loss").map(drop)
}
