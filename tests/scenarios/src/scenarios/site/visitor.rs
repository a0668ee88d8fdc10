//! A client outside the platform. It counts as served only when every address that it may have cached responds.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};

use super::SOON;
use super::bind::{Bind, TTL};

const INTERVAL: Duration = Duration::from_millis(400);

/// How a client finds the site.
#[derive(Clone, Copy)]
pub enum Entrance<'a> {
    Floating(Ipv4Addr),
    Dns(&'a Bind),
}

impl Entrance<'_> {
    /// Never empty.
    pub fn addresses(self, name: &str) -> Result<Vec<Ipv4Addr>> {
        let found = match self {
            Self::Floating(address) => vec![address],
            Self::Dns(bind) => bind.resolve(name)?.into_iter().collect(),
        };
        ensure!(!found.is_empty(), "{name} has no address");
        Ok(found)
    }
}

pub struct Visitor<'a> {
    pub entrance: Entrance<'a>,
    pub name: &'a str,
    pub request: &'a (dyn Fn(Ipv4Addr) -> Result<()> + Sync),
}

#[derive(Default)]
pub struct Visits {
    pub longest_gap: Duration,
    pub errors: Vec<String>,
}

impl Visitor<'_> {
    /// Sends requests while `act` runs, and then until it is served.
    pub fn during<T>(&self, act: impl FnOnce() -> Result<T>) -> Result<(T, Visits)> {
        std::thread::scope(|scope| {
            let (running, ended) = mpsc::channel();
            let visits = scope.spawn(move || self.visit(&ended));
            let result = act();
            drop(running);
            Ok((result?, visits.join().map_err(|_| anyhow!("the visitor panicked"))??))
        })
    }

    fn visit(&self, ended: &mpsc::Receiver<()>) -> Result<Visits> {
        let (mut visits, mut cached, mut served) = (Visits::default(), BTreeMap::new(), Instant::now());
        loop {
            let is_last = ended.recv_timeout(Duration::ZERO) == Err(RecvTimeoutError::Disconnected);
            let expiry = Instant::now() + Duration::from_secs(TTL);
            cached.retain(|_, expiry| *expiry > Instant::now());
            cached.extend(self.entrance.addresses(self.name)?.into_iter().map(|address| (address, expiry)));
            if let Err(error) = cached.keys().copied().try_for_each(self.request) {
                ensure!(served.elapsed() < SOON, "{} stays down: {error:#}", self.name);
                visits.errors.push(format!("{error:#}"));
            } else {
                visits.longest_gap =
                    visits.longest_gap.max(std::mem::replace(&mut served, Instant::now()).elapsed());
                if is_last {
                    return Ok(visits);
                }
            }
            std::thread::sleep(INTERVAL);
        }
    }
}
