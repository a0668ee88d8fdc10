//! What the owner of a bucket expects: public buckets, the requests of SDKs and tools, and the guide to moving in.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::gateway::https::Client;
use crate::specs;
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "s3-owner",
    what: "a public bucket, the requests of boto3, rclone, restic and a registry, and the migration guide work on S3",
    images: &["minio", "traefik"],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

const GUIDE: &str = include_str!("../../../../../docs/guides/move-s3.md");
const HOST: &str = "files.example.test";
const SOON: Duration = Duration::from_secs(240);

/// The data that the guide's commands find, and what follows each of its blocks.
const BEFORE_GUIDE: &str =
    "mkdir -p assets/css; echo 'p {}' >assets/css/site.css; head -c 6000000 /dev/urandom >assets/film
old() { AWS_ACCESS_KEY_ID=$OLD_ACCESS_KEY AWS_SECRET_ACCESS_KEY=$OLD_SECRET_KEY \
  rclone --s3-no-check-bucket --s3-provider Minio --s3-env-auth --s3-endpoint \"$OLD_ENDPOINT\" \"$@\"; }
old copy --header-upload 'Cache-Control: max-age=7' assets :s3:photos";
const AFTER_BLOCKS: [&str; 4] = [
    "",
    "",
    "old moveto :s3:photos/film :s3:photos/moved",
    "rclone lsjson --metadata new:photos/css | grep max-age=7; test \"$(rclone lsf new:photos/ --include '{film,moved}' --files-only)\" = moved",
];

/// `old` has the rights of Muster 0.1, and is the guide's running server.
fn spec(platform: &Platform, public: bool) -> Result<String> {
    let services = format!(
        "  edge: {{ kind: gateway, networks: [proxy, stornet], place: {{ hosts: [{}] }} }}
  old: {{ kind: s3, mode: single, defaults: 1, buckets: [{{ name: photos }}] }}
  files:
    kind: s3
    buckets: [{{ name: photos }}, {{ name: assets, versioning: true{} }}, {{ name: tools }}, {{ name: managed }}]
    users:
      - {{ name: web }}
      - {{ name: admin, buckets: [managed], manage_buckets: true, create_buckets: tenant- }}
    routes: [{{ host: {HOST}, port: 9000 }}]
",
        platform.hosts()?.first().context("no host")?.name(),
        if public { ", public: true" } else { "" }
    );
    Ok(specs::platform(&platform.settings, &[services]))
}

/// A running `muster tunnel`, and the keys of one user.
struct Tunnel {
    child: Child,
    endpoint: String,
    user: &'static str,
    key: String,
}

impl Tunnel {
    fn open(platform: &Platform, service: &str, user: &'static str) -> Result<Self> {
        let key = platform.cli.run(&["conn", service, "--user", user, "--part", "secret-key"])?;
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port().to_string();
        let mut command = platform.cli.command(&["tunnel", service, "--local-port", &port]);
        let child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let mut tunnel =
            Self { child, endpoint: format!("http://127.0.0.1:{port}"), user, key: key.trim().to_owned() };
        BufReader::new(tunnel.child.stdout.as_mut().context("no output")?).read_line(&mut String::new())?;
        Ok(tunnel)
    }

    /// The checks of this group in `s3_rows.py` that fail, with their errors.
    fn failures(&self, platform: &Platform, bucket: &str, group: &str) -> Result<BTreeMap<String, String>> {
        let script = platform.write_spec("s3_rows.py", include_str!("s3_rows.py"))?;
        let mut python = program(platform, "/usr/bin/python3");
        python.arg(script).args([&self.endpoint, bucket, group]);
        python.env("AWS_ACCESS_KEY_ID", self.user).env("AWS_SECRET_ACCESS_KEY", &self.key);
        let mut results: BTreeMap<String, String> = serde_json::from_str(&output(&mut python)?)?;
        results.retain(|_, result| result != "ok");
        Ok(results)
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// A program without the caller's AWS and rclone settings.
fn program(platform: &Platform, name: &str) -> Command {
    let folder = &platform.testbed.config().dir;
    let mut command = Command::new(name);
    command.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", folder).current_dir(folder);
    command
}

fn output(command: &mut Command) -> Result<String> {
    let out = command.output()?;
    ensure!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    Ok(String::from_utf8(out.stdout)?)
}

fn run(platform: &Platform) -> Result<Value> {
    step("create the services; the plan names the public bucket", || {
        wait("the mesh", SOON, || platform.cli.run(&["net", "check"]))?;
        let said = platform.apply(&spec(platform, true)?)?;
        ensure!(said.contains("bucket assets is public"), "{said}");
        ["old", "files", "edge"].iter().try_for_each(|name| platform.wait_healthy(name, SOON).map(drop))
    })?;
    let (old, web) = (Tunnel::open(platform, "old", "app")?, Tunnel::open(platform, "files", "web")?);
    step("the guide", || guide(platform, &old, &web))?;
    let denied = step("`defaults: 1` denies ordinary requests", || {
        let denied: Vec<String> = old.failures(platform, "photos", "user")?.into_keys().collect();
        ensure!(denied == ["ensure_bucket", "read_settings", "resume_upload", "tags"], "{denied:?}");
        Ok(denied)
    })?;
    let admin = Tunnel::open(platform, "files", "admin")?;
    for (tunnel, bucket, group) in
        [(&web, "tools", "user"), (&web, "tools", "tools"), (&admin, "managed", "owner")]
    {
        step(&format!("checks of the group `{group}`"), || {
            let failures = tunnel.failures(platform, bucket, group)?;
            ensure!(failures.is_empty(), "{failures:#?}");
            Ok(())
        })?;
    }
    step("anybody reads the public bucket, until the field is removed", || public(platform))?;
    Ok(json!({ "denied_with_defaults_1": denied }))
}

/// Runs the guide's shell blocks in order.
fn guide(platform: &Platform, old: &Tunnel, new: &Tunnel) -> Result<()> {
    let blocks: Vec<&str> =
        GUIDE.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    ensure!(blocks.len() == AFTER_BLOCKS.len(), "the guide has {} shell blocks", blocks.len());
    let cli = platform.cli.command(&[]);
    let muster: Vec<String> = std::iter::once(cli.get_program())
        .chain(cli.get_args())
        .map(|word| format!("'{}'", word.display()))
        .collect();
    let mut script = format!("muster() {{ {} \"$@\"; }}\n{BEFORE_GUIDE}\n", muster.join(" "));
    for (block, after) in blocks.iter().zip(AFTER_BLOCKS) {
        script += &format!("{}{after}\n", block.replace("http://127.0.0.1:9000", &new.endpoint));
    }
    let mut bash = program(platform, "bash");
    bash.env("OLD_ENDPOINT", &old.endpoint).env("OLD_ACCESS_KEY", old.user).env("OLD_SECRET_KEY", &old.key);
    output(bash.args(["-euo", "pipefail", "-c", &script])).map(drop)
}

fn public(platform: &Platform) -> Result<()> {
    let (client, gateway) =
        (Client::of_platform(platform)?, platform.hosts()?.first().context("no host")?.address());
    let expect = |status, path: &str, options: &[&str]| {
        client.expect(status, gateway, &format!("https://{HOST}/{path}"), options)
    };
    let page = "assets/css/site.css";
    ensure!(wait("the route", SOON, || expect(200, page, &[]))?.body == "p {}\n");
    let head = expect(200, page, &["--head"])?.body;
    let version =
        head.lines().find_map(|line| line.strip_prefix("x-amz-version-id: ")).context("no version")?;
    for path in
        ["assets/", "assets?versions", "photos/css/site.css", &format!("{page}?versionId={}", version.trim())]
    {
        expect(403, path, &[])?;
    }
    expect(403, page, &["-X", "PUT", "--data", "x"])?;
    expect(403, page, &["-X", "DELETE"])?;
    // The policy of `admit_by_address` sees the visitor, and neither the gateway nor a forged header.
    expect(200, "managed/external", &[])?;
    expect(403, "managed/internal", &["-H", "X-Forwarded-For: 172.16.0.1"])?;
    platform.apply(&spec(platform, false)?)?;
    expect(403, page, &[])?;
    fs::remove_dir_all(platform.testbed.config().dir.join("assets")).map_err(Into::into)
}
