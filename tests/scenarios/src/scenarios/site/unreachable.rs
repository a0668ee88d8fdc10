//! What stops visitors while every member is healthy: a closed port 80, and a wrong record that the owner manages.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::{FindingView, Notification};
use muster_testbed::Host;

use super::bind::{Bind, SECRET};
use super::{SOON, remove};
use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::gateway::pebble::Pebble;
use crate::scenarios::platform::monitoring::receivers::Receiver;
use crate::specs;

const NAME: &str = "own.example.test";
const APP: &str = "  own:
    kind: app
    image: muster/busybox:1.35
    command: [sh, -c, 'touch /tmp/index.html; exec httpd -f -p 8080 -h /tmp']
    stop: { timeout: 1s }
    routes: [{ host: own.example.test, port: 8080 }]
";
const CLOSE_PORT: &str = "add table ip provider; add chain ip provider in { type filter hook prerouting priority raw; }; \
                          add rule ip provider in tcp dport 80 drop";
/// Records are checked every minute, and a wrong one is announced after two more.
const TOLD_WITHIN: Duration = Duration::from_secs(300);

pub fn run(platform: &Platform, bind: &Bind, pebble: &Pebble) -> Result<()> {
    let (hosts, elsewhere) = (platform.hosts()?, platform.testbed.machine_address());
    let (receiver, all) = (Receiver::webhook(elsewhere)?, Vec::from_iter(hosts.iter().map(Host::address)));
    let edge = format!(
        "  edge:\n    kind: gateway\n    replicas: 3\n    entry: {{ resolver: \"{}\" }}\n    acme: {}\n",
        bind.address,
        pebble.acme()?
    );
    let spec = specs::platform(&platform.settings, &[edge, APP.to_owned()]) + "secrets:\n" + SECRET;
    let site = Site { platform, receiver: &receiver };
    let nft = |script: &str| hosts.iter().try_for_each(|host| exec(host, &["nft", script]).map(drop));
    step("a closed port 80 is reported", || {
        bind.set(NAME, &all)?;
        nft(CLOSE_PORT)?;
        platform.apply(&format!("{spec}notify:\n  team: {{ kind: webhook, secret: team-url }}\n"))?;
        site.set_receiver()?;
        site.is_reported(&format!("first-certificate/{NAME}"), "port 80")
    })?;
    step("the certificate arrives when it is open", || {
        nft("delete table ip provider")?;
        platform.cli.run(&["--yes", "service", "restart", "edge"])?;
        site.has_ended(&format!("first-certificate/{NAME}"))?;
        visit(pebble, all[0])
    })?;
    step("a wrong A record is reported", || {
        bind.set(NAME, &[elsewhere])?;
        site.is_reported(&format!("dns-record/{NAME}"), &format!("resolves to {elsewhere}"))?;
        bind.set(NAME, &all)?;
        site.has_ended(&format!("dns-record/{NAME}"))
    })?;
    step("a zone that fails is reported", || {
        let route = "{ host: broken.test, port: 8080, certificate: platform }";
        platform.apply(&spec.replace("{ host: own.example.test, port: 8080 }", route))?;
        wait("doctor fails", SOON, || {
            let (code, findings) = site.doctor()?;
            let is_found = findings.iter().any(|it| it.text.starts_with("broken.test does not resolve"));
            ensure!(code == Some(2) && is_found, "{findings:?}");
            Ok(())
        })
    })?;
    bind.set(NAME, &[])?;
    remove(platform, &["own", "edge"])
}

fn visit(pebble: &Pebble, address: Ipv4Addr) -> Result<()> {
    let (client, url) = (pebble.client(), format!("https://{NAME}/"));
    wait(&url, SOON, || client.expect(200, address, &url, &[]).map(drop))
}

struct Site<'a> {
    platform: &'a Platform,
    receiver: &'a Receiver,
}

impl Site<'_> {
    fn set_receiver(&self) -> Result<()> {
        let file = self.platform.write_spec("team-url", &format!("http://{}/", self.receiver.address))?;
        let mut command = self.platform.cli.command(&["--yes", "secret", "set", "team-url"]);
        let output = command.stdin(std::fs::File::open(file)?).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    fn messages(&self) -> Result<Vec<Notification>> {
        self.receiver.messages().iter().map(|body| Ok(serde_json::from_str(body)?)).collect()
    }

    /// The exit code of `muster doctor` without its advice on precautions, and its findings.
    fn doctor(&self) -> Result<(Option<i32>, Vec<FindingView>)> {
        let precautions =
            "no-backup no-drill no-entry-point single-admin host-loss host-check receiver-untested";
        let mut command = self.platform.cli.command(&["-o", "json", "doctor"]);
        let output = command.args(precautions.split(' ').map(|code| format!("--ignore={code}"))).output()?;
        Ok((output.status.code(), serde_json::from_slice(&output.stdout)?))
    }

    fn is_reported(&self, id: &str, text: &str) -> Result<()> {
        let problem = wait("the receiver is told", TOLD_WITHIN, || {
            let started = Vec::from_iter(self.messages()?.into_iter().flat_map(|message| message.started));
            started.iter().find(|it| it.id == id).cloned().with_context(|| format!("{started:?}"))
        })?;
        ensure!(problem.urgent && problem.description().contains(text), "{problem:?}");
        let (code, findings) = self.doctor()?;
        ensure!(
            code == Some(2) && findings.iter().any(|it| it.code == "problem" && it.text.contains(text)),
            "{findings:?}"
        );
        let status = self.platform.cli.command(&["status"]).output()?;
        let page = String::from_utf8_lossy(&status.stdout);
        println!("{page}");
        ensure!(page.contains(&problem.summary) && page.contains(text), "the status lacks {id}");
        Ok(())
    }

    fn has_ended(&self, id: &str) -> Result<()> {
        wait("the receiver is told of the end", TOLD_WITHIN, || {
            let resolved = Vec::from_iter(self.messages()?.into_iter().flat_map(|message| message.resolved));
            ensure!(resolved.iter().any(|it| it.id == id), "{resolved:?}");
            let (code, findings) = self.doctor()?;
            ensure!(code == Some(0), "{findings:?}");
            Ok(())
        })
    }
}
