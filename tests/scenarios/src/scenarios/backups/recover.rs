//! All hosts are destroyed, and `muster recover` brings the platform back on a new one from the repository alone.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use muster_testbed::{Builder, Host};
use serde_json::{Value, json};

use super::commands::{self, SOON};
use super::repository::Repository;
use crate::cli::Cli;
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::gateway::https::{Client, self_signed};
use crate::scenarios::install::provision::{collect_binaries, seeded_testbed};
use crate::scenarios::platform::refusal::refused;
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "backup-recover",
    what: "after all hosts are destroyed, an HTTPS app is recovered on a new one with its certificate, secret, volume and database",
    images: &["backup", "backup-postgres-17", "traefik"],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

const SECRETS: &str = "secrets: { token: { generate: 16 }, own: { external: true } }\n";
const SERVICES: &str = r#"  db:
    kind: postgres
    version: 17
    mode: single
    resources: { memory: 512MiB }
  shop:
    kind: app
    image: muster/busybox:1.35
    build: .
    command: [sh, -c, "touch /data/alive; ln -sf /run/secrets/token /data/token; exec httpd -f -p 8080 -h /data"]
    networks: [proxy]
    volumes: ["data:/data"]
    secrets: [token]
    ports: [{ port: 8080, audience: network }]
    probe: { http: { port: 8080, path: /alive }, every: 1s, timeout: 1s }
    stop: { timeout: 1s }
    routes: [{ host: shop.example.test, certificate: { secret: own } }]
  worker:
    kind: app
    image: muster/busybox:1.35
    build: .
    command: [sleep, inf]
    stop: { timeout: 1s }
    jobs: { migrate: { command: "true", run: before-rollout } }
"#;
const ROWS: &str = "select count(*), md5(string_agg(note, ',' order by id)) from orders";

/// What clients see: the certificate, the volume's file, the secret, and the database's rows.
fn observe(platform: &Platform, client: &Client, gateway: &Host) -> Result<[String; 4]> {
    wait("the app and the database", SOON, || {
        let get = |path: &str| {
            client.expect(200, gateway.address(), &format!("https://shop.example.test/{path}"), &[])
        };
        let (page, token) = (get("page")?, get("token")?);
        let seen = [page.certificate, page.body, token.body, sql(platform, ROWS)?];
        ensure!(seen.iter().all(|text| !text.is_empty()), "{seen:?}");
        Ok(seen)
    })
}

pub fn sql(platform: &Platform, statement: &str) -> Result<String> {
    platform.cli.run(&[
        "exec",
        &platform.leader("db")?.0.slot.to_string(),
        "--",
        "psql",
        "-U",
        "postgres",
        "-h",
        "/run/postgresql",
        "-Atc",
        statement,
    ])
}

/// Builds an image with a content of its own on the operator's machine, and runs a command there.
pub fn with_image(platform: &Platform, name: &str, arguments: &[&str]) -> Result<()> {
    let (builder, directory) = (Builder::start(platform.testbed.config())?, tempfile::tempdir()?);
    let base = builder.image_id(platform.testbed.config(), "busybox")?;
    fs::write(
        directory.path().join("Dockerfile"),
        format!("FROM {base}\nLABEL muster.image=\"\"\nENV NAME={name}\n"),
    )?;
    let mut build = Command::new("docker");
    build.args(["build", "--tag", name]).arg(directory.path());
    for mut command in [build, platform.cli.command(arguments)] {
        let output = command.envs(builder.environment().iter().cloned()).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}

/// Applies the spec and writes the data. Returns a client that trusts the route's certificate.
fn set_up(platform: &Platform, repository: &Repository, gateway: &Host) -> Result<Client> {
    let (key, certificate) = self_signed(&repository.file("own"), "DNS:shop.example.test")?;
    let both =
        platform.write_spec("secret", &(fs::read_to_string(&certificate)? + &fs::read_to_string(key)?))?;
    platform.cli.run(&["--yes", "secret", "set", "own", "--from-file", &both.to_string_lossy()])?;
    repository.set_secrets(platform)?;
    let edge = format!(
        "  edge:\n    kind: gateway\n    place: {{ hosts: [{}] }}\n    drain: {{ delay: 0s, timeout: 1s }}\n",
        gateway.name()
    );
    platform
        .apply(&(repository.spec(platform, &["verify: never"], &[SERVICES.to_owned(), edge])? + SECRETS))?;
    with_image(platform, "shop:lost", &["deploy", "shop", "worker", "--image", "shop:lost"])?;
    for service in ["db", "shop"] {
        commands::wait_for(platform, service, "last")?;
        platform.wait_healthy(service, SOON)?;
    }
    sql(
        platform,
        "create table orders as select id, md5(random()::text) as note from generate_series(1, 1000) id",
    )?;
    platform.cli.run(&[
        "exec",
        "shop/1",
        "--",
        "sh",
        "-c",
        "head -c 3000 /dev/urandom | base64 >/data/page",
    ])?;
    Ok(Client::new(&certificate))
}

/// Destroys all hosts and the operator's context. Returns a platform with empty hosts.
pub fn start_over(platform: &Platform, repository: &mut Repository, hosts: usize) -> Result<Platform> {
    // Its address goes away with the hosts' network.
    repository.stop();
    let empty = with_empty_hosts(platform, hosts)?;
    repository.resume().map(|()| empty)
}

/// Replaces all hosts with empty ones.
pub fn with_empty_hosts(platform: &Platform, hosts: usize) -> Result<Platform> {
    // A host has no route to the package mirrors, so it cannot build images.
    let testbed = seeded_testbed(platform)?;
    testbed.up(hosts)?;
    let muster = collect_binaries(&testbed)?.join("muster");
    let context = testbed.config().dir.join("operator.context.json");
    ensure!(!context.exists(), "the lost platform's context is still there");
    Ok(Platform { settings: platform.settings.clone(), cli: Cli::new(&muster, &context), testbed })
}

pub fn command(
    platform: &Platform,
    repository: &Repository,
    hosts: &[Host],
    passphrase: &Path,
) -> Vec<String> {
    let file = |option: &str, path: &Path| format!("--{option}={}", path.display());
    let options = [
        "--yes".to_owned(),
        "recover".to_owned(),
        "--read-on-server".to_owned(),
        format!("--repository={}", repository.url()),
        file("ca-file", &repository.file("ca.pem")),
        file("access-key-file", &repository.file("access-key")),
        file("secret-key-file", &repository.file("secret-key")),
        file("passphrase-file", passphrase),
        file("ssh-config", &platform.testbed.ssh().config_file()),
    ];
    options
        .into_iter()
        .chain(hosts.iter().map(|host| format!("root@{},name={}", host.address(), host.name())))
        .collect()
}

pub fn words(command: &[String]) -> Vec<&str> {
    command.iter().map(String::as_str).collect()
}

/// Kills the command when its progress shows `text`.
fn interrupt(platform: &Platform, command: &[&str], text: &str) -> Result<()> {
    let mut child = platform.cli.command(command).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let lines = BufReader::new(child.stderr.take().context("no output")?).lines().map_while(Result::ok);
    let mut progress = Vec::new();
    let reached = lines.inspect(|line| progress.push(line.clone())).any(|line| line.contains(text));
    child.kill()?;
    child.wait()?;
    ensure!(reached, "the command ended before `{text}`:\n{}", progress.join("\n"));
    Ok(())
}

fn run(lost: &Platform) -> Result<Value> {
    let mut repository = Repository::start(lost)?;
    let gateway = lost.hosts()?.into_iter().next().context("no host")?;
    let client = step("a database, and an app behind HTTPS", || set_up(lost, &repository, &gateway))?;
    let before = observe(lost, &client, &gateway)?;
    let backup = step("back up everything", || {
        lost.cli.run(&["backup", "run"])?;
        commands::wait_for(lost, "db", "last")
    })?;
    // As in a backup of Muster 0.3.
    repository.rclone(&["delete", "repository:images"])?;
    let old_ca = lost.cli.run(&["ca"])?;

    let platform = &step("all hosts are destroyed", || start_over(lost, &mut repository, 1))?;
    let host = &platform.hosts()?.into_iter().next().context("no host")?;
    step("a wrong passphrase changes nothing", || {
        let (objects, wrong) =
            (repository.objects("platform")?, platform.write_spec("wrong", "not the passphrase")?);
        let recover = command(platform, &repository, &platform.hosts()?, &wrong);
        refused(&platform.cli, &words(&recover)[1..], "wrong-passphrase")?;
        ensure!(
            !host.exec(&["test", "-e", "/usr/local/lib/muster/muster-agent"])?.success(),
            "the host was changed"
        );
        ensure!(repository.objects("platform")? == objects, "the repository was changed");
        Ok(())
    })?;

    let recover = command(platform, &repository, &platform.hosts()?, &repository.file("passphrase"));
    let (recover, start) = (words(&recover), Instant::now());
    step("the recovery is killed twice", || {
        ["Applying the spec", "Restoring db"].iter().try_for_each(|text| interrupt(platform, &recover, text))
    })?;
    step("it restores the database, and names the apps to deploy", || {
        let output = platform.cli.output(&recover)?;
        let text = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.code() == Some(4) && text.contains("`muster deploy --detach shop worker`"),
            "{text}"
        );
        ensure!(sql(platform, ROWS)? == before[3], "the database has other rows");
        with_image(platform, "shop:new", &["deploy", "--detach", "shop", "worker", "--image", "shop:new"])
    })?;
    let report: Value = step("the same command completes it", || platform.cli.json(&recover))?;
    let recover_s = start.elapsed().as_secs_f64();
    step("the certificate, the volume, the secret and the rows are the same", || {
        let shop = &report["services"]["shop"];
        ensure!(shop["result"] == "done" && shop["time"].is_u64(), "{report}");
        let after = observe(platform, &client, host)?;
        ensure!(after == before, "before: {before:?}\nafter: {after:?}");
        ensure!(platform.cli.run(&["ca"])? != old_ca, "the CA's key must not be in a snapshot");
        Ok(())
    })?;
    step("backups continue in a new lineage", || {
        let next = commands::back_up(platform, "db")?;
        ensure!(next["lineage"].is_string() && next["lineage"] != backup["lineage"], "{backup}, {next}");
        Ok(())
    })?;
    step("a repeated recovery restores nothing", || {
        sql(platform, "delete from orders where id > 1")?;
        platform.cli.run(&recover)?;
        ensure!(sql(platform, ROWS)?.starts_with("1|"), "the database was restored again");
        Ok(())
    })?;
    Ok(json!({ "recover_s": recover_s }))
}
