//! `healthy` is true for visitors, what precedes an outage is reported, and stored health is not shown as current.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::{EventView, HealthWord, ProblemType};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::{SOON, place_of, remove, shell};
use crate::cases::{self, Check};
use crate::cli::{Cli, code_in};
use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::hosts::faults::starts;
use crate::scenarios::hosts::partial_faults::condition;
use crate::scenarios::network::audiences::container;
use crate::specs;

const REPAIRED: Duration = Duration::from_secs(30);
const WEB: &str = r#"  web:
    kind: app
    image: muster/busybox:1.35
    command: [sh, -c, "echo welcome >/tmp/index.html; httpd -p 8082 -h /tmp; exec httpd -f -p 8080 -h /tmp"]
    replicas: 3
    networks: [proxy, dbnet]
    ports: ["8081:8080", "127.0.0.1:8082:8082"]
    resources: { memory: 32MiB }
    stop: { timeout: 1s }
    update: { soak: 1s }
    routes: [{ host: web.example.test, port: 8080, redirect_https: false }]
"#;
/// Without a publication, Muster would advance the slot, and it would hold no WAL.
const DATABASE: &str = "  db:\n    kind: postgres\n    mode: single\n    parameters: { autovacuum_freeze_max_age: 100000 }\n    \
    slots: [{ name: feed, publication: feed }]\n    tls: required\n    publish: { port: 5432, allow: [192.0.2.1, 192.0.2.2] }\n";
const PSQL: &str = "psql -XAtq -h /run/postgresql -U postgres";
/// A native table of that name keeps iptables, and so any repair, from working.
const FOREIGN_NAT: &str = "nft 'flush ruleset; add table ip nat; add chain ip nat PREROUTING { type filter hook input priority 5; }'";

pub fn run(platform: &Platform) -> Result<Value> {
    let address = platform.hosts()?.iter().map(Host::join_segment).collect::<Result<Vec<_>>>()?[0];
    let spec = |address: Ipv4Addr, more: &str| {
        let edge = format!(
            "  edge:\n    kind: gateway\n    replicas: 2\n    entry: {{ floating: {{ provider: arp, address: {address} }} }}\n"
        );
        specs::platform(&platform.settings, &[edge, WEB.to_owned(), more.to_owned()])
    };
    let with_cache = |memory: &str| {
        spec(
            address,
            &format!(
                "{DATABASE}  cache:\n    kind: redis\n    mode: single\n    resources: {{ memory: {memory} }}\n"
            ),
        )
    };
    let applied = || platform.apply(&with_cache("256MiB"));
    let checks: [Check<'_>; 11] = [
        ("unusable-address", &|| unusable_address(platform, &spec(Ipv4Addr::new(192, 0, 2, 77), ""))),
        ("killed-child", &|| applied().and_then(|_| killed_child(platform))),
        ("old-transaction", &|| applied().and_then(|_| old_transaction(platform))),
        ("idle-slot", &|| applied().and_then(|_| idle_slot(platform))),
        ("shrunk-cache", &|| applied().and_then(|_| shrunk_cache(platform, &with_cache("96MiB")))),
        ("flushed-rules", &|| applied().and_then(|_| flushes(platform, address))),
        ("unrepairable-rules", &|| applied().and_then(|_| beyond_repair(platform, address))),
        ("no-report", &|| applied().and_then(|_| unreported(platform))),
        ("app-rollback", &|| applied().and_then(|_| rollback(platform, &with_cache("256MiB")))),
        ("database-rollback", &|| applied().and_then(|_| database_rollback(platform, &with_cache("256MiB")))),
        ("blocked-galera", &|| blocked_galera(platform, &with_cache("256MiB"))),
    ];
    cases::run(&checks)?;
    remove(platform, &["web", "edge", "db", "cache"])?;
    Ok(json!({}))
}

fn visit(address: Ipv4Addr, port: u16) -> Result<()> {
    let mut stream = TcpStream::connect_timeout(&(address, port).into(), Duration::from_secs(1))?;
    stream.set_read_timeout(Some(Duration::from_secs(3)))?;
    stream.write_all(b"GET / HTTP/1.0\r\nHost: web.example.test\r\n\r\n")?;
    let mut page = String::new();
    stream.read_to_string(&mut page)?;
    ensure!(page.contains("welcome"), "{page}");
    Ok(())
}

fn holder(platform: &Platform) -> Result<Host> {
    let entry = platform.status()?.entry_points.pop().context("no entry point")?;
    platform.testbed.host(entry.hosts.first().context("no host has the address")?)
}

fn unusable_address(platform: &Platform, spec: &str) -> Result<()> {
    let path = platform.write_spec("spec.yaml", spec)?;
    let output = platform.cli.output(&["-o", "json", "--yes", "apply", &path.to_string_lossy()])?;
    ensure!(code_in(&output).as_deref() == Some("entry-unusable"), "{output:?}");
    let health = platform.service("edge")?.health;
    let names_cause = health.reasons.iter().any(|it| it.text().contains("no interface is in the network"));
    ensure!(health.word == HealthWord::Down && names_cause, "{health:?}");
    Ok(())
}

/// Waits for a warning as a notice, a problem and an event.
fn warned(platform: &Platform, problem: ProblemType, code: &str, text: &str) -> Result<()> {
    wait(code, 2 * REPAIRED, || {
        let status = platform.status()?;
        ensure!(status.notices.iter().any(|it| it.contains(text)), "{:?}", status.notices);
        ensure!(
            status.problems.iter().any(|it| it.code == problem && it.id.starts_with(code)),
            "{:?}",
            status.problems
        );
        Ok(())
    })?;
    let events: Vec<EventView> = platform.cli.json(&["events", "--tail", "500"])?;
    let count = events.iter().filter(|event| event.code == code).count();
    ensure!(count == 1, "{count} events {code}");
    Ok(())
}

fn killed_child(platform: &Platform) -> Result<()> {
    let (host, _) = place_of(platform, "web")?;
    let before = starts(&host)?;
    shell(platform, "web", "for n in 1 2 3; do dd if=/dev/zero of=/dev/null bs=200M count=1 || true; done")?;
    warned(platform, ProblemType::OutOfMemory, "out-of-memory", "killed for lack of memory")?;
    ensure!(starts(&host)? == before, "the container did not keep running");
    Ok(())
}

fn old_transaction(platform: &Platform) -> Result<()> {
    let (host, name) = place_of(platform, "db")?;
    let open = format!("{PSQL} -c 'BEGIN' -c 'SELECT txid_current()' -c 'SELECT pg_sleep(600)'");
    host.docker(&["exec", "-d", &name, "sh", "-c", &open], SOON)?;
    let pid = wait("the open transaction", SOON, || {
        let pid = shell(
            platform,
            "db",
            &format!("{PSQL} -c \"SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'\""),
        )?;
        Ok(pid.trim().parse::<u32>()?)
    })?;
    let burn = "DO $$ BEGIN FOR i IN 1..220000 LOOP PERFORM txid_current(); COMMIT; END LOOP; END $$";
    shell(platform, "db", &format!("{PSQL} -c 'SET synchronous_commit = off' -c '{burn}'"))?;
    warned(
        platform,
        ProblemType::EngineWarning,
        "postgres-old-transaction",
        &format!("pid {pid} (user postgres"),
    )?;
    warned(platform, ProblemType::EngineWarning, "postgres-transaction-id-age", "is over 200000")?;
    shell(platform, "db", &format!("{PSQL} -c 'SELECT pg_terminate_backend({pid})'")).map(drop)
}

fn idle_slot(platform: &Platform) -> Result<()> {
    // The creation of a logical slot waits for open transactions, such as that of the previous case.
    wait("the slot", SOON, || {
        let query = "SELECT slot_name FROM pg_replication_slots WHERE confirmed_flush_lsn IS NOT NULL";
        ensure!(
            shell(platform, "db", &format!("{PSQL} -c '{query}'"))?.contains("feed"),
            "it does not exist"
        );
        Ok(())
    })?;
    shell(
        platform,
        "db",
        &format!("for n in $(seq 18); do {PSQL} -c 'SELECT txid_current(), pg_switch_wal()'; done"),
    )?;
    warned(platform, ProblemType::EngineWarning, "postgres-slot-holds-wal", "slot feed holds over")
}

fn blocked_galera(platform: &Platform, spec: &str) -> Result<()> {
    platform.apply(&format!("{spec}  rows: {{ kind: mariadb }}\n"))?;
    let fill = "CREATE TABLE large (id INT PRIMARY KEY); INSERT INTO large SELECT seq FROM seq_1_to_20000";
    shell(platform, "rows", &format!("mariadb app -e '{fill}'"))?;
    // Each row is expensive until the statement has run for 25 s.
    let alter = "ALTER TABLE large ADD size INT DEFAULT \
        (LENGTH(SHA2(REPEAT(id, IF(SYSDATE() < NOW() + INTERVAL 25 SECOND, 2000000, 1)), 512))), ALGORITHM = COPY";
    let (host, name) = place_of(platform, "rows")?;
    host.docker(&["exec", "-d", &name, "mariadb", "app", "-e", alter], SOON)?;
    wait("the statement is named", 2 * REPAIRED, || {
        let notices = platform.status()?.notices;
        ensure!(notices.iter().any(|it| it.contains("the ALTER statement of connection")), "{notices:?}");
        Ok(())
    })?;
    platform.wait_healthy("rows", SOON)?;
    remove(platform, &["rows"])
}

fn shrunk_cache(platform: &Platform, spec: &str) -> Result<()> {
    let client = "REDISCLI_AUTH=$(cat /muster/secrets/admin) redis-cli -e --user muster-admin";
    shell(platform, "cache", &format!("{client} setrange large 70000000 x"))?;
    let path = platform.write_spec("smaller.yaml", spec)?;
    wait("the plan is refused", REPAIRED, || {
        let output = platform.cli.output(&["plan", &path.to_string_lossy()])?;
        let text = String::from_utf8_lossy(&output.stderr) + String::from_utf8_lossy(&output.stdout);
        ensure!(!output.status.success() && text.contains("cache/1 holds about"), "{text}");
        Ok(())
    })?;
    ensure!(platform.apply(spec).is_err() && platform.service("cache")?.revision.0 == 1, "it was applied");
    Ok(())
}

fn restart_docker(platform: &Platform, host: &Host) -> Result<()> {
    host.engine_kill()?;
    host.engine_start()?;
    host.wait_for_engine()?;
    wait("the substitutes are removed", REPAIRED, || {
        ensure!(!exec(host, &["iptables-save"])?.contains("MUSTER-PUB"));
        ensure!(condition(&platform.status()?, host, "net-docker-rules-lost").is_none());
        Ok(())
    })
}

fn flushes(platform: &Platform, address: Ipv4Addr) -> Result<()> {
    let host = holder(platform)?;
    let running = starts(&host)?;
    let reachable = || {
        visit(address, 80)?;
        visit(host.address(), 8081)?;
        exec(&host, &["timeout", "2", "bash", "-c", ": </dev/tcp/127.0.0.1/8082"]).map(drop)
    };
    reachable()?;
    for flush in ["iptables -t nat -F DOCKER", "iptables -P FORWARD DROP; iptables -F", "nft flush ruleset"] {
        exec(&host, &["sh", "-ec", flush])?;
        wait(flush, REPAIRED, reachable)?;
    }
    ensure!(
        starts(&host)? == running && holder(platform)?.name() == host.name(),
        "the repair moved something"
    );
    let web = platform.service("web")?;
    let member = web.members.iter().find(|it| it.host.as_str() == host.name()).context("no member")?;
    host.docker(&["rm", "-f", &container(&host, member)?], SOON)?;
    wait("a new container's port", 2 * REPAIRED, reachable)?;
    exec(&host, &["iptables", "-A", "DOCKER-USER", "-p", "tcp", "--dport", "8080", "-j", "DROP"])?;
    ensure!(visit(host.address(), 8081).is_err(), "the operator's rule is bypassed");
    exec(&host, &["iptables", "-D", "DOCKER-USER", "-p", "tcp", "--dport", "8080", "-j", "DROP"])?;
    restart_docker(platform, &host)?;
    reachable()
}

fn beyond_repair(platform: &Platform, address: Ipv4Addr) -> Result<()> {
    let host = holder(platform)?;
    exec(&host, &["sh", "-ec", FOREIGN_NAT])?;
    wait("the site responds again", 2 * REPAIRED, || visit(address, 80))?;
    ensure!(holder(platform)?.name() != host.name(), "the address has not moved");
    for service in ["edge", "web"] {
        ensure!(platform.service(service)?.health.word != HealthWord::Healthy, "{service} is healthy");
    }
    exec(&host, &["nft", "delete", "table", "ip", "nat"])?;
    restart_docker(platform, &host)?;
    platform.wait_healthy("edge", SOON).map(drop)
}

fn rollback(platform: &Platform, spec: &str) -> Result<()> {
    let (config, host) = (platform.testbed.config(), place_of(platform, "web")?.0);
    let context = config.dir.join("on-call.context.json");
    platform.cli.run(&[
        "operator",
        "add",
        "on-call",
        "--role",
        "operator",
        "--out",
        &context.to_string_lossy(),
    ])?;
    let operator = Cli::new(&config.bin_dir.join("muster"), &context);
    platform.apply(&spec.replace("\"8081:", "\"127.0.0.1:8081:"))?;
    let refused = operator.output(&["--yes", "service", "rollback", "web", "--remove-restrictions"])?;
    ensure!(String::from_utf8_lossy(&refused.stderr).contains("only an admin"), "{refused:?}");
    operator.run(&["--yes", "service", "rollback", "web"])?;
    ensure!(visit(host.address(), 8081).is_err(), "the port is open again");
    Ok(())
}

fn database_rollback(platform: &Platform, spec: &str) -> Result<()> {
    platform.apply(&spec.replace(", 192.0.2.2]", "]"))?;
    platform.cli.run(&["--yes", "service", "rollback", "db"])?;
    let live = platform.cli.json::<Value>(&["spec", "show"])?["services"]["db"]["publish"].to_string();
    ensure!(
        live.contains("192.0.2.1") && !live.contains("192.0.2.2"),
        "the removed address is allowed again: {live}"
    );
    Ok(())
}

fn unreported(platform: &Platform) -> Result<()> {
    let hosts = platform.hosts()?;
    let each = |act: fn(&Host, &str) -> Result<()>, unit| hosts.iter().try_for_each(|host| act(host, unit));
    platform.wait_healthy("web", SOON)?;
    platform.leading_coordinator()?.unit_restart("muster-coordinator")?;
    let word = platform.service("web")?.health.word;
    ensure!(word == HealthWord::Healthy, "web is {word} after a change of leader");
    each(Host::unit_stop, "muster-coordinator")?;
    each(Host::unit_stop, "muster-agent")?;
    each(Host::unit_start, "muster-coordinator")?;
    let status = wait("a quorum", SOON, || platform.status())?;
    each(Host::unit_start, "muster-agent")?;
    let words: Vec<_> = status.services.iter().map(|it| (&it.name, it.health.word)).collect();
    ensure!(words.iter().all(|(_, word)| *word == HealthWord::Unknown), "without any agent: {words:?}");
    ["web", "edge", "db"].iter().try_for_each(|name| platform.wait_healthy(name, SOON).map(drop))
}
