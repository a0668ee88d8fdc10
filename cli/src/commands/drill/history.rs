//! `muster drill history` and `muster drill show RUN`: the reports of past runs, from the platform or from a file.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use muster_model::ids::Name;
use muster_model::view::{OperationState, OperationView};
use serde::Deserialize as _;
use serde_json::Value;

use super::export::Export;
use crate::app::App;
use crate::args::ReportFiles;
use crate::commands::op;
use crate::exit::{self, Exit, Failure};
use crate::pages::drill::{self as page, DrillReport};

/// Largest file of reports. A platform's entire history fits, indented.
const FILE_MAX: u64 = 16 * 1024 * 1024;

/// A run that has a report.
pub struct Run {
    /// The report with all its keys, including those that this version does not know.
    json: Value,
    pub report: DrillReport,
}

impl Run {
    pub fn of(view: &OperationView) -> Option<Self> {
        Self::parse(json_of(view)?).ok()
    }

    fn parse(json: Value) -> serde_json::Result<Self> {
        Ok(Self { report: DrillReport::deserialize(&json)?, json })
    }
}

/// An operation's report, with the operation's number as `run`.
pub fn json_of(view: &OperationView) -> Option<Value> {
    let mut json = view.result.clone()?;
    json.as_object_mut()?.insert("run".to_owned(), view.id.0.into());
    Some(json)
}

/// Where a report comes from.
#[derive(Clone, Copy)]
pub enum Source<'a> {
    Run(u64),
    File(&'a Path),
}

impl<'a> Source<'a> {
    /// Absent for what can be the name of a built-in drill.
    pub fn parse(argument: &'a str) -> Option<Self> {
        let file = || argument.contains(['/', '.']).then(|| Self::File(Path::new(argument)));
        argument.parse().ok().map(Self::Run).or_else(file)
    }
}

/// The platform's drills, oldest first.
async fn drills(app: &App) -> Result<Vec<OperationView>> {
    let mut views = op::fetch(&app.client()?, true).await?;
    views.retain(|view| view.kind == "drill");
    views.sort_by_key(|view| view.id);
    Ok(views)
}

fn reports(views: &[OperationView]) -> Vec<DrillReport> {
    views.iter().filter_map(Run::of).map(|run| run.report).collect()
}

/// The stored reports, for a page that is still useful without them.
pub async fn stored_or_warn(app: &App) -> Vec<DrillReport> {
    drills(app).await.map(|views| reports(&views)).unwrap_or_else(|error| {
        app.console.note(format!("warning: the page has no trend: {}", exit::describe(&error)));
        Vec::new()
    })
}

pub async fn list(app: &App, name: Option<&Name>, service: Option<&Name>) -> Result<Exit> {
    let views = drills(app).await?;
    let runs = views.iter().filter(|view| service.is_none_or(|service| view.service == *service));
    let runs =
        runs.filter_map(Run::of).filter(|run| name.is_none_or(|name| run.report.drill == name.as_str()));
    let (json, reports): (Vec<Value>, Vec<DrillReport>) = runs.map(|run| (run.json, run.report)).unzip();
    if app.console.is_json() {
        app.console.json(&json)?;
    } else if !reports.is_empty() {
        app.console.say(page::history(&reports, app.console.paint))?;
    } else if name.is_some() || service.is_some() {
        app.console.say("No stored run matches. `muster drill history` lists all runs.")?;
    } else {
        app.console.say(super::NO_DRILLS)?;
    }
    Ok(Exit::Ok)
}

pub async fn show(app: &App, source: Source<'_>, files: &ReportFiles) -> Result<Exit> {
    let (run, all, input) = match source {
        Source::Run(number) => {
            let views = drills(app).await?;
            (find(&views, number)?, reports(&views), None)
        }
        Source::File(path) => {
            let mut runs = read(path).with_context(|| format!("reading {}", path.display()))?;
            let last = runs.pop().with_context(|| format!("{} contains no report", path.display()))?;
            (last, runs.into_iter().map(|run| run.report).collect(), Some(path))
        }
    };
    Export::open(files, input)?.write(&run.report, &all)?;
    match app.console.is_json() {
        true => app.console.json(&run.json)?,
        false => app.console.say(page::text(&run.report, app.console.paint))?,
    }
    Ok(Exit::Ok)
}

fn find(views: &[OperationView], number: u64) -> Result<Run> {
    let view = views.iter().find(|view| view.id.0 == number);
    if let Some(run) = view.and_then(Run::of) {
        return Ok(run);
    }
    let listed = "`muster drill history` lists the stored runs".to_owned();
    let (message, hint) = match view {
        Some(view) if view.state == OperationState::Running => {
            (format!("drill {number} is still running"), format!("follow it with `muster op watch {number}`"))
        }
        Some(view) => (format!("drill {number} has no report: {}", view.step), listed),
        None => (format!("there is no drill run {number}"), listed),
    };
    Err(Failure::new(Exit::Error, message).hint(hint).into())
}

/// A file with one report, or with an array of them.
fn read(path: &Path) -> Result<Vec<Run>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_MAX {
        bail!("it is larger than {} MiB", FILE_MAX >> 20);
    }
    let invalid = |message: String| {
        let hint = "pass the output of `muster drill run`, `show RUN` or `history` with `-o json`";
        anyhow::Error::from(Failure::new(Exit::Error, message).hint(hint))
    };
    let items = match serde_json::from_slice(&bytes).map_err(|error| invalid(format!("not JSON: {error}")))? {
        Value::Array(items) => items,
        one => vec![one],
    };
    let parse = |(number, json): (usize, Value)| {
        if !json["drill"].is_string() || !json["passed"].is_boolean() {
            return Err(invalid(format!(
                "entry {number} is not a drill's report: it needs `drill` and `passed`"
            )));
        }
        Run::parse(json).map_err(|error| invalid(format!("entry {number} is not a valid report: {error}")))
    };
    (1..).zip(items).map(parse).collect()
}
