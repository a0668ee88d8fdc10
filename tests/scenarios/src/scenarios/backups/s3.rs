//! The buckets of a distributed S3 service are backed up, emptied and restored.

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::commands::{self, SOON};
use super::enable;
use super::repository::Repository;
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::platform::refusal::failed;
use crate::scenarios::s3::cluster::signed;
use crate::suite::{Effect, Scenario};
use crate::writer::{Writer, connections_of, judge_losses};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "backup-s3",
    what: "buckets are backed up under writes and restored to new drives; a damaged backup is refused",
    images: &["backup", "backup-s3", "minio"],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

const SERVICE: &str = "files";
const SPEC: &str = "  files: { kind: s3, tls: required }\n";

/// Sends a request for an object of the default bucket, and returns the body if the response has this status.
pub fn request(
    platform: &Platform,
    host: &Host,
    (method, key, body): (&str, &str, &str),
    status: &str,
) -> Result<String> {
    let url = connections_of(platform, SERVICE, "write")?.pop().context("no connection string")?;
    let (scheme, rest) = url.split_once("://").context("no scheme")?;
    let (login, rest) = rest.split_once('@').context("no login")?;
    let address = rest.split(['/', ',']).next().context("no address")?;
    let (code, response) = signed(host, login, method, &format!("{scheme}://{address}/app/{key}"), body)?;
    ensure!(code == status, "{method} {key}: {code} {response}");
    Ok(response)
}

fn run(platform: &Platform) -> Result<Value> {
    let repository = Repository::start(platform)?;
    step("enabling backups restarts no member", || {
        enable::without_restart(platform, &repository, &[SERVICE], &[SPEC.to_owned()])
    })?;
    let host = platform.hosts()?.into_iter().next().context("no host")?;
    let send = |words: (&str, &str, &str), status: &str| request(platform, &host, words, status);
    let note = "a long note ".repeat(5_000);
    wait("the bucket exists", SOON, || send(("PUT", "note", &note), "200"))?;
    let mut writer =
        Writer::of("s3", host.clone(), SERVICE, &connections_of(platform, SERVICE, "write")?, 9_341)?;
    writer.wait_steady()?;
    step("a backup under writes", || commands::back_up(platform, SERVICE))?;
    writer.end()?;
    let backup = step("the next one uploads only what is new", || {
        let backup = commands::back_up(platform, SERVICE)?;
        ensure!(backup["stored_bytes"].as_u64() < backup["bytes"].as_u64(), "{backup}");
        Ok(backup)
    })?;
    step("it passes verification", || commands::verify(platform, SERVICE))?;
    send(("DELETE", "note", ""), "204")?;
    send(("PUT", "later", "text"), "200")?;
    let summary = step("the restore has every write, and nothing newer", || {
        commands::restore(platform, &[SERVICE])?;
        platform.wait_healthy(SERVICE, SOON)?;
        ensure!(wait("the note", SOON, || send(("GET", "note", ""), "200"))? == note, "the note differs");
        send(("GET", "later", ""), "404")?;
        let summary = writer.with_endpoints(&connections_of(platform, SERVICE, "write")?)?.finish()?;
        judge_losses(&summary, 20).map(|()| summary)
    })?;
    step("a damaged backup is refused, and the service is untouched", || {
        let (id, lineage) =
            (backup["id"].as_str().context("no id")?, backup["lineage"].as_str().context("no lineage")?);
        repository.damage(&format!("services/{SERVICE}/{lineage}"), "")?;
        let before = enable::starts(platform, &[SERVICE])?;
        let refusal = failed(&platform.cli, &["restore", SERVICE, "--backup", id])?;
        ensure!(refusal.output["result"]["error"]["code"] == "backup-damaged", "{refusal:?}");
        ensure!(enable::starts(platform, &[SERVICE])? == before, "members were restarted");
        Ok(())
    })?;
    Ok(json!({ "acked": summary["acked"], "bytes": backup["bytes"] }))
}
