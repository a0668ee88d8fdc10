//! `muster recover --drill` on spare hosts, beside an original that keeps running.

use std::collections::BTreeSet;
use std::path::Path;
use std::thread;

use anyhow::{Context, Result, ensure};
use muster_testbed::{Host, Testbed};
use serde_json::{Value, json};

use super::commands::{self, SOON};
use super::recover::{self, sql, with_empty_hosts, with_image, words};
use super::repository::Repository;
use crate::cases;
use crate::cli::Cli;
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::gateway::https::Client;
use crate::scenarios::platform::monitoring::receivers::Receiver;
use crate::scenarios::platform::refusal::refused;
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "recovery-drill",
    what: "a drill recovers each engine, a deployed app with its volume, and Keycloak while the original fails over; the copy sends no mail and writes no backup, and a damaged backup fails it",
    images: &[
        "backup",
        "backup-postgres-17",
        "backup-mariadb-11",
        "backup-redis-8",
        "backup-s3",
        "keycloak",
        "mariadb-11",
        "minio",
        "redis-8",
        "traefik",
    ],
    effect: Effect::Creates,
    act: run,
    ..Scenario::DEFAULT
}];

/// The app has egress through its network and its own setting, and connects to the mail server every second.
const SITE: &str = r#"  edge: { kind: gateway, drain: { delay: 0s, timeout: 1s } }
  shop:
    kind: app
    image: muster/busybox:1.35
    build: .
    command: [sh, -c, "touch /data/alive; httpd -p 8080 -h /data; while sleep 1; do date >/tmp/tried; nc -w 1 @MAIL@; done"]
    networks: [proxy]
    egress: true
    volumes: ["data:/data"]
    ports: [{ port: 8080, audience: network }]
    probe: { http: { port: 8080, path: /alive }, every: 1s, timeout: 1s }
    stop: { timeout: 1s }
    routes: [{ host: shop.example.test }]
    jobs: { mail: { command: [nc, localhost, "25"], schedule: "0 3 1 1 *" } }
"#;
const DATABASE: &str = "  db: { kind: postgres, resources: { memory: 512MiB } }\n";
const ENGINES: &str = r#"  rows: { kind: mariadb, mode: single }
  cache: { kind: redis, mode: single }
  files: { kind: s3, mode: single }
  auth:
    kind: keycloak
    host: auth.example.test
    replicas: 1
    database: { mode: single }
    env: { JAVA_OPTS_APPEND: "-XX:TieredStopAtLevel=1" }
    realm: { name: shop }
"#;
const ROWS: &str = "select count(*), md5(string_agg(note, ',' order by id)) from orders";

type Case = fn(&Site) -> Result<Value>;

struct Site {
    original: Platform,
    /// The original's, and then the spare ones.
    hosts: Vec<Host>,
    repository: Repository,
    audit: Receiver,
    mail: Receiver,
}

impl Site {
    fn start(platform: &Platform) -> Result<Self> {
        let original = with_empty_hosts(platform, 6)?;
        let (hosts, machine) = (original.hosts()?, original.testbed.machine_address());
        let (audit, mail) = (Receiver::webhook(machine)?, Receiver::connections(machine)?);
        let repository = Repository::start_with_audit(&original, Some(audit.address))?;
        let ssh = format!("--ssh-config={}", original.testbed.ssh().config_file().display());
        let servers = hosts[..3].iter().map(|host| format!("root@{},name={}", host.address(), host.name()));
        let create = ["platform", "create", original.settings.platform.as_str(), &ssh].map(str::to_owned);
        original.cli.run(&words(&Vec::from_iter(create.into_iter().chain(servers))))?;
        let site = Self { original, hosts, repository, audit, mail };
        site.apply("")?;
        with_image(&site.original, "shop:1", &["deploy", "shop", "--image", "shop:1"])?;
        site.original.cli.run(&["exec", "shop/1", "--", "sh", "-c", "echo $RANDOM >/data/index.html"])?;
        Ok(site)
    }

    fn apply(&self, more: &str) -> Result<()> {
        let site = SITE.replace("@MAIL@", &self.mail.address.to_string().replace(':', " "));
        self.repository.apply(&self.original, &["verify: never"], &[site, more.to_owned()]).map(drop)
    }

    fn command(&self, hosts: &[Host], options: &[&str]) -> Vec<String> {
        let mut command =
            recover::command(&self.original, &self.repository, hosts, &self.repository.file("passphrase"));
        command.extend(["--drill", "--output=json"].iter().chain(options).map(|word| (*word).to_owned()));
        command
    }

    /// Returns the report and the copy.
    fn drill(&self, hosts: &[Host]) -> Result<(Value, Platform)> {
        let report: Value = serde_json::from_str(&self.original.cli.run(&words(&self.command(hosts, &[])))?)?;
        ensure!(report["drill"]["passed"] == true && report["drill"]["recorded"] == true, "{report}");
        let (config, context) = (self.original.testbed.config(), report["drill"]["context"].as_str());
        let cli = Cli::new(&config.bin_dir.join("muster"), Path::new(context.context("no context")?));
        let copy = Platform {
            settings: self.original.settings.clone(),
            testbed: Testbed::new(config.clone())?,
            cli,
        };
        Ok((report, copy))
    }

    fn is_spare(&self, address: &str) -> bool {
        self.hosts[3..].iter().any(|host| host.address().to_string() == address)
    }

    fn is_isolated(&self, copy: &Platform) -> Result<()> {
        copy.cli.run(&["exec", "shop/1", "--", "test", "-e", "/tmp/tried"])?;
        let senders = BTreeSet::from_iter(self.mail.messages());
        ensure!(!senders.is_empty() && !senders.iter().any(|it| self.is_spare(it)), "mail from {senders:?}");
        let next =
            |platform: &Platform| anyhow::Ok(platform.service("shop-mail")?.job.and_then(|job| job.next));
        ensure!(next(&self.original)?.is_some() && next(copy)?.is_none(), "the job is not held");
        let entries = self.audit.messages().into_iter().flat_map(|body| {
            Vec::from_iter(body.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()))
        });
        let of_copy = entries.filter(|it| it["remotehost"].as_str().is_some_and(|it| self.is_spare(it)));
        let calls =
            BTreeSet::from_iter(of_copy.filter_map(|it| Some(it["api"]["name"].as_str()?.to_owned())));
        let is_read = |call: &String| ["Get", "Head", "List"].iter().any(|verb| call.starts_with(verb));
        ensure!(calls.contains("GetObject") && calls.iter().all(is_read), "the copy's requests: {calls:?}");
        Ok(())
    }

    fn doctor(&self) -> Result<String> {
        Ok(String::from_utf8(self.original.cli.output(&["doctor"])?.stdout)?)
    }
}

fn get(platform: &Platform, url: &str) -> Result<String> {
    let client = Client::of_platform(platform)?;
    wait(url, SOON, || {
        let gateway =
            platform.service("edge")?.members.into_iter().find(|it| it.ready).context("no gateway")?;
        Ok(client.expect(200, platform.testbed.host(gateway.host.as_str())?.address(), url, &[])?.body)
    })
}

fn during_a_failover(site: &Site) -> Result<Value> {
    let original = &site.original;
    step("a database", || {
        site.apply(DATABASE)?;
        sql(
            original,
            "create table orders as select id, md5(random()::text) as note from generate_series(1, 1000) id",
        )?;
        original.cli.run(&["backup", "run"])
    })?;
    let data = |platform| anyhow::Ok([sql(platform, ROWS)?, get(platform, "https://shop.example.test/")?]);
    let before = data(original)?;
    ensure!(site.doctor()?.contains("no-recovery-drill"), "doctor does not ask for a drill");
    refused(&original.cli, &words(&site.command(&site.hosts[..1], &["--clean-up"]))[1..], "server-in-use")?;
    let (report, copy) = step("the drill", || {
        thread::scope(|scope| {
            let drill = scope.spawn(|| site.drill(&site.hosts[3..]));
            let has_agent = ["test", "-d", "/var/lib/muster/agent/members"];
            wait("the copy's members", SOON, || {
                site.hosts[3].exec(&has_agent)?.success().then_some(()).context("none")
            })?;
            let (old, host) = original.leader("db")?;
            host.kill()?;
            wait("a failover", SOON, || {
                (original.leader("db")?.0.member != old.member).then_some(()).context("not yet")
            })?;
            original.testbed.start(host.name())?;
            drill.join().ok().context("the drill's thread panicked")?
        })
    })?;
    ensure!(data(&copy)? == before && data(original)? == before, "the data differs");
    ensure!(
        report["drill"]["routes"][0]["status"] == 200 && report["services"]["db"]["age_ms"].is_u64(),
        "{report}"
    );
    site.is_isolated(&copy)?;
    let doctor = site.doctor()?;
    ensure!(doctor.contains("drill that passed") && !doctor.contains("no-recovery-drill"), "{doctor}");
    step("the original's backups continue", || {
        original.wait_healthy("db", SOON)?;
        original.cli.run(&["--yes", "service", "remove", "db", "--destroy-data"])
    })?;
    Ok(report["drill"]["phases"].clone())
}

fn with_a_damaged_backup(site: &Site) -> Result<Value> {
    // It becomes the largest object.
    site.original.cli.run(&[
        "exec",
        "shop/1",
        "--",
        "sh",
        "-c",
        "head -c 300000 /dev/urandom >/data/file",
    ])?;
    site.original.cli.run(&["backup", "run"])?;
    site.repository.damage("services/shop", "/data/")?;
    let output = site.original.cli.output(&words(&site.command(&site.hosts[3..], &["--clean-up"])));
    // The same byte again.
    site.repository.damage("services/shop", "/data/")?;
    let output = output?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success() && errors.contains("the data of shop cannot be restored"), "{errors}");
    ensure!(site.doctor()?.contains("recovery-drill-failed"), "doctor does not report it");
    for host in &site.hosts[3..] {
        let left =
            host.exec(&["sh", "-c", "docker ps -aq; find /var/lib/muster /run/muster -type f ! -name lock"])?;
        ensure!(left.stdout.trim().is_empty(), "{} still has {}", host.name(), left.stdout);
    }
    Ok(Value::Null)
}

fn of_all_engines(site: &Site) -> Result<Value> {
    let original = &site.original;
    let exec = |platform: &Platform, slot, words: &[&str]| {
        platform.cli.run(&[&["exec", slot, "--"], words].concat())
    };
    let object = |platform: &Platform, method, body| {
        let host = platform.testbed.host(platform.service("files")?.members[0].host.as_str())?;
        wait("the bucket", SOON, || super::s3::request(platform, &host, (method, "note", body), "200"))
    };
    step("four more services", || {
        site.apply(ENGINES)?;
        exec(
            original,
            "rows/1",
            &["mariadb", "-e", "CREATE TABLE app.notes (id uuid PRIMARY KEY) SELECT uuid() id"],
        )?;
        exec(original, "cache/1", &["sh", "/muster/cli.sh", "set", "note", "kept"])?;
        object(original, "PUT", "kept")?;
        ["rows", "cache", "files", "auth-db"]
            .iter()
            .try_for_each(|it| commands::wait_for(original, it, "last").map(drop))?;
        original.cli.run(&["backup", "run"])
    })?;
    let data = |platform| {
        anyhow::Ok([
            exec(platform, "rows/1", &["mariadb", "-NBe", "SELECT id FROM app.notes"])?,
            exec(platform, "cache/1", &["sh", "/muster/cli.sh", "get", "note"])?,
            object(platform, "GET", "")?,
            // Keycloak generates these keys, and stores them in its database.
            signing_keys(&get(
                platform,
                "https://auth.example.test/realms/shop/protocol/openid-connect/certs",
            )?)?,
        ])
    };
    let before = data(original)?;
    let (report, copy) = step("the drill", || site.drill(&site.hosts[3..4]))?;
    let after = data(&copy)?;
    ensure!(after == before && before[1].contains("kept"), "before: {before:?}\nafter: {after:?}");
    site.is_isolated(&copy)?;
    ensure!(!site.doctor()?.contains("recovery-drill-failed"), "doctor still reports the failed drill");
    Ok(json!({ "phases": report["drill"]["phases"], "routes": report["drill"]["routes"] }))
}

fn signing_keys(text: &str) -> Result<String> {
    let document: Value = serde_json::from_str(text)?;
    let keys = document["keys"].as_array().filter(|keys| !keys.is_empty()).context("no keys")?;
    Ok(String::from_iter(BTreeSet::from_iter(keys.iter().map(|key| key["kid"].to_string()))))
}

fn run(platform: &Platform) -> Result<Value> {
    let site = &step("the original, and three spare hosts", || Site::start(platform))?;
    let all: [(&str, Case); 3] =
        [("failover", during_a_failover), ("damaged", with_a_damaged_backup), ("engines", of_all_engines)];
    let samples = cases::run(&all.map(|(name, case)| (name, move || case(site))))?;
    site.original.testbed.down(false, false).map(|()| samples)
}
