//! Derives the outages of a public URL from rounds of requests.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use muster_model::time::Millis;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::pages::drill::{Attempts, OutsideReport};

/// One lookup, and one request to each of its addresses.
pub struct Round {
    /// When it started.
    pub at: Instant,
    pub lookup_error: Option<String>,
    /// Every address, with its error if it failed.
    pub errors: BTreeMap<SocketAddr, Option<String>>,
}

impl Round {
    /// The first failure.
    pub fn problem(&self) -> Option<String> {
        let lookup = self.lookup_error.as_ref().map(|error| format!("DNS lookup: {error}"));
        lookup.or_else(|| {
            self.errors.iter().find_map(|(address, error)| Some(format!("{address}: {}", error.as_ref()?)))
        })
    }
}

/// Like the writer's RTO, an outage lasts from the round before its first failure to the round after its last.
#[derive(Default)]
struct Series {
    attempts: Attempts,
    failing_since: Option<Instant>,
}

impl Series {
    fn record(&mut self, previous: Instant, at: Instant, error: Option<&str>) {
        self.attempts.total += 1;
        let Some(error) = error else { return self.end_outage(at) };
        self.attempts.failed += 1;
        self.attempts.last_error = Some(error.to_owned());
        self.failing_since = self.failing_since.or(Some(previous));
        self.extend_outage(at);
    }

    fn extend_outage(&mut self, at: Instant) {
        if let Some(since) = self.failing_since {
            self.attempts.outage_ms = self.attempts.outage_ms.max(Millis::from(at - since));
        }
    }

    fn end_outage(&mut self, at: Instant) {
        self.extend_outage(at);
        self.failing_since = None;
    }
}

#[derive(Default)]
pub struct Outages {
    previous: Option<Instant>,
    overall: Series,
    lookups: Series,
    addresses: BTreeMap<SocketAddr, Series>,
}

impl Outages {
    /// Rounds must arrive in the order of their starts.
    pub fn record(&mut self, round: &Round) {
        let previous = self.previous.replace(round.at).unwrap_or(round.at);
        self.overall.record(previous, round.at, round.problem().as_deref());
        self.lookups.record(previous, round.at, round.lookup_error.as_deref());
        for (address, error) in &round.errors {
            self.addresses.entry(*address).or_default().record(previous, round.at, error.as_deref());
        }
        for (address, series) in &mut self.addresses {
            if round.lookup_error.is_none() && !round.errors.contains_key(address) {
                series.end_outage(round.at);
            }
        }
    }

    /// Adds `outside` to a drill's report, and a missed RTO threshold to its verdict.
    pub fn amend(self, url: String, report: &mut Value) {
        let (outage_ms, ongoing) = (self.overall.attempts.outage_ms, self.overall.failing_since.is_some());
        let miss = match report["thresholds"]["rto_ms"].as_u64().map(Millis) {
            Some(_) if ongoing => Some(format!("{url} was still failing after the drill")),
            Some(limit) if outage_ms > limit => {
                Some(format!("{url} failed for {outage_ms}, longer than {limit}"))
            }
            _ => None,
        };
        let addresses =
            self.addresses.into_iter().map(|(address, it)| (address.to_string(), it.attempts)).collect();
        let outside = OutsideReport { url, outage_ms, ongoing, lookups: self.lookups.attempts, addresses };
        let Some(fields) = report.as_object_mut() else { return };
        fields.insert("outside".to_owned(), json!(outside));
        if let Some(miss) = miss {
            fields.insert("passed".to_owned(), Value::Bool(false));
            if let Some(missed) = fields.entry("missed").or_insert_with(|| json!([])).as_array_mut() {
                missed.push(Value::String(miss));
            }
        }
    }
}
