//! Rotates the platform's CA under writes. Connected clients must not notice, and old credentials must be rejected.

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::CaView;
use muster_testbed::Host;
use serde_json::{Value, json};

use super::{rotate, tls};
use crate::cli::{Cli, code_in};
use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::all_engines::platform;
use crate::scenarios::control_plane::recovery::all_starts;
use crate::suite::Scenario;
use crate::writer::{Writer, connections_of, judge_losses};

pub const ALL_ENGINES: Scenario = Scenario {
    name: "all-engines-ca-rotate",
    what: "rotating the CA under writes to every engine restarts no container, ends no agent session and loses no write",
    images: platform::IMAGES,
    runs: 3,
    act: all_engines,
    ..Scenario::DEFAULT
};

const WHOLE: Duration = Duration::from_secs(180);
/// The deadline for the rotation.
const ROTATED_MAX: Duration = Duration::from_secs(60);
/// The longest write gap of an already connected client.
const GAP_MAX_MS: u64 = 500;
/// What a Galera donor runs. Its client gets the server's cross-signed chain.
const STATE_TRANSFER: &str =
    "mariadb-backup --defaults-file=/muster/mariadb.cnf --backup --user=mysql --stream=mbstream >/dev/null";

/// One writer stays connected throughout. Afterwards one connects with the old CA, and one with the new.
pub fn rotate(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    let before = platform.wait_healthy(service, WHOLE)?.members;
    let hosts = platform.hosts()?;
    let urls = connections_of(platform, service, "write")?;
    let place = urls[0].split_once('@').and_then(|(_, rest)| rest.split(['/', ',']).next());
    let door = place.context("no address")?;
    let host = hosts.last().context("no host")?.clone();
    let old_context = platform.testbed.config().dir.join("before-rotation.json");
    fs::copy(platform.testbed.config().dir.join("operator.context.json"), &old_context)?;
    let token: Value = platform.cli.json(&["token", "host"])?;
    let token = token["token"].as_str().context("no token")?.to_owned();
    let sessions = sessions(&hosts)?;
    let old: CaView = platform.cli.json(&["ca", "show"])?;
    let serial = tls::serial(&host, "postgres", door)?;

    let writer = Writer::of("postgres", host.clone(), "ca", &urls, 9_371)?;
    writer.wait_steady()?;
    let begin = Instant::now();
    let said = platform.cli.run(&["--yes", "ca", "rotate"])?;
    let took = begin.elapsed();
    ensure!(took <= ROTATED_MAX, "it took {took:?}");
    let new: CaView = platform.cli.json(&["ca", "show"])?;
    ensure!(new.begun.is_none() && new.cas.len() == 1, "{new:?}");
    ensure!(new.cas[0].digest != old.cas[0].digest, "the CA is the same");
    wait("another certificate of the service", Duration::from_secs(30), || {
        ensure!(tls::serial(&host, "postgres", door)? != serial, "still {serial}");
        Ok(())
    })?;
    sleep(Duration::from_secs(3));

    // External clients still trust only the old CA.
    tls::strangers(&host, "postgres", door)?;
    let late = Writer::of("postgres", host.clone(), "ca-late", &urls, 9_372)?;
    late.wait_steady()?;
    judge_losses(&late.finish()?, 20)?;
    let urls = connections_of(platform, service, "write")?;
    tls::strangers(&host, "postgres", door)?;
    let fresh = Writer::of("postgres", host.clone(), "ca-new", &urls, 9_373)?;
    fresh.wait_steady()?;
    judge_losses(&fresh.finish()?, 20)?;

    let slept = left_behind(platform, &old_context, &host, &token)?;
    fs::remove_file(&old_context)?;
    ensure!(self::sessions(&hosts)? == sessions, "agents dialled again");
    rotate::untouched(&before, &platform.wait_healthy(service, WHOLE)?.members)?;
    let summary = writer.finish()?;
    judge_losses(&summary, 100)?;
    let longest = summary["max_gap_ms"].as_u64().context("no max_gap_ms")?;
    ensure!(longest <= GAP_MAX_MS, "the connected client saw a gap of {longest} ms: {summary}");
    Ok(json!({ "took_ms": took.as_millis(), "said": said.trim(), "max_gap_ms": longest,
               "acked": summary["acked"], "acked_lost": summary["acked_lost_count"],
               "sessions": sessions, "slept": slept }))
}

/// The same with every engine. No container may restart, and new writers must connect.
fn all_engines(platform: &Platform) -> Result<Value> {
    platform::wait_whole(platform)?;
    let hosts = platform.hosts()?;
    let (started, sessions) = (all_starts(&hosts)?, sessions(&hosts)?);
    let writers = platform::writers(platform, &hosts[0])?;
    let begin = Instant::now();
    platform.cli.run(&["--yes", "ca", "rotate"])?;
    let took = begin.elapsed();
    ensure!(took <= ROTATED_MAX, "it took {took:?}");
    sleep(Duration::from_secs(15));
    platform::wait_whole(platform)?;
    let writes = platform::end(writers, &[])?;
    let again = platform::writers(platform, &hosts[0])?;
    sleep(Duration::from_secs(5));
    let again = platform::end(again, &[])?;
    let after = all_starts(&hosts)?;
    ensure!(after == started, "containers were restarted: {started:?} became {after:?}");
    ensure!(self::sessions(&hosts)? == sessions, "agents dialled again");
    let donor = format!("{}/1", platform.settings.mariadb);
    platform.cli.run(&["exec", &donor, "--", "sh", "-c", STATE_TRANSFER])?;
    Ok(json!({ "took_ms": took.as_millis(), "writes": writes, "writes_afterwards": again }))
}

/// How many sessions each agent has had.
pub(crate) fn sessions(hosts: &[Host]) -> Result<Vec<usize>> {
    let count = |host: &Host| -> Result<usize> {
        let sessions = said(host, "muster-agent", "connected to the leader")?;
        ensure!(sessions > 0, "the agent of {} tells of no session", host.name());
        Ok(sessions)
    };
    hosts.iter().map(count).collect()
}

/// The number of lines in a unit's log that contain this text.
pub(crate) fn said(host: &Host, unit: &str, words: &str) -> Result<usize> {
    let log = host.log_file(unit);
    let text = fs::read_to_string(&log).with_context(|| format!("reading {}", log.display()))?;
    Ok(text.lines().filter(|line| line.contains(words)).count())
}

/// Checks that an operator's context and a join token from before the rotation are rejected.
fn left_behind(platform: &Platform, context: &std::path::Path, host: &Host, token: &str) -> Result<String> {
    let program = platform.testbed.config().bin_dir.join("muster");
    let out = Cli::new(&program, context).output(&["-o", "json", "status"])?;
    let said = String::from_utf8_lossy(&out.stderr).into_owned();
    ensure!(!out.status.success(), "an operator of the CA before was let in");
    ensure!(code_in(&out).as_deref() == Some("unknown-ca"), "refused for another reason: {said}");
    let coordinator = format!("{}:{}", host.address(), platform.settings.port);
    let words = [
        "muster-agent",
        "join",
        "--state-dir",
        "/var/lib/muster/try-ca",
        "--token",
        token,
        "--coordinator",
        &coordinator,
        "--advertise",
        "203.0.113.9",
        "--name",
        "try-ca",
    ];
    let refused = exec(host, &words).err().context("a token from before the rotation was accepted")?;
    let text = format!("{refused:#}");
    ensure!(text.contains("predates a CA rotation"), "refused, but without a reason: {text}");
    host.exec(&["rm", "-rf", "/var/lib/muster/try-ca"])?;
    Ok(said.lines().next().unwrap_or_default().to_owned())
}
