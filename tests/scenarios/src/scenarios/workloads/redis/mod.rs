//! Redis 8 under what applications ordinarily do: granted commands, parameters, long scripts, slow subscribers, exhausted
//! connections, a cluster with TLS, and the guide to moving in.

mod guide;
mod session;

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::{MemberView, OperationView};
use serde_json::{Value, json};

use self::session::{Session, Tunnel};
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::platform::refusal::field_refused;
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "redis-workloads",
    what: "on Redis 8, users' commands, parameters, long scripts, client limits, cluster TLS and the migration guide work",
    images: &["redis", "redis-8"],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

const SOON: Duration = Duration::from_secs(180);

/// `old` is rendered as in Muster 0.1.
fn spec(platform: &Platform, parameters: &str) -> String {
    format!(
        "muster: 1
platform: {}
networks:
  cachenet: {{ subnet: {} }}
services:
  old: {{ kind: redis, mode: single, version: '7.0', defaults: 1 }}
  cache:
    kind: redis
    mode: replicated
    parameters: {{ maxclients: 100{parameters} }}
    users:
      - {{ name: app, commands: [flushdb] }}
      - {{ name: reports, read_only: true, keys: ['report:*'] }}
  shards: {{ kind: redis, mode: cluster, tls: required }}
  client:
    kind: app
    image: muster/redis:8.0
    command: [sleep, '1000000']
    networks: [cachenet]
    stop: {{ timeout: 1s }}
    uses: [{{ service: shards }}]
",
        platform.settings.platform, platform.settings.cachenet
    )
}

fn run(platform: &Platform) -> Result<Value> {
    step("create the services", || {
        platform.apply(&spec(platform, ""))?;
        ["old", "cache", "shards", "client"]
            .iter()
            .try_for_each(|name| platform.wait_healthy(name, SOON).map(drop))
    })?;
    let cache = Tunnel::open(platform, "cache", "app")?;
    let before = primary(platform)?;
    step("the guide", || guide::run(platform, &cache))?;
    step("a cluster redirects to TLS ports", || cluster_tls(platform))?;
    step("users' rights; FLUSHDB leaves the service healthy", || rights(platform, &cache))?;
    step("scripts of 3 s and 8 s", || scripts(platform, &cache))?;
    step("parameters are applied without a restart", || parameters(platform, &cache))?;
    step("subscribers that never read are disconnected", || slow_subscribers(&cache))?;
    step("all connections in use", || connections(platform, &cache))?;
    let after = primary(platform)?;
    ensure!(after.slot == before.slot && after.restarts == before.restarts, "{before:?} became {after:?}");
    Ok(json!({}))
}

fn primary(platform: &Platform) -> Result<MemberView> {
    let members = platform.wait_healthy("cache", SOON)?.members;
    members.into_iter().find(|member| member.role.as_deref() == Some("master")).context("no primary")
}

fn cluster_tls(platform: &Platform) -> Result<()> {
    let script = "printf 'GET %s\\n' key:1 key:2 key:3 key:4 other | REDISCLI_AUTH=$(cat /muster/shards/password) \
                  redis-cli -c --tls --cacert \"$(cat /muster/shards/ca)\" -h shards -p 6381 --user app";
    let replies = platform.cli.run(&["exec", "client/1", "--", "sh", "-c", script])?;
    let (redirects, values): (Vec<&str>, Vec<&str>) =
        replies.lines().partition(|line| line.starts_with("->"));
    ensure!(values == ["1", "2", "3", "4", ""], "{replies}");
    ensure!(!redirects.is_empty() && redirects.iter().all(|line| line.ends_with(":6381")), "{replies}");
    Ok(())
}

fn rights(platform: &Platform, cache: &Tunnel) -> Result<()> {
    Tunnel::open(platform, "old", "app")?
        .session()?
        .expect(&[("FLUSHDB", "-NOPERM"), ("CLIENT LIST", "-NOPERM")])?;
    let mut app = cache.session()?;
    app.expect(&[
        ("CLIENT LIST", "id="),
        ("FLUSHDB", "OK"),
        ("EXISTS key:1", "0"),
        ("FLUSHALL", "-NOPERM"),
        ("CONFIG GET masterauth", "-NOPERM"),
        ("SET report:1 one", "OK"),
    ])?;
    let reads = [("GET report:1", "one"), ("SET report:1 two", "-NOPERM"), ("GET list", "-NOPERM")];
    Tunnel::open(platform, "cache", "reports")?.session()?.expect(&reads)?;
    wait("the term to be written again", SOON, || app.expect(&[("EXISTS muster:master", "1")]))?;
    wait("the end of that operation", SOON, || {
        let service = platform.wait_healthy("cache", SOON)?;
        ensure!(service.operation.is_none(), "{:?}", service.operation);
        Ok(())
    })
}

fn operations(platform: &Platform) -> Result<usize> {
    Ok(platform.cli.json::<Vec<OperationView>>(&["op", "ls", "--all"])?.len())
}

/// The service's health as JSON, with the codes of its reasons.
fn reasons(platform: &Platform) -> Result<String> {
    Ok(serde_json::to_string(&platform.service("cache")?.health)?)
}

fn scripts(platform: &Platform, cache: &Tunnel) -> Result<()> {
    let (mut runner, mut idle, mut subscriber) = (cache.session()?, cache.session()?, cache.session()?);
    subscriber.expect(&[("SUBSCRIBE news", "subscribe news 1")])?;
    let (slot, operations_before) = (primary(platform)?.slot, operations(platform)?);
    // Redis 8 freezes TIME until a script is reported as busy, but the replica's lag follows the clock in whole seconds.
    let lag = "tonumber(redis.call('INFO', 'replication'):match('lag=(%d+)'))";
    for (seconds, clock, ticks) in [(3, lag, 4), (8, "redis.call('TIME')[1] + 0", 9)] {
        runner.send(&format!(
            "EVAL \"local stop = {clock} + {ticks} while {clock} < stop do end return 'done'\" 0"
        ))?;
        sleep(Duration::from_millis(500));
        idle.send("PING")?;
        let (start, mut named) = (Instant::now(), false);
        while start.elapsed() < Duration::from_secs(seconds + 2) {
            let service = platform.service("cache")?;
            let leads = |member: &MemberView| member.slot == slot && member.role.as_deref() == Some("master");
            ensure!(service.members.iter().any(leads), "the primary lost its role: {service:?}");
            named |= reasons(platform)?.contains("redis-script-running");
            sleep(Duration::from_millis(300));
        }
        let waited = idle.reply()?;
        ensure!(waited.starts_with(if seconds == 3 { "PONG" } else { "-BUSY" }), "{seconds} s: {waited}");
        ensure!(
            runner.reply()? == "done" && named == (seconds == 8),
            "{seconds} s: named in status: {named}"
        );
        idle.expect(&[("PUBLISH news after", "1")])?;
        ensure!(subscriber.reply()? == "message news after");
    }
    ensure!(operations(platform)? == operations_before, "a script started an operation");
    Ok(())
}

fn parameters(platform: &Platform, cache: &Tunnel) -> Result<()> {
    let (mut writer, mut subscriber) = (cache.session()?, cache.session()?);
    subscriber.expect(&[("SUBSCRIBE __keyevent@0__:expired", "subscribe")])?;
    let managed = platform.write_spec("managed.yaml", &spec(platform, ", appendonly: false"))?;
    field_refused(&platform.cli, &managed.to_string_lossy(), "services.cache.parameters")?;
    platform.apply(&spec(platform, ", notify-keyspace-events: Ex"))?;
    writer.expect(&[("SET session 1 PX 50", "OK")])?;
    let event = subscriber.reply()?;
    ensure!(event == "message __keyevent@0__:expired session", "{event}");
    Ok(())
}

/// With full data, 300 MB wait for ten subscribers, in a container of 256MiB.
fn slow_subscribers(cache: &Tunnel) -> Result<()> {
    let mut app = cache.session()?;
    let fill = "EVAL \"for i = 1, 130 do redis.call('SETRANGE', 'big:' .. i, 1000000, 'x') end return 1\" 0";
    app.expect(&[("SELECT 1", "OK"), (fill, "1")])?;
    let subscribe = |channel: u32| {
        let mut session = cache.session()?;
        session.expect(&[(&format!("SUBSCRIBE {channel}"), "subscribe")]).map(|()| session)
    };
    let _subscribers: Vec<Session> = (0..10).map(subscribe).collect::<Result<_>>()?;
    for round in 0..300 {
        // Refused with OOM while the buffers fill the memory, unless the script says otherwise.
        let script =
            "#!lua flags=allow-oom\\nreturn redis.call('PUBLISH', ARGV[1], string.rep('x', 1000000))";
        let reply = app.ask(&format!("EVAL \"{script}\" 0 {}", round % 10))?;
        ensure!(!reply.starts_with('-'), "{reply}");
    }
    let stats = app.ask("INFO stats")?;
    ensure!(!stats.contains("evicted_clients:0\r"), "no client was evicted");
    app.expect(&[("DBSIZE", "130"), ("FLUSHDB", "OK")])
}

fn connections(platform: &Platform, cache: &Tunnel) -> Result<()> {
    let operations_before = operations(platform)?;
    let mut session = cache.session()?;
    let direct = format!("cache/{}", primary(platform)?.slot.index);
    // Health checks take and free connections too, so the last ones need several attempts.
    let hold = "for i in $(seq 110); do exec {fd}<>/dev/tcp/127.0.0.1/6379; done; \
                for i in $(seq 100); do exec {fd}<>/dev/tcp/127.0.0.1/6379; sleep 0.25; done";
    let mut holder = platform.cli.command(&["exec", &direct, "--", "bash", "-c", hold]).spawn()?;
    let named = wait("the reason", Duration::from_secs(20), || {
        let health = reasons(platform)?;
        ensure!(health.contains("redis-connections-exhausted"), "{health}");
        Ok(())
    });
    holder.wait()?;
    named?;
    session.expect(&[("SET still here", "OK")])?;
    ensure!(operations(platform)? == operations_before, "exhausted connections started an operation");
    Ok(())
}
