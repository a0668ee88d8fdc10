//! Compares the predictions of `whatif` with the real loss of each coordinator and host, and of each pair.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::spec::Span;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{LossView, MemberView, PlatformView, ServiceView, WhatIfView};
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::clock::{now_ms, wait};
use crate::matrix::{Cell, Matrix, Row, bearing, flow};
use crate::platform::Platform;
use crate::scenarios::all_engines::platform::{IMAGES, end, spec, wait_whole, writers};
use crate::scenarios::control_plane::membership::all_vote;
use crate::scenarios::control_plane::recovery::UNIT;
use crate::scenarios::network::audiences::container;
use crate::suite::Scenario;
use crate::writer::{Reader, Writer, connections_of};

pub const WHAT_IF: Scenario = Scenario {
    name: "all-engines-whatif",
    what: "`whatif` predicts correctly what the loss of any one or two hosts or coordinators does to every engine",
    images: IMAGES,
    act: what_if,
    ..Scenario::DEFAULT
};

/// How long to write before a fault: several times what an engine may lose.
const BEFORE: Duration = Duration::from_secs(5);
/// The time in which every engine detects a lost host. A service that works then does not stop later.
const MISSED: Duration = Duration::from_secs(25);
/// The time in which every possible failover completes, even on a busy machine.
const TRUE_AFTER: Duration = Duration::from_secs(45);
/// The deadline for a predicted recovery or replacement.
const LATEST: Duration = Duration::from_secs(90);
/// How recent a read or write must be. A new client tries each server for two seconds.
const LATELY: Duration = Duration::from_secs(8);
const AGAIN: Duration = Duration::from_secs(1);
/// The deadline for two consecutive queries to agree.
const SETTLED: Duration = Duration::from_secs(10);
/// Shorter than each outage, so that members are replaced where there is a spare host.
const REPLACE_AFTER: Millis = Millis::seconds(5);

fn what_if(platform: &Platform) -> Result<Value> {
    let hosts = platform.hosts()?;
    // This assumes three hosts. With more, two losses may be tolerated in turn but not at once.
    wait_whole(platform)?;
    zones_are_hosts(platform)?;
    let mut matrix = Matrix::default();
    stop_coordinators(platform, &hosts, &mut matrix)?;
    let shown = kill_hosts(platform, hosts, &mut matrix);
    matrix.judge_one_more();
    println!("{matrix}");
    let undone = platform.apply(&spec(platform)?);
    shown?;
    undone?;
    let wrong = matrix.wrong();
    ensure!(wrong == 0, "{wrong} predictions were wrong: {}", json!(matrix.wrong_rows()));
    Ok(json!({ "rows": matrix, "wrong": wrong }))
}

/// Checks that a host and its zone get the same prediction, since each host is its own zone.
fn zones_are_hosts(platform: &Platform) -> Result<()> {
    for host in platform.status()?.hosts {
        wait("the same for a host and its zone", SETTLED, || {
            let alone = predicted(platform, "host", &[host.name.as_str()])?;
            let zone = predicted(platform, "zone", &[host.zone.as_str()])?;
            ensure!(alone == zone, "{}: {alone:?}, zone {}: {zone:?}", host.name, host.zone);
            Ok(())
        })?;
    }
    Ok(())
}

/// The prediction of `muster whatif` for these losses.
pub(crate) fn predicted(platform: &Platform, what: &str, names: &[&str]) -> Result<WhatIfView> {
    platform.cli.json(&[&["whatif", what, "down"][..], names].concat())
}

/// Services with asynchronous replicas, which may lose their last writes.
pub(crate) fn may_lose(said: &WhatIfView) -> Vec<String> {
    let asynchronous = said.services.iter().filter(|service| !service.may_lose.is_empty());
    asynchronous.map(|service| service.service.to_string()).collect()
}

/// Whether the quorum is predicted to hold. The prediction omits the control plane if no coordinator is lost.
fn changes_go_on(said: &WhatIfView) -> bool {
    said.control_plane.as_deref().is_none_or(|line| line.contains("quorum holds"))
}

/// Whether a change is accepted. An election on a busy machine may outlast the CLI's own ten seconds of retries.
fn takes_changes(platform: &Platform, said: &WhatIfView) -> bool {
    let patience = if changes_go_on(said) { TRUE_AFTER } else { Duration::ZERO };
    // Creating a token is a harmless change.
    wait("a change", patience, || platform.cli.run(&["token", "host"])).is_ok()
}

fn names(lost: &[Host]) -> Vec<&str> {
    lost.iter().map(Host::name).collect()
}

/// Each single host in order, and then each pair.
fn losses(hosts: &[Host]) -> Vec<Vec<Host>> {
    let mut all: Vec<Vec<Host>> = hosts.iter().map(|one| vec![one.clone()]).collect();
    for (at, one) in hosts.iter().enumerate() {
        all.extend(hosts[at + 1..].iter().map(|other| vec![one.clone(), other.clone()]));
    }
    all
}

/// The control plane's row for a loss.
fn group(what: &'static str, names: &[&str], said: &WhatIfView, changes: bool) -> Row {
    let spare = said.control_plane.as_deref().is_none_or(|line| !line.contains(" 0 more may be lost"));
    Row {
        what,
        names: names.iter().map(|name| (*name).to_owned()).collect(),
        service: "(changes)".to_owned(),
        writes: Cell::new(flow(changes_go_on(said)), flow(changes)),
        reads: None,
        copies_left: None,
        one_more: Cell::unseen(bearing(changes_go_on(said) && spare)),
        whole_again: None,
    }
}

/// Tests the loss of coordinators whose hosts stay up.
fn stop_coordinators(platform: &Platform, hosts: &[Host], matrix: &mut Matrix) -> Result<()> {
    for lost in losses(hosts) {
        all_vote(platform, hosts.len())?;
        let names = names(&lost);
        let said = predicted(platform, "coordinator", &names)?;
        let stopped = lost.iter().try_for_each(|host| host.unit_stop(UNIT));
        let changes = stopped.map(|()| takes_changes(platform, &said));
        platform.start_coordinators()?;
        matrix.add([group("coordinator", &names, &said, changes?)]);
    }
    all_vote(platform, hosts.len()).map(drop)
}

/// Tests the loss of hosts. The first loss includes a temporary service whose replica can be replaced elsewhere.
fn kill_hosts(platform: &Platform, mut hosts: Vec<Host>, matrix: &mut Matrix) -> Result<()> {
    let own = quick(&spec(platform)?);
    let name = format!("{}-spare", platform.settings.cache_service);
    let first = kill_copy(platform, &format!("{own}{}", spare(&name)), &name, matrix);
    let removed = platform.cli.run(&["--yes", "service", "remove", &name, "--destroy-data"]);
    let first = first?;
    removed?;
    hosts.sort_by_key(|host| host.name() != first);
    for lost in &losses(&hosts)[1..] {
        matrix.add(kill(platform, lost)?);
    }
    Ok(())
}

/// Adds a short `replace_after` to each service except Redis. A cluster's members would move to the two remaining hosts and
/// stay there, which would change every later loss.
fn quick(yaml: &str) -> String {
    let mut lines = String::new();
    for line in yaml.lines() {
        lines.push_str(&format!("{line}\n"));
        let kind = line.strip_prefix("    kind: ").and_then(|rest| rest.split_whitespace().next());
        if kind.is_some_and(|kind| kind != "redis") {
            lines.push_str(&format!("    replace_after: {}\n", Span(REPLACE_AFTER)));
        }
    }
    lines
}

/// A service with two members, which leaves one host spare.
fn spare(name: &str) -> String {
    format!(
        "  {name}:
    kind: redis
    mode: replicated
    replicas: 1
    replace_after: {}
    resources: {{ memory: 128MiB }}
",
        Span(REPLACE_AFTER)
    )
}

/// Kills the host of a service's replica, and returns its name. A lost primary would need a confirmation.
fn kill_copy(platform: &Platform, yaml: &str, service: &str, matrix: &mut Matrix) -> Result<String> {
    platform.apply(yaml)?;
    let replica = |member: &MemberView| member.role.as_deref() == Some("replica");
    let copy = wait("a replica", SETTLED, || {
        platform.service(service)?.members.into_iter().find(replica).context("none is known")
    })?;
    matrix.add(kill(platform, &[platform.testbed.host(copy.host.as_str())?])?);
    Ok(copy.host.to_string())
}

/// Cuts the power of these hosts and restores it. Returns a row for each service, and one for the coordinators.
fn kill(platform: &Platform, lost: &[Host]) -> Result<Vec<Row>> {
    let before = wait_whole(platform)?;
    let (hosts, names) = (platform.hosts()?, names(lost));
    let client = hosts.iter().find(|host| !names.contains(&host.name())).context("no other host")?;
    let loss = Loss { platform, said: predicted(platform, "host", &names)?, before, names };
    let mut writers = writers(platform, client)?;
    let read_at = writers.iter().map(|(name, _)| connections_of(platform, name, "read"));
    let read_at: Vec<Vec<String>> = read_at.collect::<Result<_>>()?;
    sleep(BEFORE);
    let killed = lost.iter().try_for_each(Host::kill);
    let seen = killed.and_then(|()| loss.watch(&writers, &read_at));
    // Stop the writers, under which S3's heal would take minutes.
    let ended = writers.iter_mut().try_for_each(|(_, writer)| writer.end());
    platform.testbed.up(hosts.len())?;
    let rows = seen?;
    ended?;
    // This also checks the prediction that a service recovers when its host returns.
    wait_whole(platform)?;
    end(writers, &may_lose(&loss.said))?;
    Ok(rows)
}

/// The lost hosts, with the prediction and the status from before.
struct Loss<'a> {
    platform: &'a Platform,
    said: WhatIfView,
    before: PlatformView,
    names: Vec<&'a str>,
}

/// A service with its clients.
struct Watched<'a> {
    said: &'a LossView,
    before: &'a ServiceView,
    writer: &'a Writer,
    reader: Reader,
}

/// The observed state of a service during a loss.
struct Seen {
    writes: bool,
    reads: bool,
    /// The number of original members that still serve.
    copies: usize,
    /// The time until all lost members were replaced, if they were.
    replaced: Option<Millis>,
}

impl Loss<'_> {
    /// Polls until all predictions have come true, or the deadline passes.
    fn watch(&self, writers: &[(String, Writer)], read_at: &[Vec<String>]) -> Result<Vec<Row>> {
        let (begin, since) = (Instant::now(), Timestamp(now_ms()));
        let changes = takes_changes(self.platform, &self.said);
        let all_serve = self.said.services.iter().all(|said| said.writes && said.reads);
        let span = if all_serve { MISSED } else { TRUE_AFTER };
        sleep(span.saturating_sub(LATELY + begin.elapsed()));
        // Use new readers, because an old session may work where a new connection does not.
        let all = writers.iter().zip(read_at).map(|((name, writer), at)| self.watched(name, writer, at));
        let all: Vec<Watched<'_>> = all.collect::<Result<_>>()?;
        sleep(LATELY);
        loop {
            let now = changes.then(|| self.platform.status()).transpose()?;
            let seen = all.iter().map(|one| self.look(one, now.as_ref(), since));
            let seen: Vec<Seen> = seen.collect::<Result<_>>()?;
            let is_as_said = all.iter().zip(&seen).all(|(one, seen)| seen.is_as_said(one.said));
            if is_as_said || begin.elapsed() > LATEST {
                let rows = all.iter().zip(&seen).map(|(one, seen)| self.row(one.said, seen));
                return Ok(rows.chain([group("host", &self.names, &self.said, changes)]).collect());
            }
            sleep(AGAIN);
        }
    }

    fn watched<'w>(&'w self, name: &str, writer: &'w Writer, read_at: &[String]) -> Result<Watched<'w>> {
        let said = self.said.services.iter().find(|said| said.service.as_str() == name);
        let before = self.before.services.iter().find(|service| service.name.as_str() == name);
        Ok(Watched {
            said: said.with_context(|| format!("nothing was said of {name}"))?,
            before: before.with_context(|| format!("there was no {name}"))?,
            writer,
            reader: writer.reader_at(read_at)?,
        })
    }

    /// Observes one service. `now` is `None` without a quorum.
    fn look(&self, one: &Watched<'_>, now: Option<&PlatformView>, since: Timestamp) -> Result<Seen> {
        let now = now.and_then(|now| now.services.iter().find(|service| service.name == one.before.name));
        let (lost, left): (Vec<&MemberView>, Vec<&MemberView>) =
            one.before.members.iter().partition(|member| self.names.contains(&member.host.as_str()));
        let serves = |member: &MemberView| match now {
            Some(now) => now.members.iter().any(|m| m.member == member.member && m.ready),
            None => self.runs(member),
        };
        Ok(Seen {
            writes: is_recent(&one.writer.acknowledged()?),
            // Its log exists only after the first successful read.
            reads: one.reader.reads().is_ok_and(|all| is_recent(&all)),
            copies: left.into_iter().filter(|member| serves(member)).count(),
            // Nothing is replaced without a quorum.
            replaced: now.and_then(|now| replaced_at(&lost, now)).map(|at| at.since(since)),
        })
    }

    /// Whether Docker on the member's host lists it as running.
    fn runs(&self, member: &MemberView) -> bool {
        self.platform.testbed.host(member.host.as_str()).and_then(|host| container(&host, member)).is_ok()
    }

    fn row(&self, said: &LossView, seen: &Seen) -> Row {
        Row {
            what: "host",
            names: self.names.iter().map(|name| (*name).to_owned()).collect(),
            service: said.service.to_string(),
            writes: Cell::new(flow(said.writes), flow(seen.writes)),
            reads: Some(Cell::new(flow(said.reads), flow(seen.reads))),
            copies_left: Some(Cell::new(&said.copies_left.to_string(), &seen.copies.to_string())),
            one_more: Cell::unseen(bearing(said.bears_another)),
            whole_again: (!said.repair.is_empty()).then(|| whole_again(&said.repair, seen.replaced)),
        }
    }
}

impl Seen {
    fn is_as_said(&self, said: &LossView) -> bool {
        let serves = (self.writes, self.reads) == (said.writes, said.reads);
        let replaced = due(&said.repair).is_some_and(|due| due <= REPLACE_AFTER);
        serves && self.copies == said.copies_left as usize && self.replaced.is_some() == replaced
    }
}

fn is_recent(times: &[u64]) -> bool {
    let lately = Timestamp(now_ms()).since(Timestamp(times.iter().copied().max().unwrap_or_default()));
    u128::from(lately.0) < LATELY.as_millis()
}

/// When the last replacement of these members started, or `None` if one has no ready replacement.
fn replaced_at(lost: &[&MemberView], now: &ServiceView) -> Option<Timestamp> {
    let successor = |old: &&MemberView| {
        let new = now.members.iter().find(|m| m.slot == old.slot && m.member != old.member && m.ready)?;
        new.running_since
    };
    let all: Option<Vec<Timestamp>> = lost.iter().map(successor).collect();
    all?.into_iter().max()
}

/// The predicted delay of a replacement, or `None` if the service waits for its host.
fn due(said: &str) -> Option<Millis> {
    let when = said.strip_prefix("elsewhere, ")?;
    let after = when.strip_prefix("after ").and_then(|span| span.parse::<Span>().ok());
    Some(after.map_or(Millis(0), |span| span.0))
}

/// Compares the predicted repair with the observed one. Recovery on the host's return is checked in `kill`.
fn whole_again(said: &str, replaced: Option<Millis>) -> Cell {
    let seen = replaced.map_or_else(|| "with its host".to_owned(), |took| format!("elsewhere, after {took}"));
    match due(said) {
        // The hosts return before this delay ends.
        Some(due) if due > REPLACE_AFTER => Cell::unseen(said),
        Some(due) => Cell::judged(said, seen, replaced.is_some_and(|took| took >= due)),
        None => Cell::judged(said, seen, replaced.is_none()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_members_are_replaced_soon_but_for_those_of_redis() {
        let file = "services:\n  a:\n    kind: s3    # drives\n  b:\n    kind: redis\n    shards: 3\n";
        assert_eq!(quick(file), file.replace("drives\n", "drives\n    replace_after: 5s\n"));
    }

    #[test]
    fn a_repair_is_where_and_not_before_it_was_said() {
        let cell = |said: &str, replaced: Option<u64>| whole_again(said, replaced.map(Millis)).to_string();
        let (host, soon) = ("when the host returns", "elsewhere, after 5s");
        assert_eq!(cell(host, None), "when the host returns / with its host");
        assert_eq!(cell(soon, Some(12_300)), "elsewhere, after 5s / elsewhere, after 12.3s");
        assert_eq!(cell("elsewhere, after 15m", None), "elsewhere, after 15m / not seen");
        let wrong = [(host, Some(12_300)), (soon, Some(4_000)), (soon, None), ("elsewhere, at once", None)];
        for (said, replaced) in wrong {
            assert!(cell(said, replaced).ends_with("WRONG"), "{said}: {replaced:?}");
        }
    }
}
