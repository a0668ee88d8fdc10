//! The platform's Prometheus series, computed from the replicated state so that they survive a change of leader.

mod backups;
mod disks;
mod drills;
mod platform;
mod services;
mod site;

use muster_model::time::Timestamp;
use muster_model::view::{Handling, PlatformView};
use serde_json::json;

use crate::describe::certificates::{self, Outside};
use crate::state::State;

/// The name and help text of a metric. A name that ends in `_total` is a counter, and any other a gauge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metric {
    pub name: &'static str,
    /// What it means.
    pub help: &'static str,
}

/// The present value of one series.
#[derive(Debug, Clone, PartialEq)]
pub struct Sample {
    /// Its metric.
    pub metric: Metric,
    pub labels: Vec<(&'static str, String)>,
    pub value: f64,
}

/// All series.
#[must_use]
pub fn platform(state: &State, outside: &Outside) -> Vec<Sample> {
    let mut samples = Samples(Vec::new());
    services::add(&mut samples, state, outside.now);
    backups::add(&mut samples, state, outside.now);
    drills::add(&mut samples, state, outside.now);
    site::add(&mut samples, state, outside.now);
    platform::add(&mut samples, state);
    disks::add(&mut samples, state);
    for certificate in certificates::all(state, outside) {
        let mut of = samples.with(&[("type", &certificate.what), ("name", &certificate.name)]);
        of.time(
            "muster_certificate_expiry_timestamp_seconds",
            "When the certificate expires.",
            certificate.expires,
        );
        if let Some(renews) = certificate.renews {
            of.time("muster_certificate_renewal_timestamp_seconds", "When its renewal is due.", renews);
        }
    }
    samples.0
}

/// One series for each problem and each piece of advice in a status.
#[must_use]
pub fn problems(view: &PlatformView) -> Vec<Sample> {
    let mut samples = Samples(Vec::new());
    for (level, entries) in
        [("problem", &view.problems[..]), ("advice", view.advice.as_deref().unwrap_or_default())]
    {
        for entry in entries.iter().filter(|entry| entry.handling != Handling::Planned) {
            let (code, urgent) = (json!(entry.code), entry.urgent.to_string());
            let code = code.as_str().unwrap_or_default();
            let labels = [
                ("id", entry.id.as_str()),
                ("code", code),
                ("about", &entry.about),
                ("level", level),
                ("urgent", &urgent),
            ];
            samples.with(&labels).flag(
                "muster_problem",
                "Present while `muster status` lists this entry.",
                true,
            );
        }
    }
    samples.0
}

struct Samples(Vec<Sample>);

impl Samples {
    /// Adds samples that have these labels.
    fn with<'a>(&'a mut self, labels: &[(&'static str, &str)]) -> Labelled<'a> {
        let labels = labels.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        Labelled { samples: &mut self.0, labels }
    }
}

struct Labelled<'a> {
    samples: &'a mut Vec<Sample>,
    labels: Vec<(&'static str, String)>,
}

impl Labelled<'_> {
    fn value(&mut self, name: &'static str, help: &'static str, value: f64) {
        self.samples.push(Sample { metric: Metric { name, help }, labels: self.labels.clone(), value });
    }

    fn flag(&mut self, name: &'static str, help: &'static str, is_set: bool) {
        self.value(name, help, f64::from(u8::from(is_set)));
    }

    fn count(&mut self, name: &'static str, help: &'static str, count: usize) {
        self.value(name, help, count as f64);
    }

    fn time(&mut self, name: &'static str, help: &'static str, at: Timestamp) {
        self.value(name, help, at.0 as f64 / 1_000.0);
    }
}
