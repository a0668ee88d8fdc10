//! Runs the machine's programs in the network of an app, so that they reach a service by its address, as an app does.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;

use crate::platform::Platform;
use crate::scenarios::network::audiences::container;

const APP: &str = "client";
const SOON: Duration = Duration::from_secs(120);

/// The network of an idle app that uses one service.
pub struct Client {
    /// The app's host.
    pub host: Host,
    /// The service's virtual address.
    pub address: String,
    /// Variables of every program.
    pub env: Vec<String>,
    pid: String,
}

impl Client {
    /// The app's entry in a spec.
    pub fn app(service: &str, network: &str, host: &Host) -> String {
        format!(
            "  {APP}: {{ kind: app, image: 'muster/busybox:1.35', command: [sleep, '1000000'], networks: [{network}], \
             uses: [{{ service: {service} }}], place: {{ hosts: [{}] }}, stop: {{ timeout: 1s }} }}\n",
            host.name()
        )
    }

    /// Finds the running app.
    pub fn find(platform: &Platform, service: &str) -> Result<Self> {
        let app = platform.wait_healthy(APP, SOON)?;
        let member = app.members.first().context("the app has no member")?;
        let host = platform.testbed.host(member.host.as_str())?;
        let id = container(&host, member)?;
        let pid = host.docker(&["inspect", "--format", "{{.State.Pid}}", &id], SOON)?.trim().to_owned();
        let names = host.docker(&["exec", &id, "cat", "/etc/hosts"], SOON)?;
        let line = names.lines().find(|line| line.split_whitespace().any(|name| name == service));
        let address = line.and_then(|line| line.split_whitespace().next());
        let address = address.with_context(|| format!("{service} is not in {names}"))?.to_owned();
        Ok(Self { host, address, env: Vec::new(), pid })
    }

    /// The command line that runs `words` in the app's network.
    pub fn line<S: AsRef<str>>(&self, words: &[S]) -> Vec<String> {
        let enter = ["nsenter", "--target", &self.pid, "--net", "--", "env"];
        let env = self.env.iter().map(String::as_str);
        enter.into_iter().chain(env).chain(words.iter().map(AsRef::as_ref)).map(str::to_owned).collect()
    }

    /// Runs a program to a successful end, and returns its standard output.
    pub fn run<S: AsRef<str>>(&self, words: &[S], deadline: Duration) -> Result<String> {
        let out = self.host.exec_within(&self.line(words), deadline)?;
        let program = words.first().map_or("", AsRef::as_ref);
        ensure!(out.success(), "{program}: {}{}", out.stdout, out.stderr);
        Ok(out.stdout)
    }

    /// Writes a file on the app's host.
    pub fn write(&self, path: &str, text: &str) -> Result<()> {
        let script = r#"mkdir -p "${1%/*}" && printf %s "$2" >"$1""#;
        self.run(&["sh", "-c", script, "sh", path, text], SOON).map(drop)
    }
}

/// One part of the connection of a service's first user.
pub fn part(platform: &Platform, service: &str, part: &str) -> Result<String> {
    Ok(platform.cli.run(&["conn", service, "--part", part])?.trim().to_owned())
}
