//! An app that checks its host and scheme joins and leaves a network under load, and is stopped with its image's signal.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::gateway::edge;
use crate::scenarios::gateway::https::Client;
use crate::scenarios::gateway::load::{NAME, without_failure};
use crate::specs;
use crate::suite::Scenario;

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "app-changes",
    what: "apps join and leave a network without a failed request or lost data; probes send the route's host and show their answer; STOPSIGNAL is used",
    images: &["traefik"],
    act: run,
    ..Scenario::DEFAULT
}];

const SOON: Duration = Duration::from_secs(90);
const IMAGE: &str = "example/stop-signal:1";

/// `web` responds like Django with `ALLOWED_HOSTS` and `SECURE_SSL_REDIRECT`, and records the requests that it refuses.
/// Each `l` adds one to the listen backlog of `nc`.
const SERVICES: &str = r#"  api:
    kind: app
    image: muster/busybox:1.35
    command: [httpd, -f, -p, "8080", -h, /etc]
    init: true
    networks: [dbnet]
    ports: [8080]
  web:
    kind: app
    image: muster/busybox:1.35
    command: [nc, -llllllllllllllll, -p, "8080", -e, sh, /www/respond]
    init: true
    replicas: 2
    @NETWORKS@
    routes: [{ host: @NAME@, port: 8080 }]
    probe: { http: { port: 8080 }, every: 1s, timeout: 3s }
    update: { soak: 1s, drain: 1s, deadline: 25s }
    jobs:
      migrate: { run: before-rollout, command: @MIGRATE@ }
    files:
      - path: /www/respond
        content: |
          while read -r name value && test -n "$value"; do
            case "$name $value" in
              [Hh]"ost: @ALLOWED@"?) host=yes ;;
              [Xx]-[Ff]orwarded-[Pp]"roto: https"?) secure=yes ;;
            esac
          done
          status='200 OK'
          test -n "$secure" || status='301 Moved'
          test -n "$host" || status='400 Bad Request'
          test "$status" = '200 OK' || echo "$status" >>/tmp/refused
          printf 'HTTP/1.0 %s\r\nLocation: https://@NAME@/\r\nContent-Length: 9\r\n\r\npage-body' "$status"
  store:
    kind: app
    image: @IMAGE@
    command: [sh, -c, "trap 'echo WINCH >>/data/signals; exit' WINCH; while sleep 0.2; do :; done"]
    @NETWORKS@
    volumes: [{ name: data, path: /data }]
    update: { soak: 1s }
"#;

fn spec(platform: &Platform, joined: bool, allowed_host: &str) -> Result<String> {
    let (networks, migrate) = match joined {
        true => ("networks: [dbnet, proxy]\n    uses: [api]", "wget -qO- http://api:8080/group"),
        false => ("networks: [proxy]", "echo"),
    };
    let services = SERVICES
        .replace("@NETWORKS@", networks)
        .replace("@MIGRATE@", migrate)
        .replace("@NAME@", NAME)
        .replace("@ALLOWED@", allowed_host)
        .replace("@IMAGE@", IMAGE);
    Ok(specs::platform(&platform.settings, &[edge(&platform.hosts()?[..1], ""), services]))
}

/// Pushes an image with a `STOPSIGNAL`, and without an entry for the default user.
fn push_image(platform: &Platform, host: &Host) -> Result<()> {
    let file = platform.testbed.config().dir.join("stop-signal.tar").display().to_string();
    let run =
        "run --name=maker --network=none --user=0 --stop-signal=SIGWINCH muster/busybox:1.35 rm /etc/passwd";
    host.docker(&run.split(' ').collect::<Vec<_>>(), SOON)?;
    host.docker(&["commit", "-c", "LABEL muster.image=", "maker", IMAGE], SOON)?;
    host.docker(&["rm", "maker"], SOON)?;
    host.docker(&["save", "-o", &file, IMAGE], SOON)?;
    platform.cli.run(&["image", "push", &file]).map(drop)
}

fn inside(platform: &Platform, slot: &str, script: &str) -> Result<String> {
    platform.cli.run(&["exec", slot, "--", "sh", "-c", script])
}

fn has_interfaces(platform: &Platform, count: usize) -> Result<()> {
    for slot in ["web/1", "web/2", "store/1"] {
        let found = inside(platform, slot, "grep eth /proc/net/dev")?;
        ensure!(found.lines().count() == count, "{slot} has: {found}");
    }
    Ok(())
}

fn join_and_leave(platform: &Platform) -> Result<()> {
    step("apps and their migration join a network", || {
        platform.apply(&spec(platform, true, NAME)?)?;
        has_interfaces(platform, 2)?;
        ensure!(
            platform.cli.run(&["logs", "web-migrate/1"])?.contains("app:x:"),
            "the job did not reach api"
        );
        ["web/1", "store/1"]
            .iter()
            .try_for_each(|slot| inside(platform, slot, "wget -qO- http://api:8080/group").map(drop))
    })?;
    step("a rollback leaves it, and each stop used the image's signal", || {
        for service in ["web", "store"] {
            platform.cli.run(&["--yes", "service", "rollback", service])?;
        }
        has_interfaces(platform, 1)?;
        let found = inside(platform, "store/1", "cat /data/signals; whoami")?;
        ensure!(found == "WINCH\nWINCH\nmuster\n", "{found}");
        Ok(())
    })
}

fn failed_probe(platform: &Platform) -> Result<()> {
    let error =
        platform.apply(&spec(platform, false, "other.test")?).err().context("the update succeeded")?;
    let (status, explain) = (platform.cli.run(&["status", "web"])?, platform.cli.run(&["explain", "web"])?);
    for text in [format!("{error:#}"), status, explain] {
        ensure!(text.contains("HTTP 400"), "{text}");
    }
    let members = platform.service("web")?.members;
    ensure!(members.iter().any(|member| member.detail == "health check fails: HTTP 400"), "{members:?}");
    // The gateway checks its backends too, and would hide their failures by using all of them.
    let refused = inside(platform, "web/2", "touch /tmp/refused; cat /tmp/refused")?;
    ensure!(refused.is_empty(), "checks were refused: {refused}");
    platform.apply(&spec(platform, false, NAME)?).map(drop)
}

fn run(platform: &Platform) -> Result<Value> {
    let hosts = platform.hosts()?;
    let first = hosts.first().context("no host")?;
    push_image(platform, first)?;
    step("an app that needs its host and scheme becomes ready", || {
        platform.apply(&spec(platform, false, NAME)?)
    })?;
    let client = Client::of_platform(platform)?;
    wait("the route", SOON, || client.expect(200, first.address(), &format!("https://{NAME}/"), &[]))?;
    let requests = without_failure(&client, &[first.address()], || join_and_leave(platform))?;
    step("a failed probe shows its status code", || failed_probe(platform))?;
    for service in ["web", "store", "api", "edge"] {
        platform.cli.run(&["--yes", "service", "remove", service, "--destroy-data"])?;
    }
    Ok(json!({ "requests": requests, "failed": 0 }))
}
