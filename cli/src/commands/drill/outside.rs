//! `muster drill run --outside`: requests a public URL at every address of its name while a drill runs.

mod outages;

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::future::{BoxFuture, join_all};
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use http::header::USER_AGENT;
use http::{Request, Uri};
use muster_runtime::https;
use serde_json::Value;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tokio_stream::wrappers::IntervalStream;

use self::outages::{Outages, Round};
use crate::exit::{Exit, Failure};

const PERIOD: Duration = Duration::from_millis(250);
/// For a lookup, and for a request.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Rounds overlap, so that a silent address delays no other. This many cover both timeouts.
const ROUNDS_MAX: usize = 20;
/// How long an outage is followed after the drill has ended.
const OVERTIME: Duration = Duration::from_secs(60);

type Lookup = BoxFuture<'static, io::Result<BTreeSet<SocketAddr>>>;

struct Target {
    url: Uri,
    client: https::Client,
    resolve: Box<dyn Fn(&Uri) -> Lookup + Send + Sync>,
}

impl Target {
    async fn round(self: Arc<Self>) -> Round {
        let at = Instant::now();
        let (addresses, lookup_error) = match timeout(TIMEOUT, (self.resolve)(&self.url)).await {
            Ok(Ok(found)) if !found.is_empty() => (found, None),
            Ok(Ok(_)) => (BTreeSet::new(), Some("the name has no address".to_owned())),
            Ok(Err(error)) => (BTreeSet::new(), Some(error.to_string())),
            Err(_) => (BTreeSet::new(), Some("no response in time".to_owned())),
        };
        let requests: Vec<_> = addresses.iter().map(|address| self.request(*address)).collect();
        let errors =
            join_all(requests).await.into_iter().map(|result| result.err().map(|it| format!("{it:#}")));
        Round { at, lookup_error, errors: addresses.into_iter().zip(errors).collect() }
    }

    async fn request(&self, address: SocketAddr) -> Result<()> {
        let request =
            Request::get(self.url.clone()).header(USER_AGENT, "muster-drill").body(Default::default())?;
        let status = self.client.send(request, Some(address)).await?.status();
        anyhow::ensure!(status.is_success() || status.is_redirection(), "HTTP {}", status.as_u16());
        Ok(())
    }
}

/// Uses this machine's resolver, so that its caches count as they do for a client.
fn resolve(url: &Uri) -> Lookup {
    let name = format!("{}:{}", url.host().unwrap_or_default(), https::port(url));
    Box::pin(async move { tokio::net::lookup_host(name).await.map(Iterator::collect) })
}

fn parse(text: &str) -> Result<Uri> {
    let url = text.parse::<Uri>().ok().filter(|url| {
        let host = url.host().unwrap_or_default();
        let plain = url.port_u16().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
        matches!(url.scheme_str(), Some("http" | "https"))
            && !host.is_empty()
            && url.authority().is_some_and(|authority| authority.as_str() == plain)
    });
    url.ok_or_else(|| {
        Failure::new(Exit::Usage, "--outside needs an http or https URL without a user name or password")
            .hint("for example https://shop.example.com/health")
            .into()
    })
}

/// The measurement of one URL.
pub struct Probe {
    url: String,
    rounds: BoxStream<'static, Round>,
    outages: Outages,
}

impl Probe {
    /// Refuses a URL that fails at one of its addresses.
    pub async fn open(url: &str, ca: Option<&Path>) -> Result<Self> {
        let url = parse(url)?;
        let read = |path: &Path| {
            std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))
        };
        let client = https::Client::new(ca.map(read).transpose()?.as_deref(), TIMEOUT)
            .context("cannot load the CAs for --outside")?;
        Self::of(Arc::new(Target { url, client, resolve: Box::new(resolve) })).await
    }

    async fn of(target: Arc<Target>) -> Result<Self> {
        let url = target.url.to_string();
        if let Some(problem) = Arc::clone(&target).round().await.problem() {
            return Err(Failure::new(Exit::Refused, format!("{url} fails before the drill: {problem}"))
                .code("drill-refused")
                .hint("every address must respond with 2xx or 3xx; for a private CA, pass --outside-ca")
                .into());
        }
        let mut ticks = interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let rounds = IntervalStream::new(ticks).map(move |_| Arc::clone(&target).round().boxed());
        Ok(Self { url, rounds: rounds.buffered(ROUNDS_MAX).boxed(), outages: Outages::default() })
    }

    /// Measures until `work` ends.
    pub async fn during<T>(&mut self, mut work: impl Future<Output = T> + Unpin) -> T {
        loop {
            tokio::select! {
                result = &mut work => return result,
                Some(round) = self.rounds.next() => self.outages.record(&round),
            }
        }
    }

    /// Awaits the open requests, and the end of an outage.
    pub async fn settle(&mut self) {
        let end = Instant::now();
        while let Some(round) = self.rounds.next().await {
            self.outages.record(&round);
            if round.at >= end + OVERTIME || round.at >= end && round.problem().is_none() {
                break;
            }
        }
    }

    /// Adds the result to a drill's report, and applies its RTO threshold.
    pub fn amend(self, report: &mut Value) {
        self.outages.amend(self.url, report);
    }
}

#[cfg(test)]
mod tests;
