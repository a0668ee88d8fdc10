//! Service names in a running container follow moved members, and resolve only for apps that declare them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::MemberView;
use muster_testbed::Host;
use serde_json::{Value, json};

use super::audiences::{container, reaches};
use super::dns::looked_up;
use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::all_engines::drain::drain_host;
use crate::scenarios::hosts::replacement::wait_whole;
use crate::suite::Scenario;

pub const FOLLOWS: Scenario = Scenario {
    name: "name-follows",
    what: "a service's name follows its proxies through a drain without a restart of the app, and undeclared names do not resolve",
    runs: 3,
    act: follows,
    ..Scenario::DEFAULT
};

const WHOLE: Duration = Duration::from_secs(180);
const DOCKER: Duration = Duration::from_secs(20);
/// The proxies' write port.
const PORT: u16 = 5000;
/// The application that uses the database.
const CLIENT: &str = "dbclient";
/// An app without `uses`, in the same network as the web app.
const STRANGER: &str = "outsider";

/// A running container that knows the service by its name.
struct Client<'a> {
    host: Host,
    id: String,
    service: &'a str,
}

impl Client<'_> {
    /// The container's ID and start time.
    fn run(&self) -> Result<String> {
        self.host.docker(&["inspect", "-f", "{{.Id}} {{.State.StartedAt}}", &self.id], DOCKER)
    }

    /// The service's addresses in `/etc/hosts`.
    fn addresses(&self) -> Result<BTreeSet<String>> {
        let text = self.host.docker(&["exec", &self.id, "cat", "/etc/hosts"], DOCKER)?;
        let lines = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let ours = lines.filter(|words| words.iter().skip(1).any(|word| *word == self.service));
        Ok(ours.map(|words| words[0].to_owned()).collect())
    }

    /// Whether a name resolves in the container, even if nothing listens at its address.
    fn resolves(&self, name: &str) -> Result<bool> {
        // The resolver must time out before `nc` does, or `nc` does not report a bad address.
        let script = format!("RES_OPTIONS='timeout:1 attempts:1' nc -w 20 {name} {PORT} </dev/null 2>&1");
        let out = self.host.docker_command(&["exec", &self.id, "sh", "-c", &script]).output()?;
        let said = String::from_utf8_lossy(&out.stdout);
        ensure!(out.status.success() || said.contains("nc: "), "{} cannot be asked: {out:?}", self.id);
        Ok(!said.contains("bad address"))
    }

    /// The name has one address, in the file and by DNS. It answers, and leads to exactly these proxies.
    fn finds(&self, proxies: &[MemberView]) -> Result<BTreeSet<String>> {
        let named = self.addresses()?;
        let answered = looked_up(&self.host, &self.id, self.service)?;
        ensure!(named.len() == 1 && answered == named, "DNS says {answered:?}, the file {named:?}");
        let there: BTreeSet<String> =
            proxies.iter().flat_map(|proxy| proxy.addresses.values().cloned()).collect();
        let table = exec(&self.host, &["nft", "list", "table", "inet", "muster_links"])?;
        let port = format!(":{PORT}");
        let targets: BTreeSet<String> =
            table.split_whitespace().filter_map(|word| word.strip_suffix(&port)).map(str::to_owned).collect();
        ensure!(targets == there, "{} leads to {targets:?}, its proxies are at {there:?}", self.service);
        ensure!(reaches(&self.host, &self.id, self.service, PORT)?, "{} does not answer", self.service);
        Ok(targets)
    }
}

pub(crate) fn proxies(platform: &Platform) -> Result<Vec<MemberView>> {
    let proxies = platform.service(&format!("{}-proxy", platform.settings.service))?.members;
    Ok(proxies.into_iter().filter(|proxy| proxy.state != "retiring").collect())
}

/// Checks that an app resolves the service that it uses, and no other.
fn only_declared(platform: &Platform) -> Result<()> {
    let (service, app) = (platform.settings.service.as_str(), platform.settings.app.as_str());
    for name in [CLIENT, STRANGER] {
        let member = platform.wait_healthy(name, WHOLE)?.members.into_iter().next().context("no member")?;
        let host = platform.testbed.host(member.host.as_str())?;
        let client = Client { id: container(&host, &member)?, host, service };
        for of in [service, app] {
            let (declared, resolves) = (name == CLIENT && of == service, client.resolves(of)?);
            ensure!(
                resolves == declared,
                "{name} is given an address for {of}: {resolves}; it declares it: {declared}"
            );
        }
    }
    Ok(())
}

fn follows(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    wait_whole(platform, service, None, WHOLE)?;
    let (_, leads) = platform.leader(service)?;
    let before = proxies(platform)?;
    // Avoid the primary's host, whose drain would add an unrelated switchover.
    let leaves = before.iter().find(|proxy| proxy.host.as_str() != leads.name()).context("no such proxy")?;
    let clients = platform.wait_healthy(CLIENT, WHOLE)?.members;
    let stays = clients.iter().find(|client| client.host != leaves.host).context("no client elsewhere")?;
    let host = platform.testbed.host(stays.host.as_str())?;
    let client = Client { id: container(&host, stays)?, host, service };
    let run = client.run()?;
    let (from, address) = (client.finds(&before)?, client.addresses()?);
    let begin = Instant::now();
    let staying = drain_host(platform, &platform.testbed.host(leaves.host.as_str())?);
    let drained = begin.elapsed().as_secs_f64();
    let begin = Instant::now();
    let found = wait("the name follows", WHOLE, || {
        let now = proxies(platform)?;
        let left = now.iter().all(|proxy| proxy.host != leaves.host) && now.len() == before.len();
        ensure!(left, "the proxies are {now:?}; the drain left {staying:?}");
        client.finds(&now)
    });
    let named_after = begin.elapsed().as_secs_f64();
    platform.cli.run(&["host", "uncordon", leaves.host.as_str()])?;
    let (to, staying) = (found?, staying?);
    let has_spare_host = platform.hosts()?.len() > platform.service(service)?.members.len();
    let server_stays = staying.iter().any(|slot| slot.service.as_str() == service);
    ensure!(server_stays != has_spare_host, "{staying:?} stay");
    ensure!(to != from, "nothing moved: {to:?}");
    ensure!(client.addresses()? == address, "the name has another address");
    let still = client.run()?;
    ensure!(still == run, "the application was started again: {run} became {still}");
    wait_whole(platform, service, None, WHOLE)?;
    only_declared(platform)?;
    Ok(json!({ "from": from, "to": to, "drained_s": drained, "named_after_s": named_after }))
}
