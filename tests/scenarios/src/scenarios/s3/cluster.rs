//! S3 under faults and planned changes. Objects are written through the proxies, and read back in full.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::reason;
use muster_model::view::{HealthWord, MemberView, OperationState, OperationView, ServiceView};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::late_return::comes_back;
use crate::clock::wait;
use crate::image_sets;
use crate::platform::{Platform, exec};
use crate::scenarios::network::audiences::container;
use crate::specs;
use crate::suite::{Effect, Scenario};
use crate::writer::{CA, Writer, connections_of, judge_losses, trust};

const WHOLE: Duration = Duration::from_secs(240);
const DOCKER: Duration = Duration::from_secs(60);
/// How long to write after a recovery.
const AFTER: Duration = Duration::from_secs(5);
/// How long to write before a fault.
const BEFORE: Duration = Duration::from_secs(5);

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "s3-create",
        what: "one apply creates S3 on three hosts, which accepts a declared user, rejects MinIO's default login and does not start without credentials",
        images: image_sets::S3,
        runs: 3,
        effect: Effect::Creates,
        act: create,
        ..Scenario::DEFAULT
    },
    crate::scenarios::all_engines::members::S3_REFUSALS,
    Scenario {
        name: "s3-broken-image",
        what: "an S3 image that exits at once pauses the update before any member restarts, and `service rollback` reverts it",
        images: &["minio", "minio-broken", "minio-next"],
        runs: 3,
        act: broken_image,
        ..Scenario::DEFAULT
    },
    super::dead_host::COMPARED,
    super::transfers::TRANSFERS,
    crate::scenarios::all_engines::drills::S3,
    super::metrics::METRICS,
    super::console::CONSOLE,
    super::layouts::WIDE,
    Scenario {
        name: "s3-secret-rotate",
        what: "S3's user keys are rotated without a restart, and its root credentials with an announced interruption",
        images: image_sets::S3,
        runs: 3,
        act: crate::scenarios::security::rotate::s3,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "s3-heal",
        what: "objects written while a host was down are healed after it returns, and survive the loss of another host",
        images: image_sets::S3,
        runs: 3,
        act: super::heal::heal,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "s3-tls",
        what: "the certificate of S3's proxies is verified and rotated, and `tls: required` is enforced, without interrupting a connected client",
        images: image_sets::S3,
        runs: 3,
        medians: &[("max_gap_ms", 500.0)],
        act: crate::scenarios::security::tls_direct::s3,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "s3-rolling-update",
        what: "S3 is updated to another image without a lost object; no request of boto3 fails with its default retries, and fewer than 5 % fail without retries",
        images: image_sets::S3,
        runs: 3,
        medians: &[("failed_percent", 1.0)],
        act: |platform| super::sdk::without_failures(platform, rolling_update),
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "s3-replace",
        what: "a lost S3 member is replaced and healed without restarting the others, and the old server stores nothing when it returns",
        hosts: 4,
        images: image_sets::S3,
        runs: 3,
        act: replace,
        ..Scenario::DEFAULT
    },
];

/// A platform with a new, empty service. A heal reads every object, so those of earlier scenarios would delay it by minutes.
pub fn prepare(platform: &Platform) -> Result<()> {
    let name = name(platform);
    if platform.status().is_ok_and(|status| !status.services.is_empty()) {
        platform.testbed.down(false, false)?;
    }
    platform.up()?;
    platform.apply(&spec(platform, specs::S3_IMAGE))?;
    // A new service is healthy before this operation has run.
    wait("the first heal", WHOLE, || {
        let operations: Vec<OperationView> = platform.cli.json(&["op", "ls", "--all"])?;
        let healed = |op: &OperationView| op.kind == "heal" && op.state == OperationState::Done;
        ensure!(operations.iter().any(healed), "{operations:?}");
        Ok(())
    })?;
    platform.wait_healthy(name, WHOLE).map(drop)
}

/// The service with this image.
pub fn spec(platform: &Platform, image: &str) -> String {
    specs::platform(&platform.settings, &[specs::s3(&platform.settings, image)])
}

pub fn name(platform: &Platform) -> &str {
    platform.settings.s3.as_str()
}

/// Waits until the service is healthy, and starts a writer on a host other than `avoided`.
pub fn writer(platform: &Platform, what: &str, avoided: Option<&str>) -> Result<Writer> {
    platform.wait_healthy(name(platform), WHOLE)?;
    let hosts = platform.hosts()?;
    let host = hosts.into_iter().rev().find(|host| Some(host.name()) != avoided).context("no other host")?;
    let endpoints = connections_of(platform, name(platform), "write")?;
    let writer = Writer::of("s3", host, &format!("s3-{what}"), &endpoints, 9_341)?;
    writer.wait_steady()?;
    sleep(BEFORE);
    Ok(writer)
}

fn first_member(platform: &Platform) -> Result<(MemberView, Host)> {
    let service = platform.wait_healthy(name(platform), WHOLE)?;
    let member = service.members.first().context("no member")?.clone();
    let host = platform.testbed.host(member.host.as_str())?;
    Ok((member, host))
}

pub fn finish(platform: &Platform, writer: Writer) -> Result<Value> {
    platform.wait_healthy(name(platform), WHOLE)?;
    sleep(AFTER);
    let summary = writer.finish()?;
    judge_losses(&summary, 100)?;
    let number = |key: &str| summary[key].as_f64().unwrap_or_default();
    Ok(json!({
        "acked": summary["acked"],
        "acked_lost": summary["acked_lost_count"],
        "denied_at_first": summary["denied_at_first"],
        "failed": summary["unknown"],
        "failed_percent": (number("unknown") * 10_000.0 / number("sent").max(1.0)).round() / 100.0,
        "gap_count": summary["gap_count"],
        "max_gap_ms": summary["max_gap_ms"],
    }))
}

/// When each member's container was started.
fn starts(platform: &Platform, service: &ServiceView) -> Result<BTreeMap<String, String>> {
    let mut starts = BTreeMap::new();
    for member in service.members.iter().filter(|member| member.state != "retiring") {
        let host = platform.testbed.host(member.host.as_str())?;
        let id = container(&host, member)?;
        let at = host.docker(&["inspect", "-f", "{{.State.StartedAt}}", &id], DOCKER)?;
        starts.insert(member.slot.to_string(), at.trim().to_owned());
    }
    Ok(starts)
}

/// One `apply` must give a healthy service that accepts its user, and rejects MinIO's default login.
pub fn create(platform: &Platform) -> Result<Value> {
    platform.up()?;
    let begin = Instant::now();
    platform.apply(&spec(platform, specs::S3_IMAGE))?;
    platform.wait_healthy(name(platform), WHOLE)?;
    let healthy = begin.elapsed().as_secs_f64();
    let writer = writer(platform, "create", None)?;
    let declared = begin.elapsed().as_secs_f64() - BEFORE.as_secs_f64();
    let writes = finish(platform, writer)?;
    let logins = logins(platform)?;
    Ok(
        json!({ "healthy_after_s": healthy, "user_writes_after_s": declared, "writes": writes, "logins": logins }),
    )
}

/// The percentage of requests that may fail in one run. The target of 1 % applies to the median, because a busy machine
/// starts servers more slowly and sends fewer requests.
const FAILED_MAX: f64 = 5.0;

fn judge_failed(samples: &Value) -> Result<()> {
    let failed = samples["failed_percent"].as_f64().context("no failed_percent")?;
    ensure!(failed < FAILED_MAX, "{failed} % of the requests failed: {samples}");
    Ok(())
}

/// Updates to another build of the server, under writes.
fn rolling_update(platform: &Platform) -> Result<Value> {
    let writer = writer(platform, "update", None)?;
    let from = platform.service(name(platform))?.revision;
    let begin = Instant::now();
    platform.apply(&spec(platform, specs::S3_NEXT))?;
    let took = begin.elapsed().as_secs_f64();
    let now = platform.wait_healthy(name(platform), WHOLE)?;
    ensure!(now.members.iter().all(|m| m.revision > from), "old members are left: {:?}", now.members);
    let mut samples = finish(platform, writer)?;
    samples["took_s"] = json!(took);
    judge_failed(&samples)?;
    Ok(samples)
}

/// An image that exits at once must pause the update before any member restarts.
pub fn broken_image(platform: &Platform) -> Result<Value> {
    let before = starts(platform, &platform.wait_healthy(name(platform), WHOLE)?)?;
    let writer = writer(platform, "broken", None)?;
    let path = platform.write_spec("broken.yaml", &spec(platform, specs::S3_BROKEN))?;
    let out = platform.cli.output(&["--yes", "apply", &path.to_string_lossy()])?;
    let said = String::from_utf8_lossy(&out.stdout);
    ensure!(out.status.code() == Some(4), "apply ended with {}: {said}", out.status);
    let operations: Vec<OperationView> = platform.cli.json(&["op", "ls"])?;
    let paused =
        operations.iter().find(|op| op.service.as_str() == name(platform)).context("no operation")?;
    ensure!(paused.state == OperationState::NeedsOperator, "the operation is {:?}", paused.state);
    let reason = paused.step.clone();
    let now = platform.service(name(platform))?;
    // The trial on a temporary drive has rejected the image.
    ensure!(now.members.iter().all(|m| m.ready), "members were touched: {:?}", now.members);
    ensure!(starts(platform, &now)? == before, "members were started again");
    ensure!(now.health.word == HealthWord::Healthy, "health {:?}", now.health);
    let names_image = paused.data.get("error").is_some_and(|error| error.contains(specs::S3_BROKEN));
    ensure!(paused.code == "update-rejected" && names_image, "{paused:?}");
    platform.cli.run(&["--yes", "service", "rollback", name(platform)])?;
    platform.wait_healthy(name(platform), WHOLE)?;
    let samples = finish(platform, writer)?;
    platform.apply(&spec(platform, specs::S3_IMAGE))?;
    platform.wait_healthy(name(platform), WHOLE)?;
    Ok(json!({ "reason": reason, "writes": samples }))
}

/// Waits until the service is healthy, which includes healing every drive.
pub fn wait_whole(platform: &Platform) -> Result<()> {
    platform.wait_healthy(name(platform), WHOLE).map(drop)
}

/// A lost host's member is replaced on a spare host and healed, without restarting the others. The host then returns, at
/// first without reaching the coordinators.
pub fn replace(platform: &Platform) -> Result<Value> {
    wait_whole(platform)?;
    let (lost, host) = first_member(platform)?;
    let service = platform.service(name(platform))?;
    let mut before = starts(platform, &service)?;
    before.remove(&lost.slot.to_string());
    let writer = writer(platform, "replace", Some(host.name()))?;
    host.kill()?;
    let begin = Instant::now();
    let shown = replaced(platform, &lost, begin);
    if shown.is_err() {
        platform.testbed.start(host.name())?;
    }
    let (placed, healed, told) = shown?;
    let answers = comes_back(platform, &lost, &host)?;
    let mut after = starts(platform, &platform.wait_healthy(name(platform), WHOLE)?)?;
    after.remove(&lost.slot.to_string());
    ensure!(before == after, "other members were started again: {before:?}, {after:?}");
    let mut samples = finish(platform, writer)?;
    samples["placed_after_s"] = json!(placed);
    samples["healed_after_s"] = json!(healed);
    samples["healing_told"] = json!(told);
    samples["old_server_answers"] = json!(answers);
    Ok(samples)
}

/// The seconds until the slot is on another host and until it is healed, and the healing reasons in the status.
fn replaced(platform: &Platform, lost: &MemberView, begin: Instant) -> Result<(f64, f64, Vec<String>)> {
    wait("the member on another host", Duration::from_secs(120), || {
        let now = platform.service(name(platform))?;
        let wanted = |m: &&MemberView| m.slot == lost.slot && m.state != "retiring";
        let there = now.members.iter().find(wanted).context("no member in the slot")?;
        ensure!(there.host != lost.host, "still on {}", there.host);
        Ok(())
    })?;
    let placed = begin.elapsed().as_secs_f64();
    let mut told = Vec::new();
    wait("healthy with the new drive", WHOLE, || {
        let health = platform.service(name(platform))?.health;
        let healing = health.reasons.iter().filter(|reason| reason.code() == "s3-member-healing");
        for text in healing.map(ToString::to_string) {
            if told.last() != Some(&text) {
                told.push(text);
            }
        }
        ensure!(health.word == HealthWord::Healthy, "{}: {}", health.word, reason::join(&health.reasons));
        Ok(())
    })?;
    Ok((placed, begin.elapsed().as_secs_f64(), told))
}

/// A user of a service, and one of its proxies.
pub struct Login {
    /// Access key and secret, with a colon between them.
    pub login: String,
    /// Address and port, for TLS.
    pub proxy: String,
}

impl Login {
    pub fn of(platform: &Platform, service: &str, user: &str) -> Result<Self> {
        trust(platform)?;
        let by_role: BTreeMap<String, Vec<String>> =
            platform.cli.json(&["conn", service, "--ca", CA, "--user", user])?;
        let urls = by_role.get("write").context("no connection string")?;
        let url = urls.iter().find_map(|url| url.strip_prefix("https://")).context("none with TLS")?;
        let (login, rest) = url.split_once('@').context("no login")?;
        let proxy = rest.split(['/', ',']).next().context("no address")?;
        Ok(Self { login: login.to_owned(), proxy: proxy.to_owned() })
    }
}

/// Status and body of one signed request. `body` is sent as it is, unless it is empty.
pub fn signed(host: &Host, login: &str, method: &str, url: &str, body: &str) -> Result<(String, String)> {
    let sign = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"];
    let request = ["-s", "-m", "10", "--cacert", CA, "-u", login, "-X", method, "-w", "\n%{http_code}", url];
    let sent = ["--data-binary", body];
    let sent = if body.is_empty() { &[][..] } else { &sent };
    let said = exec(host, &[&["curl"], &sign[..], &request, sent].concat())?;
    let (body, code) = said.rsplit_once('\n').context("no status")?;
    Ok((code.to_owned(), body.to_owned()))
}

/// Checks that MinIO's default login is rejected, and that a server without its credential files does not start.
fn logins(platform: &Platform) -> Result<Value> {
    let (member, host) = first_member(platform)?;
    let address = member.addresses.values().next().context("no address")?.clone();
    let url = format!("http://{address}:9000/");
    // A valid login must pass the same request, or the rejection would prove nothing.
    let app = Login::of(platform, name(platform), "app")?;
    let (let_in, _) = signed(&host, &app.login, "GET", &url, "")?;
    let (known, _) = signed(&host, "minioadmin:minioadmin", "GET", &url, "")?;
    ensure!(
        let_in == "200" && known == "403",
        "the login that everybody knows gets {known}, a user {let_in}"
    );
    let script = format!(
        "docker run --rm --pull=never --read-only --tmpfs /state:uid=9000,gid=9000 --cap-drop ALL -e MUSTER_READY=:9002 \
         -e MUSTER_SERVER=127.0.0.1:9000 -e MUSTER_STATE=/state -e MUSTER_DRAIN=0s -e MINIO_ROOT_USER_FILE=/muster/none \
         -e MINIO_ROOT_PASSWORD_FILE=/muster/none {} minio server /data; echo rc=$?",
        specs::S3_IMAGE
    );
    let out = exec(&host, &["sh", "-c", &format!("({script}) 2>&1")])?;
    ensure!(out.contains("rc=78"), "a missing login file: {out}");
    Ok(json!({ "known_login": known, "missing_file": out.lines().next() }))
}
