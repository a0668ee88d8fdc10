//! A NATS cluster: authentication, a killed server, a rolling restart and a replacement. This is the example kind of
//! docs/development/adding-a-kind.md.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::ServiceView;
use muster_testbed::Host;
use serde_json::{Value, json};

use super::network::audiences::container;
use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::specs;
use crate::suite::{Effect, Scenario};

/// Creates the platform if necessary.
///
/// # Errors
/// The platform does not come up.
pub fn prepare(platform: &Platform) -> Result<()> {
    platform.up()
}

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "nats",
        what: "a NATS cluster forms, rejects anonymous clients, and recovers from a killed leader and a rolling restart",
        images: &["nats"],
        runs: 3,
        effect: Effect::Changes,
        act: nats,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "nats-replace",
        what: "`service replace` replaces a NATS server on a lost host, and a stream regains three copies with its message",
        hosts: 4,
        images: &["nats"],
        runs: 3,
        effect: Effect::Changes,
        act: nats_replace,
        ..Scenario::DEFAULT
    },
];

const WHOLE: Duration = Duration::from_secs(120);
const DOCKER: Duration = Duration::from_secs(30);

/// Creates three healthy servers, and a client app.
fn form(platform: &Platform) -> Result<ServiceView> {
    prepare(platform)?;
    let name = format!("{}-bus", platform.settings.platform);
    let bus = format!(
        "  {name}:\n    kind: nats\n    users: [{{ name: shop }}]\n    storage: 256MiB\n    update: {{ deadline: 90s, soak: 1s }}\n"
    );
    let client = specs::client("busclient", &platform.settings, "dbnet", 1, false);
    platform.apply(&specs::platform(&platform.settings, &[bus, client]))?;
    platform.wait_healthy(&name, WHOLE)
}

fn nats(platform: &Platform) -> Result<Value> {
    let formed = form(platform)?;
    let name = formed.name.as_str();
    ensure!(count(&formed, "leader") == 1, "one server leads the streams: {:?}", formed.members);
    let greeting = speak(platform, &formed, None, "PING\\r\\n")?;
    ensure!(greeting.contains("Authorization Violation"), "a stranger was let in: {greeting}");
    let password = password(&platform.cli.run(&["conn", name, "-o", "json"])?)?;
    let answer = speak(platform, &formed, Some(&password), "PING\\r\\n")?;
    ensure!(answer.contains("PONG") && !answer.contains("-ERR"), "a known user was refused: {answer}");
    let leader = formed.members.iter().find(|m| m.role.as_deref() == Some("leader")).context("no leader")?;
    let host = platform.testbed.host(leader.host.as_str())?;
    host.docker(&["kill", "--signal", "KILL", &container(&host, leader)?], DOCKER)?;
    let again = wait("the killed server serves again", WHOLE, || {
        let now = platform.service(name)?;
        let back = now.members.iter().find(|m| m.slot == leader.slot).context("no member")?;
        ensure!(back.ready && back.restarts > leader.restarts, "not yet: {back:?}");
        Ok(now)
    })?;
    platform.cli.run(&["--yes", "service", "restart", name])?;
    let restarted = platform.wait_healthy(name, WHOLE)?;
    Ok(
        json!({ "roles": roles(&formed), "after_the_kill": roles(&again), "after_the_restart": roles(&restarted) }),
    )
}

fn nats_replace(platform: &Platform) -> Result<Value> {
    let formed = form(platform)?;
    let name = formed.name.as_str();
    let password = password(&platform.cli.run(&["conn", name, "-o", "json"])?)?;
    let ask = |bus: &ServiceView, subject: &str, body: &str| {
        let words = format!("SUB answer 1\\r\\nPUB {subject} answer {}\\r\\n{body}\\r\\n", body.len());
        speak(platform, bus, Some(&password), &words)
    };
    let made = ask(
        &formed,
        "$JS.API.STREAM.CREATE.orders",
        r#"{"name":"orders","subjects":["orders.*"],"num_replicas":3}"#,
    )?;
    ensure!(made.contains("stream_create_response") && !made.contains(r#""error""#), "no stream: {made}");
    // On a reused platform, the stream has the previous run's message.
    let emptied = ask(&formed, "$JS.API.STREAM.PURGE.orders", "")?;
    ensure!(emptied.contains(r#""success":true"#), "not emptied: {emptied}");
    let stored = ask(&formed, "orders.one", "paid")?;
    ensure!(stored.contains(r#""seq":"#), "not stored: {stored}");
    let lost = formed.members.iter().find(|m| m.role.as_deref() != Some("leader")).context("no follower")?;
    let host = platform.testbed.host(lost.host.as_str())?;
    host.kill()?;
    let slot = lost.slot.to_string();
    wait("its host is down", WHOLE, || {
        platform.cli.run(&["--yes", "service", "replace", &slot, "--confirm-lost"]).map(drop)
    })?;
    let whole = platform.wait_healthy(name, WHOLE)?;
    let begin = Instant::now();
    let copies = wait("the stream has three copies", WHOLE, || {
        let info = ask(&whole, "$JS.API.STREAM.INFO.orders", "")?;
        let current = info.matches(r#""current":true"#).count();
        ensure!(current == 2 && !info.contains(r#""current":false"#), "{info}");
        ensure!(info.contains(r#""messages":1,"#), "a stored message is lost: {info}");
        Ok(current + 1)
    })?;
    let copied = begin.elapsed().as_secs_f64();
    // The replaced server returns, and must do no harm.
    platform.testbed.start(host.name())?;
    platform.wait_healthy(name, WHOLE)?;
    Ok(json!({ "lost": slot, "copies": copies, "copied_after_s": copied, "roles": roles(&whole) }))
}

fn roles(service: &ServiceView) -> Vec<&str> {
    service.members.iter().map(|member| member.role.as_deref().unwrap_or("none")).collect()
}

fn count(service: &ServiceView, role: &str) -> usize {
    roles(service).iter().filter(|r| **r == role).count()
}

/// The first password of a connection string.
fn password(url: &str) -> Result<String> {
    let rest = url.split("nats://shop:").nth(1).context("no connection string")?;
    Ok(rest.split('@').next().context("no password")?.to_owned())
}

/// Sends NATS commands, in `printf` syntax, from the client app, and returns the server's response.
fn speak(platform: &Platform, bus: &ServiceView, password: Option<&str>, words: &str) -> Result<String> {
    let client = platform.wait_healthy("busclient", WHOLE)?;
    // A member on a lost host is still listed.
    let member = client.members.iter().find(|member| member.ready).context("no client")?;
    let host: Host = platform.testbed.host(member.host.as_str())?;
    let ready = bus.members.iter().find(|m| m.ready).context("no server")?;
    let server = ready.addresses.values().next().context("no address")?;
    let login = password.map_or_else(String::new, |p| format!(r#","user":"shop","pass":"{p}""#));
    let script = format!(
        r#"(printf 'CONNECT {{"verbose":false{login}}}\r\n{words}'; sleep 1) | nc -w 3 {server} 4222"#
    );
    exec(&host, &["docker", "exec", &container(&host, member)?, "sh", "-c", &script])
}
