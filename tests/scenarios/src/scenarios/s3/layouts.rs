//! A second S3 service with two drives per host, versioning and a custom policy.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::WhatIfView;
use serde_json::{Value, json};

use super::cluster::{Login, name, signed, spec};
use crate::image_sets;
use crate::platform::Platform;
use crate::specs;
use crate::suite::Scenario;
use crate::writer::{Writer, connections_of, judge_losses};

pub const WIDE: Scenario = Scenario {
    name: "s3-wide",
    what: "an S3 service with two drives per host keeps object versions, enforces a custom policy and survives a host loss",
    images: image_sets::S3,
    runs: 3,
    act: wide,
    ..Scenario::DEFAULT
};

const WHOLE: Duration = Duration::from_secs(240);
/// Longer than failure detection and the reactions to it.
const DARKNESS: Duration = Duration::from_secs(30);
const AFTER: Duration = Duration::from_secs(5);
const BUCKET: &str = "records";
const VISITOR: &str = "visitor";

fn declared(name: &str) -> String {
    format!(
        "  {name}:
    kind: s3
    image: {}
    drives: 2
    buckets: [{{ name: {BUCKET}, versioning: true }}]
    policies:
      - name: see-public
        document:
          Version: \"2012-10-17\"
          Statement: [{{ Effect: Allow, Action: [\"s3:GetObject\"], Resource: [\"arn:aws:s3:::{BUCKET}/public/*\"] }}]
    users:
      - {{ name: app }}
      - {{ name: {VISITOR}, policy: see-public }}
",
        specs::S3_IMAGE
    )
}

/// Checks that the bucket keeps versions, and that the visitor has only the access in its policy.
fn judge_declared(platform: &Platform, service: &str) -> Result<Value> {
    let host = platform.hosts()?.into_iter().next().context("no host")?;
    let (app, visitor) = (Login::of(platform, service, "app")?, Login::of(platform, service, VISITOR)?);
    let ask = |user: &Login, method: &str, path: &str, body: &str| {
        signed(&host, &user.login, method, &format!("https://{}/{BUCKET}{path}", user.proxy), body)
    };
    for (path, body) in [("/public/a", "first"), ("/public/a", "second"), ("/private/a", "mine")] {
        let (code, said) = ask(&app, "PUT", path, body)?;
        ensure!(code == "200", "app writes {path}: {code} {said}");
    }
    let (_, listed) = ask(&app, "GET", "/?prefix=public%2Fa&versions=", "")?;
    let versions = listed.matches("<VersionId>").count();
    ensure!(versions == 2, "two versions were written, {versions} are listed: {listed}");
    let seen = [("GET", "/public/a", ""), ("GET", "/private/a", ""), ("PUT", "/public/b", "x")]
        .map(|(method, path, body)| ask(&visitor, method, path, body).map(|(code, _)| code));
    let seen: Vec<String> = seen.into_iter().collect::<Result<_>>()?;
    ensure!(seen == ["200", "403", "403"], "{VISITOR} got {seen:?}");
    Ok(json!({ "versions": versions, "visitor": seen }))
}

fn wide(platform: &Platform) -> Result<Value> {
    let service = format!("{}-wide", name(platform));
    platform.apply(&format!("{}{}", spec(platform, specs::S3_IMAGE), declared(&service)))?;
    let members = platform.wait_healthy(&service, WHOLE)?.members;
    let declared = judge_declared(platform, &service)?;
    let leader = platform.leading_coordinator()?;
    let lost = members.iter().find(|member| member.host.as_str() != leader.name()).context("no member")?;
    let lost = platform.testbed.host(lost.host.as_str())?;
    let said: WhatIfView = platform.cli.json(&["whatif", "host", "down", lost.name()])?;
    let said = said.services.iter().find(|one| one.service.as_str() == service).context("not predicted")?;
    ensure!(said.writes && said.reads, "the loss of a host would stop it: {said:?}");
    let client = platform.hosts()?.into_iter().find(|host| host.name() != lost.name()).context("no host")?;
    let endpoints = connections_of(platform, &service, "write")?;
    let writer = Writer::of("s3", client, "s3-wide", &endpoints, 9_343)?;
    writer.wait_steady()?;
    sleep(AFTER);
    lost.kill()?;
    sleep(DARKNESS);
    let before = writer.acknowledged()?.len();
    sleep(AFTER);
    let during = writer.acknowledged()?.len();
    platform.testbed.start(lost.name())?;
    ensure!(during > before, "nothing was written with two hosts of three");
    platform.wait_healthy(&service, WHOLE)?;
    sleep(AFTER);
    let now = connections_of(platform, &service, "write")?;
    let summary = writer.with_endpoints(&now)?.finish()?;
    judge_losses(&summary, 100)?;
    platform.cli.run(&["--yes", "service", "remove", &service, "--destroy-data"])?;
    platform.wait_healthy(name(platform), WHOLE)?;
    Ok(json!({ "declared": declared, "acked": summary["acked"], "acked_lost": summary["acked_lost_count"],
               "max_gap_ms": summary["max_gap_ms"] }))
}
