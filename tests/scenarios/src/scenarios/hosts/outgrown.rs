//! Databases that outgrow three equal disks.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use muster_model::view::HealthWord;
use serde_json::{Value, json};

use super::disk::small_disk;
use crate::cases;
use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::platform::monitoring::receivers::Receiver;
use crate::specs;
use crate::suite::{Effect, Scenario};
use crate::writer::{CA, connections_of};

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "postgres-disk-full",
        what: "PostgreSQL refuses writes before the disks are full, also through its pooler; clients can read and drop a table, a receiver is told, and writes resume",
        images: &["pgbouncer"],
        effect: Effect::Changes,
        act: |platform| outgrow(platform, &POSTGRES),
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "mariadb-disk-full",
        what: "MariaDB refuses writes before the disks are full, no member leaves the cluster, and writes resume after a table is dropped",
        images: &["mariadb-11"],
        effect: Effect::Changes,
        act: |platform| outgrow(platform, &MARIADB),
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "s3-disk-full",
        what: "S3 refuses uploads before the disks are full, and accepts them again after objects are deleted",
        images: &["minio"],
        effect: Effect::Changes,
        act: |platform| outgrow(platform, &S3),
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "redis-nats-disk-full",
        what: "Redis and NATS refuse writes before the disks are full, and accept them again after keys or messages are deleted",
        images: &["redis", "nats"],
        effect: Effect::Changes,
        act: |platform| {
            let [redis, nats] = [&REDIS, &NATS].map(|engine| move || outgrow(platform, engine));
            cases::run(&[("redis", redis), ("nats", nats)])
        },
        ..Scenario::DEFAULT
    },
];

const NAME: &str = "store";
const SOON: Duration = Duration::from_secs(90);
/// MinIO empties its trash every five minutes.
const RESUMES: Duration = Duration::from_secs(400);
const LASTS: Duration = Duration::from_secs(15);
const DISK: &str = "/var/lib/muster";
/// Stands for the operating system, and shortens the run.
const OTHER_FILES: &str = "/var/lib/muster/other-files";
const OBJECT: &str = "/var/lib/muster/object";
const FREE_MIB_MIN: u64 = 64;
const BATCHES_MAX: usize = 80;

/// What the owner of the data asks for, through the proxies.
#[derive(Clone, Copy)]
enum Request {
    Create,
    /// Adds the batch with this number, of about 20 MB.
    Add(usize),
    Read,
    /// Deletes this many batches.
    Delete(usize),
}

struct Engine {
    settings: &'static str,
    send: fn(&Platform, Request) -> Result<String>,
    /// The server's error for a refused write.
    refusal: &'static str,
}

const POSTGRES: Engine = Engine {
    settings: "kind: postgres, mode: ha, pool: true",
    send: postgres,
    refusal: "read-only transaction",
};
const MARIADB: Engine =
    Engine { settings: "kind: mariadb, mode: ha", send: mariadb, refusal: "READ ONLY transaction" };
const S3: Engine = Engine { settings: "kind: s3", send: s3, refusal: "XMinioAdminBucketQuotaExceeded" };
const REDIS: Engine = Engine {
    settings: "kind: redis, mode: replicated, image: 'muster/redis:7.0', resources: { memory: 2GiB }",
    send: redis,
    refusal: "NOPERM",
};
const NATS: Engine =
    Engine { settings: "kind: nats, storage: 8GiB", send: nats, refusal: "Permissions Violation" };

pub fn prepare(platform: &Platform) -> Result<()> {
    platform.up()?;
    for host in platform.hosts()? {
        small_disk(&host)?;
        exec(&host, &["fallocate", "-l", "300M", OTHER_FILES])?;
    }
    platform.wait_for_voters(3)
}

fn outgrow(platform: &Platform, engine: &Engine) -> Result<Value> {
    let receiver = Receiver::webhook(platform.testbed.machine_address())?;
    step("the service starts", || start(platform, engine, &receiver))?;
    let before = members(platform)?;
    let (batches, free) = step("writes are refused", || fill(platform, engine))?;
    let problem = wait("the problem", SOON, || {
        let problems = platform.status()?.problems;
        let found = problems.iter().find(|it| it.id == format!("database-full/{NAME}") && it.urgent);
        found.cloned().with_context(|| format!("{problems:?}"))
    })?;
    println!(
        "{}",
        platform.cli.output(&["status"]).map(|it| String::from_utf8_lossy(&it.stdout).into_owned())?
    );
    ensure!(platform.service(NAME)?.health.word != HealthWord::Healthy, "it is shown as healthy");
    wait("a notification", SOON, || {
        let messages = receiver.messages();
        ensure!(messages.iter().any(|body| body.contains(&problem.id)), "{messages:?}");
        Ok(())
    })?;
    ensure!(is_refused(platform, engine, batches), "writes resumed without space");
    (engine.send)(platform, Request::Read)?;
    (engine.send)(platform, Request::Delete(batches))?;
    let deleted = Instant::now();
    wait("writes resume", RESUMES, || {
        ensure!(platform.status()?.problems.iter().all(|it| it.id != problem.id), "the problem is listed");
        (engine.send)(platform, Request::Create).and_then(|_| (engine.send)(platform, Request::Add(0)))
    })?;
    let resumed = deleted.elapsed().as_secs_f64();
    platform.wait_healthy(NAME, SOON)?;
    let after = members(platform)?;
    ensure!(after == before, "{before:?} became {after:?}");
    platform.cli.run(&["--yes", "service", "remove", NAME, "--destroy-data"])?;
    Ok(
        json!({ "batches": batches, "least_free_mib": free, "said": problem.summary, "resumed_after_s": resumed }),
    )
}

fn start(platform: &Platform, engine: &Engine, receiver: &Receiver) -> Result<()> {
    let settings = &platform.settings;
    let services = [format!("  {NAME}: {{ {} }}\n", engine.settings), specs::app(settings, 3, "served")];
    platform.apply(
        &(specs::platform(settings, &services) + "notify:\n  team: { kind: webhook, secret: team-url }\n"),
    )?;
    let url = platform.write_spec("team-url", &format!("http://{}/", receiver.address))?;
    let mut command = platform.cli.command(&["--yes", "secret", "set", "team-url"]);
    let output = command.stdin(std::fs::File::open(url)?).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    platform.wait_healthy(NAME, 3 * SOON)?;
    wait("a first write", SOON, || (engine.send)(platform, Request::Create)).map(drop)
}

/// Writes until that is refused. Returns the number of batches, and the least free space in MiB.
fn fill(platform: &Platform, engine: &Engine) -> Result<(usize, u64)> {
    for batch in 0..BATCHES_MAX {
        // A rewrite of Redis's append-only file can cause a short restriction, which ends with it.
        let is_refused = is_refused(platform, engine, batch) && {
            std::thread::sleep(LASTS);
            is_refused(platform, engine, batch)
        };
        let mut least = u64::MAX;
        for host in platform.hosts()? {
            let free = exec(&host, &["df", "-BM", "--output=avail", DISK])?;
            least =
                least.min(free.split_whitespace().last().context("no size")?.trim_end_matches('M').parse()?);
        }
        ensure!(
            least >= FREE_MIB_MIN,
            "only {least} MiB are free after {batch} batches, and writes are not refused"
        );
        if is_refused || batch % 5 == 0 {
            let page =
                ["exec", platform.settings.app.as_str(), "--", "wget", "-qO-", "http://127.0.0.1:8080/"];
            ensure!(platform.cli.run(&page)?.contains("served"), "the app does not serve");
        }
        if is_refused {
            return Ok((batch, least));
        }
    }
    bail!("{BATCHES_MAX} batches did not fill the disks")
}

/// The write that is running when the restriction starts has another error.
fn is_refused(platform: &Platform, engine: &Engine, batch: usize) -> bool {
    let error = (engine.send)(platform, Request::Add(batch)).err().map(|error| format!("{error:#}"));
    error.inspect(|error| println!("   {error}")).is_some_and(|error| error.contains(engine.refusal))
}

/// Every member with its host, start time and whether it is a primary.
fn members(platform: &Platform) -> Result<Vec<String>> {
    let members = platform.status()?.services.into_iter().flat_map(|service| service.members);
    Ok(members
        .map(|it| format!("{} {} {} {:?} {}", it.slot, it.member, it.host, it.running_since, it.primary))
        .collect())
}

/// The address of a member of a child service, and the user, password and database.
fn login(platform: &Platform, role: &str) -> Result<[String; 4]> {
    let member =
        platform.service(&format!("{NAME}-{role}"))?.members.into_iter().next().context("no member")?;
    let address = member.addresses.into_values().next().context("no address")?;
    let parts: Value = serde_json::from_str(&platform.cli.run(&["conn", NAME, "--format", "json"])?)?;
    let part = |name: &str| parts[name].as_str().map(str::to_owned).with_context(|| format!("no {name}"));
    Ok([address, part("user")?, part("password")?, part("database")?])
}

/// Runs a client in the primary's container.
fn client(platform: &Platform, argv: &[&str]) -> Result<String> {
    let output = platform.cli.output(&[&["exec", NAME, "--"], argv].concat())?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{text}");
    Ok(text)
}

fn postgres(platform: &Platform, request: Request) -> Result<String> {
    let [address, user, password, database] = login(platform, "pool")?;
    let statement = match request {
        Request::Create => "CREATE TABLE IF NOT EXISTS big (padding text)",
        Request::Add(_) => "INSERT INTO big SELECT repeat('x', 1000) FROM generate_series(1, 20000)",
        Request::Read => "SELECT length(padding) FROM big LIMIT 1",
        Request::Delete(_) => "BEGIN READ WRITE; DROP TABLE big; COMMIT",
    };
    client(
        platform,
        &["psql", &format!("postgresql://{user}:{password}@{address}:6432/{database}"), "-c", statement],
    )
}

fn mariadb(platform: &Platform, request: Request) -> Result<String> {
    let [address, user, password, database] = login(platform, "proxy")?;
    let statement = match request {
        Request::Create => "CREATE TABLE IF NOT EXISTS big (id SERIAL PRIMARY KEY, padding TEXT)",
        Request::Add(_) => "INSERT INTO big (padding) SELECT REPEAT('x', 5000) FROM seq_1_to_4000",
        Request::Read => "SELECT LENGTH(padding) FROM big LIMIT 1",
        Request::Delete(_) => "SET SESSION TRANSACTION READ WRITE; DROP TABLE big",
    };
    let password = format!("-p{password}");
    let login = ["--skip-ssl-verify-server-cert", "-h", &address, "-u", &user, &password, &database];
    client(platform, &[&["mariadb", "--no-defaults"][..], &login, &["-e", statement]].concat())
}

fn s3(platform: &Platform, request: Request) -> Result<String> {
    let host = platform.hosts()?.into_iter().next().context("no host")?;
    let urls = connections_of(platform, NAME, "write")?;
    let url = urls.iter().find_map(|url| url.strip_prefix("https://")).context("no address")?;
    let (login, addresses) = url.split_once('@').context("no login")?;
    let bucket = format!("https://{}/app", addresses.split([',', '/']).next().context("no address")?);
    let arguments = match request {
        Request::Create => return exec(&host, &["truncate", "-s", "40M", OBJECT]),
        Request::Add(batch) => format!("-T {OBJECT} {bucket}/{batch}"),
        Request::Read => format!("-o /dev/null {bucket}/0 {bucket}"),
        Request::Delete(batches) => format!("-X DELETE '{bucket}/[0-{batches}]'"),
    };
    let script = format!(
        "curl -sS --fail-with-body --fail-early --cacert {CA} --aws-sigv4 aws:amz:us-east-1:s3 \
         -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -u \"$1\" {arguments} >&2"
    );
    exec(&host, &["sh", "-c", &script, "sh", login])
}

fn password(platform: &Platform) -> Result<String> {
    Ok(platform.cli.run(&["conn", NAME, "--part", "password"])?.trim().to_owned())
}

fn redis(platform: &Platform, request: Request) -> Result<String> {
    let command = match request {
        Request::Create => "cli set small 1".to_owned(),
        Request::Add(batch) => format!("head -c 20000000 /dev/urandom | cli -x set big{batch}"),
        Request::Read => "cli strlen big0".to_owned(),
        Request::Delete(batches) => format!("cli del $(seq -f big%g 0 {batches})"),
    };
    let script = format!("export REDISCLI_AUTH=$1; cli() {{ redis-cli -e --user app \"$@\"; }}; {command}");
    client(platform, &["sh", "-c", &script, "sh", &password(platform)?])
}

/// Sends a request several times, and fails at the first error. Arguments: password, count, subject, and a command that prints the body.
const NATS_CLIENT: &str = r#"
exec 3<>/dev/tcp/127.0.0.1/4222
printf 'CONNECT {"verbose":false,"user":"app","pass":"%s"}\r\nSUB _INBOX.a 1\r\n' "$1" >&3
body=$(eval "$4")
for _ in $(seq "$2"); do
  printf 'PUB %s _INBOX.a %d\r\n%s\r\n' "$3" ${#body} "$body" >&3
  reply=$(timeout 20 grep -m1 -aE '^(-ERR|\{)' <&3 | cut -c1-300)
  case $reply in '' | -ERR* | *'"error"'*) echo "$reply"; exit 1 ;; esac
done"#;

fn nats(platform: &Platform, request: Request) -> Result<String> {
    let arguments = match request {
        Request::Create => ["1", "$JS.API.STREAM.CREATE.big", r#"echo '{"name":"big","num_replicas":3}'"#],
        Request::Add(_) => ["20", "big", "head -c 750000 /dev/urandom | base64 -w0"],
        Request::Read => ["1", "$JS.API.STREAM.MSG.GET.big", r#"echo '{"seq":1}'"#],
        Request::Delete(_) => ["1", "$JS.API.STREAM.PURGE.big", ":"],
    };
    client(platform, &[&["bash", "-c", NATS_CLIENT, "bash", &password(platform)?][..], &arguments].concat())
}
