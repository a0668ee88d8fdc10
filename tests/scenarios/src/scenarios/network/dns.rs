//! DNS lookups from apps, with their host's agent running and stopped.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::MemberView;
use muster_testbed::Host;
use serde_json::{Value, json};
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, Question, RCODE, TYPE};

use super::audiences::{container, reaches};
use crate::clock::wait;
use crate::connects::server_in;
use crate::platform::Platform;
use crate::scenarios::hosts::replacement::wait_whole;
use crate::scenarios::postgres::bootstrap::spec;
use crate::scenarios::security::container_isolation::router;
use crate::scenarios::security::exposure::Planted;
use crate::suite::Scenario;
use crate::{name_server, specs};

pub const DNS: Scenario = Scenario {
    name: "dns",
    what: "an app resolves only the services that it uses, and external names only with egress; a stopped agent delays no external lookup",
    runs: 3,
    act: dns,
    ..Scenario::DEFAULT
};

const WHOLE: Duration = Duration::from_secs(180);
const DOCKER: Duration = Duration::from_secs(60);
/// Uses the app. It is in one network with egress and one without, from which Docker takes its default route.
const ASKER: &str = "asker";
/// Uses the database, and has no egress.
const SHUT_IN: &str = "dbclient";
/// Uses nothing.
const STRANGER: &str = "outsider";
/// The app's port.
const PORT: u16 = 8080;
/// The number of external lookups while the agent is stopped.
const IN_A_ROW: usize = 30;
/// The number of kills. Each creates a new network namespace, whose setup by the agent races with the container's start.
const DEATHS: usize = 3;
/// Docker's timeout for an unresponsive name server.
const SILENCE: Duration = Duration::from_secs(4);

/// A running container.
struct Client {
    host: Host,
    id: String,
}

impl Client {
    fn all(platform: &Platform, service: &str) -> Result<Vec<Self>> {
        let members = platform.wait_healthy(service, WHOLE)?.members;
        let clients = members.iter().map(|member| {
            let host = platform.testbed.host(member.host.as_str())?;
            Ok(Self { id: container(&host, member)?, host })
        });
        clients.collect()
    }

    fn run(&self, script: &str) -> Result<String> {
        self.host.docker(&["exec", &self.id, "sh", "-c", script], DOCKER)
    }

    fn is_told(&self, name: &str, addresses: &BTreeSet<String>) -> Result<()> {
        let told = looked_up(&self.host, &self.id, name)?;
        ensure!(told == *addresses, "{name} is {told:?} on {}, not {addresses:?}", self.host.name());
        Ok(())
    }

    /// Queries over TCP, and returns the response code and the number of A records.
    fn over_tcp(&self, name: &str, kind: TYPE) -> Result<(RCODE, usize)> {
        let mut packet = Packet::new_query(1);
        packet.questions.push(Question::new(Name::new(name)?, kind.into(), CLASS::IN.into(), false));
        let bytes = packet.build_bytes_vec()?;
        let length = u16::try_from(bytes.len())?.to_be_bytes();
        let octal: Vec<String> = length.iter().chain(&bytes).map(|byte| format!("\\{byte:03o}")).collect();
        let script = format!("printf '{}' | nc -w 10 127.0.0.11 53 | od -An -v -tx1", octal.concat());
        let bytes = hex::decode(self.run(&script)?.split_whitespace().collect::<String>())?;
        let reply = Packet::parse(bytes.get(2..).context("no answer over TCP")?)?;
        let addresses = reply.answers.iter().filter(|record| matches!(record.rdata, RData::A(_)));
        Ok((reply.rcode(), addresses.count()))
    }
}

/// The addresses that DNS gives a container for a name; its `/etc/hosts` is not read.
pub(crate) fn looked_up(host: &Host, container: &str, name: &str) -> Result<BTreeSet<String>> {
    let out = host.docker_command(&["exec", container, "nslookup", "-type=a", name]).output()?;
    let said = String::from_utf8_lossy(&out.stdout);
    ensure!(said.contains("Server:") || said.contains("timed out"), "{container} cannot be asked: {out:?}");
    Ok(addresses(&said))
}

/// Parses the addresses in `nslookup`'s output. The server's own follows a tab, and so does not match.
fn addresses(said: &str) -> BTreeSet<String> {
    said.lines().filter_map(|line| line.strip_prefix("Address: ")).map(str::to_owned).collect()
}

/// An app that looks up `service` as soon as it starts.
fn asker(service: &str) -> String {
    format!(
        "  {ASKER}:
    kind: app
    image: muster/busybox:1.35
    command: [sh, -c, \"nslookup -type=a {service} >/tmp/first; trap exit TERM; sleep 1000000 & wait\"]
    networks: [proxy, dbnet]
    uses: [{{ service: {service} }}]
    replicas: 3
    stop: {{ timeout: 1s }}
"
    )
}

fn dns(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    wait_whole(platform, service, None, WHOLE)?;
    let network = format!("/run/netns/{}", router(platform));
    let _provider = Planted(vec![server_in(&network, &[name_server::SUBCOMMAND])?]);
    let own = spec(platform, specs::IMAGE)?;
    platform.apply(&format!("{own}{}", asker(platform.settings.app.as_str())))?;
    let shown = asked(platform);
    platform.cli.run(&["--yes", "service", "remove", ASKER, "--destroy-data"])?;
    wait_whole(platform, service, None, WHOLE)?;
    shown
}

fn addresses_of(members: Vec<MemberView>) -> BTreeSet<String> {
    members.into_iter().flat_map(|member| member.addresses.into_values()).collect()
}

/// Checks that external names do not resolve without egress, nor services without `uses`.
fn others(platform: &Platform) -> Result<()> {
    let service = platform.settings.service.as_str();
    for shut_in in Client::all(platform, SHUT_IN)? {
        let address = shut_in.run(&format!("grep ' {service}$' /etc/hosts | cut -d' ' -f1"))?;
        shut_in.is_told(service, &BTreeSet::from([address.trim().to_owned()]))?;
        shut_in.is_told(name_server::NAME, &BTreeSet::new())?;
    }
    let strangers = Client::all(platform, STRANGER)?;
    strangers
        .iter()
        .try_for_each(|stranger| stranger.is_told(platform.settings.app.as_str(), &BTreeSet::new()))
}

fn asked(platform: &Platform) -> Result<Value> {
    let service = platform.settings.app.as_str();
    let there = addresses_of(platform.wait_healthy(service, WHOLE)?.members);
    let askers = Client::all(platform, ASKER)?;
    let long = format!("{service}.{}.internal", platform.status()?.platform);
    for asker in &askers {
        asker.is_told(service, &there)?;
        asker.is_told(&long, &there)?;
        asker.is_told(STRANGER, &BTreeSet::new())?;
        asker.is_told(platform.settings.service.as_str(), &BTreeSet::new())?;
        asker.is_told(name_server::NAME, &BTreeSet::from([name_server::ADDRESS.to_string()]))?;
        let first = asker.run("cat /tmp/first")?;
        ensure!(addresses(&first) == there, "at its start it was told: {first}");
    }
    others(platform)?;
    let asker = askers.first().context("no member")?;
    let by_tcp = [asker.over_tcp(service, TYPE::A)?, asker.over_tcp(service, TYPE::AAAA)?];
    ensure!(by_tcp == [(RCODE::NoError, there.len()), (RCODE::NoError, 0)], "A and AAAA by TCP: {by_tcp:?}");
    for _ in 0..DEATHS {
        asker.host.docker(&["kill", &asker.id], DOCKER)?;
        wait("answers after its restart", DOCKER, || asker.is_told(service, &there))?;
    }
    asker.host.unit_stop("muster-agent")?;
    let without = without_agent(asker, service);
    asker.host.unit_start("muster-agent")?;
    let (without, begin) = (without?, Instant::now());
    wait("the next agent answers", WHOLE, || asker.is_told(service, &there))?;
    Ok(json!({
        "askers": askers.len(), "outside_without_agent_s": without.as_secs_f64(),
        "answers_again_s": begin.elapsed().as_secs_f64(),
    }))
}

/// Checks lookups while the agent is stopped, and returns the total time of the external ones.
fn without_agent(asker: &Client, service: &str) -> Result<Duration> {
    asker.is_told(service, &BTreeSet::new())?;
    ensure!(reaches(&asker.host, &asker.id, service, PORT)?, "{service} is not reached by its name");
    let begin = Instant::now();
    let name = name_server::NAME;
    let said = asker.run(&format!("for _ in $(seq {IN_A_ROW}); do nslookup -type=a {name}; done"))?;
    let (took, found) = (begin.elapsed(), said.matches(&name_server::ADDRESS.to_string()).count());
    ensure!(found == IN_A_ROW && took < SILENCE, "{found} of {IN_A_ROW} outside names in {took:?}");
    Ok(took)
}
