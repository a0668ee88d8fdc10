//! `muster check`: validates and plans a spec without a platform.

use std::num::NonZeroU32;

use anyhow::Result;
use muster_core::review::offline::{self, HOSTS_MAX, Hosts};
use muster_core::spec::spec_file::Options;
use muster_core::spec::validate::validate_spec_with;
use muster_model::spec::Size;

use super::plan;
use crate::app::App;
use crate::args::ScopeArgs;
use crate::exit::{Exit, Failure};
use crate::{age, manifests, pages};

const MEMORY_MIN: Size = Size(256 << 20);

pub fn run(app: &App, path: &str, hosts: Option<&str>) -> Result<Exit> {
    let console = &app.console;
    let hosts = hosts.map(parse_hosts).transpose()?.unwrap_or_default();
    let file = manifests::read_spec(path, &ScopeArgs::default(), console.err_paint)?;
    let supplied = (!file.catalog.is_empty()).then(|| serde_json::from_slice(&file.catalog)).transpose()?;
    let options = Options { supplied: Some(&supplied.unwrap_or_default()), ..Options::default() };
    let parsed =
        validate_spec_with(&file.filled, &options).map_err(|found| plan::invalid(console, &file, &found))?;
    let view = offline::plan(&parsed, hosts, age::now()).map_err(|why| Failure::new(Exit::Refused, why))?;
    let shown = if console.is_json() {
        console.json(&view)
    } else {
        let verdict = if view.refusals.is_empty() { "and fits" } else { "but would be refused on" };
        let findings = pages::plan_findings(&view, console.paint);
        console.say(format!("The spec is valid, {verdict} the assumed hosts.\n{findings}"))
    };
    // A closed pipe must not turn refusals into exit code 0.
    if view.refusals.is_empty() {
        shown.map(|()| Exit::Ok)
    } else {
        Err(plan::refused(console, &file, &view))
    }
}

/// Reads `COUNT` or `COUNTxMEMORY`.
fn parse_hosts(text: &str) -> Result<Hosts, Failure> {
    let invalid = || {
        Failure::new(Exit::Usage, format!("--hosts: `{}` is not valid", text.escape_debug())).hint(format!(
            "give 1 to {HOSTS_MAX} hosts, and optionally at least {MEMORY_MIN} for each, as in `3x4GiB`"
        ))
    };
    let (count, memory) =
        text.split_once(['x', 'X']).map_or((text, None), |(count, rest)| (count, Some(rest)));
    let count = count.trim().parse::<NonZeroU32>().ok().filter(|count| count.get() <= HOSTS_MAX.into());
    let size = |text: &str| text.trim().parse::<Size>().ok().filter(|size| *size >= MEMORY_MIN);
    let memory = memory.map(|text| size(text).ok_or_else(invalid)).transpose()?;
    Ok(Hosts { count: Some(count.ok_or_else(invalid)?), memory })
}
