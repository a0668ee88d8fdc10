//! What a recovery drill prints.

use muster_model::ids::Name;
use muster_model::time::{Millis, Timestamp};
use serde::Serialize;
use serde_json::{Value, json};

use super::routes::Route;
use crate::commands::recover::data::Results;
use crate::commands::recover::page;
use crate::commands::recover::plan::{Data, Recovery};
use crate::exit;
use crate::output::{Paint, Table, Tone};

#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    Repository,
    Servers,
    Spec,
    Data,
    Services,
    Routes,
}

impl Phase {
    const fn title(self) -> &'static str {
        match self {
            Self::Repository => "read the repository",
            Self::Servers => "set up the servers",
            Self::Spec => "restore the spec, secrets and images",
            Self::Data => "restore the data",
            Self::Services => "wait for healthy services",
            Self::Routes => "request the routes",
        }
    }
}

#[derive(Default)]
pub struct Report {
    /// The age of data is measured from here.
    started: Timestamp,
    pub phases: Vec<(Phase, Millis)>,
    pub results: Results,
    pub routes: Vec<Route>,
    /// Absent if it passed.
    pub failure: Option<String>,
    pub is_recorded: bool,
    /// The copy's context file, while the copy exists.
    pub context: Option<String>,
}

impl Report {
    pub fn new(started: Timestamp) -> Self {
        Self { started, ..Self::default() }
    }

    /// Without the time at prompts between the phases.
    pub fn duration(&self) -> Millis {
        Millis(self.phases.iter().map(|(_, took)| took.0).sum())
    }

    /// Absent unless the service was restored.
    fn age(&self, name: &Name, data: &Data) -> Option<Millis> {
        let (Data::Restore { time, .. }, Some(Ok(()))) = (data, self.results.get(name)) else { return None };
        Some(self.started.since(*time))
    }

    pub fn text(&self, recovery: &Recovery, paint: Paint) -> String {
        let mut phases = Table::new(&["PHASE", "TIME"]);
        for (phase, took) in &self.phases {
            phases.row(Tone::Plain, [phase.title(), &took.to_string()]);
        }
        let mut services = Table::new(&["SERVICE", "AGE OF THE DATA"]);
        for (name, data) in &recovery.data {
            let (tone, text) = match (self.age(name, data), data) {
                (Some(age), _) => (Tone::Plain, age.to_string()),
                (None, Data::Empty { reason }) => (Tone::Warn, format!("empty ({reason})")),
                (None, _) => (Tone::Warn, "NOT restored".to_owned()),
            };
            services.row(tone, [name.as_str(), &text]);
        }
        let mut routes = Table::new(&["ROUTE", "SERVICE", "RESPONSE"]);
        for route in &self.routes {
            let tone = if route.is_served() { Tone::Plain } else { Tone::Warn };
            routes.row(tone, [route.url(), route.service.to_string(), route.outcome()]);
        }
        let tables = [phases, services, routes].into_iter().filter(|table| !table.is_empty());
        let tables = String::from_iter(tables.map(|table| format!("\n{}\n", table.render(paint).trim_end())));
        let verdict = if self.failure.is_none() { "passed" } else { "FAILED" };
        let copy = self.context.as_ref().map(|context| {
            format!("\nThe copy has your data and secrets until you delete its servers. To use it, pass --context {context}")
        });
        let (platform, took) = (&recovery.export.spec.platform, self.duration());
        format!(
            "{tables}\nThe recovery drill of {platform} {verdict} after {took}.{}",
            copy.unwrap_or_default()
        )
    }

    /// That of a recovery, with more keys.
    pub fn json(&self, recovery: &Recovery, error: Option<&anyhow::Error>) -> Value {
        let mut report = page::json(recovery, Some(&self.results), &[]);
        for (name, data) in &recovery.data {
            report["services"][name.as_str()]["age_ms"] = json!(self.age(name, data));
        }
        let phases = self.phases.iter().map(|(phase, took)| json!({ "phase": phase, "duration_ms": took }));
        report["drill"] = json!({
            "passed": error.is_none(),
            "failure": self.failure,
            "duration_ms": self.duration(),
            "phases": Vec::from_iter(phases),
            "routes": self.routes,
            "recorded": self.is_recorded,
            "context": self.context,
        });
        if let Some(error) = error {
            report["code"] = exit::code(error).into();
        }
        report
    }
}
