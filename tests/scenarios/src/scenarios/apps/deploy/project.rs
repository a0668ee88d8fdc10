//! An app's directory on the operator's machine, and the commands that are run in it.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use muster_testbed::Builder;
use serde_json::Value;
use tempfile::TempDir;

use crate::cli::Cli;
use crate::clock::wait;
use crate::platform::Platform;
use crate::scenarios::gateway::https::Client;
use crate::{cases, specs};

pub const SOON: Duration = Duration::from_secs(30);
pub const SERVE: &str = "exec httpd -f -p 8080 -h /www";
/// The fields of an app that is deployed quickly.
pub const QUICK: &str = "kind: app, build: ., stop: { timeout: 1s }, update: { soak: 1s }";

pub type Case = (&'static str, fn(&Project<'_>) -> Result<()>);

/// Runs each case in a new project, and removes its services.
pub fn run_cases(platform: &Platform, all: &[Case]) -> Result<Value> {
    let _builder = Builder::start(platform.testbed.config())?;
    let run = |case: fn(&Project<'_>) -> Result<()>| {
        let result = case(&Project::new(platform)?);
        let mut services = platform.status()?.services;
        services.sort_by_key(|service| service.kind.as_str() != "app");
        let removed = services.iter().filter(|service| service.owner.is_none()).try_for_each(|service| {
            platform
                .cli
                .run(&["--yes", "service", "remove", service.name.as_str(), "--destroy-data"])
                .map(drop)
        });
        result.and(removed)
    };
    cases::run(&Vec::from_iter(all.iter().map(|(name, case)| (*name, || run(*case)))))
}

/// Waits for a command, checks its exit code and a part of its output, and returns all of that.
pub fn ends(child: Child, code: i32, part: &str) -> Result<String> {
    let output = child.wait_with_output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(
        output.status.code() == Some(code) && text.contains(part),
        "expected {code} and `{part}`: {}\n{text}",
        output.status
    );
    Ok(text)
}

pub struct Project<'a> {
    pub platform: &'a Platform,
    pub builder: Builder,
    pub base: String,
    pub directory: TempDir,
}

impl<'a> Project<'a> {
    pub fn new(platform: &'a Platform) -> Result<Self> {
        Self::on(platform, "busybox")
    }

    /// A project whose Dockerfile starts from this test image.
    pub fn on(platform: &'a Platform, image: &str) -> Result<Self> {
        let builder = Builder::start(platform.testbed.config())?;
        let base = builder.image_id(platform.testbed.config(), image)?;
        Ok(Self { platform, builder, base, directory: tempfile::tempdir()? })
    }

    pub fn edit(&self, version: &str, command: &str) -> Result<()> {
        self.write("index.html", version)?;
        self.write("Dockerfile", &format!("FROM {}\nCOPY index.html /www/\nCMD {command}\n", self.base))
    }

    pub fn write(&self, file: &str, text: &str) -> Result<()> {
        Ok(fs::write(self.directory.path().join(file), text)?)
    }

    /// Writes a spec with one service for each line.
    pub fn declare(&self, services: &str) -> Result<()> {
        let lines = Vec::from_iter(services.lines().map(|line| format!("  {line}\n")));
        self.write("platform.yaml", &specs::platform(&self.platform.settings, &lines))
    }

    /// Creates these services, and waits until the apps' first version has served.
    pub fn create(&self, services: &str, version: &str, command: &str) -> Result<()> {
        self.declare(services)?;
        self.edit(version, command)?;
        self.admin("apply platform.yaml", 0, "")?;
        self.admin("deploy", 0, "already has this image").map(drop)
    }

    pub fn command(&self, cli: &Cli, line: &str) -> Command {
        let mut command = cli.command(&Vec::from_iter(["--yes"].into_iter().chain(line.split(' '))));
        command.current_dir(&self.directory).envs(self.builder.environment().iter().cloned());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Starts an admin's command.
    pub fn start(&self, line: &str) -> Result<Child> {
        Ok(self.command(&self.platform.cli, line).spawn()?)
    }

    /// Runs an admin's command, as [`ends`] checks it.
    pub fn admin(&self, line: &str, code: i32, part: &str) -> Result<String> {
        ends(self.start(line)?, code, part).map_err(|error| error.context(line.to_owned()))
    }

    /// The same for any operator.
    pub fn expect(&self, cli: &Cli, line: &str, code: i32, part: &str) -> Result<()> {
        ends(self.command(cli, line).spawn()?, code, part)
            .map(drop)
            .map_err(|error| error.context(line.to_owned()))
    }

    pub fn deployer(&self, name: &str, services: &str) -> Result<Cli> {
        self.admin(
            &format!("operator add {name} --role deployer --out {name}.json --services {services}"),
            0,
            "role deployer",
        )?;
        let binary = self.platform.testbed.config().bin_dir.join("muster");
        Ok(Cli::new(&binary, &self.directory.path().join(format!("{name}.json"))))
    }

    pub fn runs(&self, app: &str, version: &str) -> Result<()> {
        self.admin(&format!("exec {app} -- cat /www/index.html"), 0, version).map(drop)
    }

    pub fn responds(&self, status: u16) -> Result<()> {
        let (client, gateway) = (Client::of_platform(self.platform)?, self.platform.hosts()?[0].address());
        wait("the route", SOON, || client.expect(status, gateway, "https://site.example.test/", &[]))
            .map(drop)
    }
}
