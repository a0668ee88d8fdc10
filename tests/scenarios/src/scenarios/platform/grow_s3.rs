//! S3 grows by copies: from `mode: single` to three hosts under writes, and from there to two drives on each.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::grow::{apply, remove, spec_file};
use super::refusal::{field_refused, refused};
use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::s3::cluster::signed;
use crate::suite::Scenario;
use crate::writer::{CA, Writer, connections_of, judge_losses};

pub const SCENARIO: Scenario = Scenario {
    name: "s3-grow",
    what: "objects are copied from a single server to three hosts under writes, then to a larger layout; none is lost",
    images: &["minio", "rclone"],
    runs: 3,
    act: s3_grow,
    ..Scenario::DEFAULT
};

const SOON: Duration = Duration::from_secs(120);
const TYPED: &str = "Content-Type: text/x-note";

fn service(name: &str, settings: &str) -> String {
    format!(
        "  {name}: {{ kind: s3, {settings}, buckets: [{{ name: app }}, {{ name: notes, versioning: true }}] }}\n"
    )
}

/// The bucket `notes` of a service, as the user `app`.
struct Notes {
    host: Host,
    login: String,
    url: String,
}

impl Notes {
    fn of(platform: &Platform, service: &str) -> Result<Self> {
        let url = connections_of(platform, service, "write")?.pop().context("no connection string")?;
        let (scheme, rest) = url.split_once("://").context("no scheme")?;
        let (login, rest) = rest.split_once('@').context("no login")?;
        let address = rest.split(['/', ',']).next().context("no address")?;
        let host = platform.testbed.host(platform.service(service)?.members[0].host.as_str())?;
        Ok(Self { host, login: login.to_owned(), url: format!("{scheme}://{address}/notes") })
    }

    /// The response's body, if it has this status.
    fn ask(&self, method: &str, key: &str, body: &str, status: &str) -> Result<String> {
        let (code, said) = signed(&self.host, &self.login, method, &format!("{}/{key}", self.url), body)?;
        ensure!(code == status, "{method} {key}: {code} {said}");
        Ok(said)
    }

    fn curl(&self, key: &str, options: &[&str]) -> Result<String> {
        let sign = [
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
            "-H",
            "x-amz-content-sha256: UNSIGNED-PAYLOAD",
            "-u",
            &self.login,
        ];
        let url = format!("{}/{key}", self.url);
        exec(
            &self.host,
            &[&["curl", "-fsS", "-m", "10", "--cacert", CA], &sign[..], options, &[&url]].concat(),
        )
    }

    /// It has what the first service had at the final pass.
    fn verify(&self) -> Result<()> {
        ensure!(
            self.ask("GET", "changed", "", "200")? == "other",
            "an overwritten object has its old content"
        );
        self.ask("GET", "deleted", "", "404")?;
        let headers = self.curl("a%20b/typed", &["-I"])?.to_lowercase();
        ensure!(headers.contains("text/x-note") && headers.contains("x-amz-meta-author: ada"), "{headers}");
        Ok(())
    }
}

fn copy(platform: &Platform, words: &[&str]) -> Result<String> {
    platform.cli.run(&[&["--yes", "service", "copy"], words].concat())
}

fn s3_grow(platform: &Platform) -> Result<Value> {
    let small = service("small", "mode: single");
    step("a single server", || apply(platform, std::slice::from_ref(&small)))?;
    let in_place = spec_file(platform, &[service("small", "hosts: 3")])?;
    let help = field_refused(&platform.cli, &in_place, "services.small.mode")?.help;
    ensure!(help.contains("muster service copy small"), "{help}");
    let old = Notes::of(platform, "small")?;
    wait("the bucket exists", SOON, || old.ask("PUT", "changed", "first", "200"))?;
    old.ask("PUT", "deleted", "first", "200")?;
    old.curl("a%20b/typed", &["-X", "PUT", "-H", TYPED, "-H", "x-amz-meta-author: ada", "-d", "text"])?;
    step("its successor", || {
        apply(platform, &[small.clone(), service("medium", "copy_from: small, tls: required")])
    })?;
    refused(&platform.cli, &["service", "copy", "medium", "small"], "copy-not-declared")?;
    refused(&platform.cli, &["service", "remove", "small", "--keep-data"], "service-in-use")?;
    let mut writer =
        Writer::of("s3", old.host.clone(), "s3-grow", &connections_of(platform, "small", "write")?, 9_344)?;
    writer.wait_steady()?;
    let said = step("a pass under writes", || copy(platform, &["small", "medium"]))?;
    ensure!(said.contains("Not copied") && said.contains("--final"), "{said}");
    old.ask("PUT", "changed", "other", "200")?;
    old.ask("DELETE", "deleted", "", "204")?;
    writer.end()?;
    step("a final pass notices a writer", || notices_writer(platform, &old))?;
    step("the final pass", || copy(platform, &["small", "medium", "--final"]))?;
    let new = Notes::of(platform, "medium")?;
    new.verify()?;
    old.verify()?;
    step("no password is shown", || shows_no_password(platform))?;
    // Longer than the clock skew that the copy allows for.
    std::thread::sleep(Duration::from_secs(3));
    new.ask("PUT", "newer", "only here", "200")?;
    let words = ["service", "copy", "small", "medium", "--final"];
    let refusal = refused(&platform.cli, &words, "copy-target-in-use")?;
    ensure!(refusal.message.contains("notes/newer"), "{refusal:?}");

    let medium = service("medium", "tls: required");
    apply(platform, &[small, medium.clone()])?;
    remove(platform, "small")?;
    step("a larger layout", || apply(platform, &[medium, service("large", "copy_from: medium, drives: 2")]))?;
    step("its only pass", || copy(platform, &["medium", "large", "--final"]))?;
    let last = Notes::of(platform, "large")?;
    last.verify()?;
    last.ask("GET", "newer", "", "200")?;
    let summary = writer.with_endpoints(&connections_of(platform, "large", "write")?)?.finish()?;
    judge_losses(&summary, 40)?;
    remove(platform, "large")?;
    remove(platform, "medium")?;
    Ok(json!({ "acked": summary["acked"], "acked_lost": summary["acked_lost_count"] }))
}

fn notices_writer(platform: &Platform, source: &Notes) -> Result<()> {
    std::thread::scope(|scope| {
        let words = ["service", "copy", "small", "medium", "--final"];
        let pass = scope.spawn(move || refused(&platform.cli, &words, "copy-source-changed").map(drop));
        while !pass.is_finished() {
            source.ask("PUT", "busy", "again", "200")?;
            std::thread::sleep(Duration::from_millis(300));
        }
        pass.join().ok().context("the pass panicked")?
    })
}

fn shows_no_password(platform: &Platform) -> Result<()> {
    let member = platform.service("medium-copy")?.members.pop().context("no copier")?;
    let host = platform.testbed.host(member.host.as_str())?;
    let id = host.docker(&["ps", "-q", "--filter", "label=muster.slot=medium-copy/1"], SOON)?;
    let shown = host.docker(&["inspect", id.trim()], SOON)? + &platform.cli.run(&["audit"])?;
    ensure!(shown.contains("muster-copy"), "the audit log does not name the copy");
    for side in ["source", "target"] {
        let password =
            platform.cli.run(&["exec", "medium-copy/1", "--", "cat", &format!("/muster/secrets/{side}")])?;
        ensure!(!shown.contains(password.trim()), "the root password of the {side} is shown");
    }
    Ok(())
}
