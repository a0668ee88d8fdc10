//! The web console in Chromium, and notifications, while hosts lose power. tests/scenarios/scripts/console/scenario.py has the steps.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::clock::step;
use crate::platform::Platform;
use crate::scenarios::backups::commands;
use crate::scenarios::backups::repository::Repository;
use crate::suite::{Effect, Scenario};

pub const CONSOLE: Scenario = Scenario {
    name: "console",
    what: "the web console enforces its role, shows a host loss and works without a quorum; the loss sends one notification, and an update none",
    images: &["backup", "backup-postgres-17", "backup-redis-8", "redis-8", "traefik"],
    medians: &[("page_behind_status_s", 2.0), ("notified_s", 30.0), ("status_without_quorum_s", 3.0)],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
};

const SERVICES: &str = r#"  db: { kind: postgres, mode: ha, synchronous: true }
  edge: { kind: gateway, replicas: 2, place: { hosts: [HOSTS] } }
  web:
    kind: app
    image: muster/busybox:1.35
    replicas: 3
    env: { RELEASE: one }
    command: [sh, -c, "trap exit TERM; touch /tmp/ok; httpd -p 8080 -h /tmp; while sleep 1; do echo '<img src=x>' $RELEASE; done"]
    probe: { http: { port: 8080, path: /ok } }
    routes: [{ host: shop.example.test, port: 8080 }]
notify:
  team: { kind: webhook, secret: team-url }
"#;

fn run(platform: &Platform) -> Result<Value> {
    let (repository, hosts) = (Repository::start(platform)?, platform.hosts()?);
    let services = SERVICES.replace("HOSTS", &format!("{}, {}", hosts[0].name(), hosts[1].name()));
    let spec = repository.spec(platform, &[], &[services])?;
    step("a site with a verified backup", || {
        repository.set_secrets(platform)?;
        platform.apply(&spec)?;
        commands::wait_for(platform, "db", "last")?;
        commands::verify(platform, "db")
    })?;
    let (config, cli) = (platform.testbed.config(), platform.cli.command(&[]));
    let output = platform
        .testbed
        .on_workstation("/usr/bin/python3")?
        .arg("-B")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/console/scenario.py"))
        .arg(&config.bin_dir)
        .args(cli.get_args().last())
        .arg(platform.write_spec("console.yaml", &spec)?)
        .arg(platform.testbed.machine_address().to_string())
        .envs(cli.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .env_remove("DOCKER_CONTEXT")
        .stderr(Stdio::inherit())
        .output()?;
    ensure!(output.status.success(), "a step of tests/scenarios/scripts/console/scenario.py failed");
    Ok(serde_json::from_slice(&output.stdout)?)
}
