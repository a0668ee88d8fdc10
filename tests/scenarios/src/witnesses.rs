//! Detects split brain from the clients' side. A witness is a writer that is pinned to one endpoint: a member of PostgreSQL
//! or Redis, or a proxy of Galera.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::MemberView;
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::clock::{now_ms, wait};
use crate::platform::Platform;
use crate::writer::{Acknowledged, WRITES_PER_SECOND, Writer, connections_of, judge_losses};

/// No role moves away and back within this time. So a write between two such close writes of another member is concurrent.
const BESIDE_MS: u64 = 2_000;
const FIRST_PORT: u16 = 9_361;
/// The port of a PostgreSQL member. Connection strings have that of the proxies.
const POSTGRES_PORT: u16 = 5_432;

pub struct Witnesses {
    writers: Vec<Writer>,
}

impl Witnesses {
    /// Starts a witness for each of `ways`, on that member's host. One whose host will be `lost` runs on another host.
    ///
    /// # Errors
    /// They do not start, or none of them writes.
    pub fn start(
        platform: &Platform,
        (engine, service): (&str, &str),
        ways: &[MemberView],
        lost: Option<&Host>,
    ) -> Result<Self> {
        let stays = |way: &&MemberView| lost.is_none_or(|lost| lost.name() != way.host.as_str());
        let other = ways.iter().find(stays).context("no way in on another host")?;
        let urls = connections_of(platform, service, "write")?;
        let mut writers = Vec::new();
        for (way, port) in ways.iter().zip(FIRST_PORT..) {
            let host = platform.testbed.host(if stays(&way) { way } else { other }.host.as_str())?;
            let url = only_at(&urls[0], way.addresses.values().next().context("no address")?)?;
            writers.push(Writer::of(engine, host, &format!("witness-{port}"), &[url], port)?);
        }
        let witnesses = Self { writers };
        witnesses.wait_for_writes()?;
        Ok(witnesses)
    }

    /// Waits until one second's worth of new writes is acknowledged.
    fn wait_for_writes(&self) -> Result<()> {
        let from = now_ms();
        wait("writes of a witness", Duration::from_secs(30), || {
            let count = self.writes()?.iter().filter(|write| write.sent >= from).count() as u64;
            ensure!(count >= WRITES_PER_SECOND, "{count} were acknowledged");
            Ok(())
        })
    }

    /// Starts a witness for each member of the platform's PostgreSQL.
    ///
    /// # Errors
    /// They do not start, or none of them writes.
    pub fn of_postgres(platform: &Platform, lost: Option<&Host>) -> Result<Self> {
        let service = platform.settings.service.as_str();
        Self::start(platform, ("postgres", service), &platform.service(service)?.members, lost)
    }

    /// Removes the last witness, so that the caller can check it separately.
    pub fn pop(&mut self) -> Option<Writer> {
        self.writers.pop()
    }

    /// What was acknowledged so far, in the order in which it was sent.
    ///
    /// # Errors
    /// A write log cannot be read.
    pub fn writes(&self) -> Result<Vec<Acknowledged>> {
        let each: Result<Vec<_>> = self.writers.iter().map(Writer::writes).collect();
        let mut all = each?.concat();
        all.sort_by_key(|write| write.sent);
        Ok(all)
    }

    /// Stops them, and returns the number of writes per member and of concurrent writes.
    ///
    /// # Errors
    /// More than `beside_max` writes were concurrent with another member's.
    pub fn judge(mut self, beside_max: u64) -> Result<Value> {
        let (writes, beside) = self.end(beside_max)?;
        let mut took: BTreeMap<&str, u64> = BTreeMap::new();
        writes.iter().for_each(|write| *took.entry(&write.by).or_default() += 1);
        Ok(json!({ "took": took, "beside_another": beside }))
    }

    /// Waits for new writes, stops the witnesses, and returns the acknowledged writes.
    ///
    /// # Errors
    /// Writes do not resume, one was concurrent or lost, or fewer than `acked_min` were acknowledged.
    pub fn judge_lossless(mut self, acked_min: usize) -> Result<Vec<Acknowledged>> {
        self.wait_for_writes()?;
        let (writes, _) = self.end(0)?;
        self.writers.into_iter().try_for_each(|writer| judge_losses(&writer.finish()?, 0))?;
        ensure!(writes.len() >= acked_min, "only {} rows acknowledged, {acked_min} needed", writes.len());
        Ok(writes)
    }

    fn end(&mut self, beside_max: u64) -> Result<(Vec<Acknowledged>, usize)> {
        self.writers.iter_mut().try_for_each(Writer::end)?;
        let writes = self.writes()?;
        let both = beside(&writes);
        let count = both.len();
        ensure!(
            count as u64 <= beside_max,
            "{count} writes were taken beside another member, at most {beside_max} may be; the first: {:?}",
            both[0]
        );
        Ok((writes, count))
    }
}

/// Longest time in which no member acknowledged a write, in milliseconds.
pub fn longest_pause(writes: &[Acknowledged]) -> u64 {
    let mut times: Vec<u64> = writes.iter().map(|write| write.at).collect();
    times.sort_unstable();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

/// The writes that were sent and acknowledged strictly between two close writes of another member. A response that was read
/// late therefore causes no false positive.
fn beside(writes: &[Acknowledged]) -> Vec<&Acknowledged> {
    let is_between = |write: &&Acknowledged| {
        let others = || writes.iter().filter(|other| other.by != write.by);
        let mut before = others().filter(|one| one.at < write.sent && write.sent - one.at <= BESIDE_MS);
        before.any(|one| {
            others().any(|next| next.by == one.by && next.sent > write.at && next.sent - one.at <= BESIDE_MS)
        })
    };
    writes.iter().filter(is_between).collect()
}

/// Restricts a connection string to one address, and disables cluster redirects.
pub(crate) fn only_at(url: &str, address: &str) -> Result<String> {
    let (login, rest) = url.rsplit_once('@').context("a connection string without login")?;
    let (servers, path) = rest.split_once('/').context("a connection string without database")?;
    if login.starts_with("postgres") {
        let database = path.split('?').next().unwrap_or_default();
        return Ok(format!("{login}@{address}:{POSTGRES_PORT}/{database}?connect_timeout=2"));
    }
    let first = servers.split(',').next().and_then(|server| server.rsplit_once(':'));
    let (_, port) = first.context("a connection string without port")?;
    Ok(format!("{login}@{address}:{port}/{}", path.replace("cluster=true", "cluster=false")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent_of_those_beside(writes: &[(&str, u64, u64)]) -> Vec<u64> {
        let write = |&(by, sent, at): &(&str, u64, u64)| Acknowledged { by: by.to_owned(), sent, at };
        beside(&writes.iter().map(write).collect::<Vec<_>>()).iter().map(|write| write.sent).collect()
    }

    #[test]
    fn two_members_that_take_turns_are_beside_each_other() {
        let turns = [("a", 0, 2), ("b", 10, 12), ("a", 25, 27), ("b", 35, 37)];
        assert_eq!(sent_of_those_beside(&turns), [10, 25]);
        let woken = [("a", 0, 2), ("b", 30_000, 30_002), ("a", 30_010, 30_011), ("b", 30_025, 30_027)];
        assert_eq!(sent_of_those_beside(&woken), [30_010]);
    }

    #[test]
    fn a_role_that_moves_makes_no_second_writer() {
        let quickly = [("a", 0, 2), ("b", 3, 4), ("b", 28, 29)];
        let answer_read_late = [("a", 0, 2), ("a", 25, 40), ("b", 30, 32), ("b", 55, 57)];
        let and_back = [("a", 0, 2), ("b", 10, 12), ("b", 5_000, 5_002), ("a", 5_010, 5_012)];
        for writes in [&quickly[..], &answer_read_late, &and_back] {
            assert_eq!(sent_of_those_beside(writes), [0; 0], "{writes:?}");
        }
    }

    #[test]
    fn a_witness_knows_one_address() {
        let url = only_at("redis://u:p@10.0.0.1:6379,10.0.0.2:6379/0?cluster=true", "10.0.0.3");
        assert_eq!(url.unwrap(), "redis://u:p@10.0.0.3:6379/0?cluster=false");
        let url = only_at("postgresql://u:p@10.0.0.1:5000,10.0.0.2:5000/d?sslmode=verify-full", "10.0.0.3");
        assert_eq!(url.unwrap(), "postgresql://u:p@10.0.0.3:5432/d?connect_timeout=2");
    }
}
