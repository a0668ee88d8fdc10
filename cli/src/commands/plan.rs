//! `muster plan`: what a spec would change.

use anyhow::Result;
use muster_model::image::query::ImagePlan;
use muster_model::view::{Diagnostic, PlanSection, PlanView};
use muster_proto::control::{PlanReply, SpecRequest};

use crate::app::App;
use crate::args::ScopeArgs;
use crate::client::{CALL_RETRY, Client, decode_json};
use crate::console::Console;
use crate::exit::{Exit, Failure, INVALID_SPEC};
use crate::output::Tone;
use crate::spec_file::{SpecFile, diagnostics};
use crate::{images, manifests, pages};

pub async fn run(app: &App, path: &str, scope: &ScopeArgs) -> Result<Exit> {
    let file = manifests::read_spec(path, scope, app.console.err_paint)?;
    let client = app.client()?;
    let (plan, _) = fetch(&client, &app.console, &file).await?;
    require_phases(scope, &plan)?;
    // A closed pipe must not turn changes or refusals into exit code 0.
    let shown = if app.console.is_json() {
        app.console.json(&plan)
    } else {
        app.console.say(pages::plan(&plan, app.console.paint))
    };
    if !plan.refusals.is_empty() {
        return Err(refused(&app.console, &file, &plan));
    }
    if plan.changes.is_empty() {
        return shown.map(|()| Exit::Ok);
    }
    if !app.console.is_json() {
        let upgrade = if scope.upgrade_catalog { " --upgrade-catalog" } else { "" };
        let backups = if scope.upgrade_backups { " --upgrade-backups" } else { "" };
        let members = if scope.upgrade_members { " --upgrade-members" } else { "" };
        let phase = scope.phase.map(|phase| format!(" --phase {phase}")).unwrap_or_default();
        let command = format!("muster apply {path}{phase}{upgrade}{backups}{members} --at {}", plan.index);
        let text = format!(
            "Index {}. To apply exactly this plan:\n  {}",
            plan.index,
            app.console.paint.tone(Tone::Strong, &command)
        );
        app.console.say(text).ok();
    }
    Ok(Exit::Changes)
}

/// # Errors
/// The coordinator has ignored `--phase`, and would apply the whole file.
pub fn require_phases(scope: &ScopeArgs, plan: &PlanView) -> Result<(), Failure> {
    let understood = plan.sections.iter().any(|section| section.code == PlanSection::LATER_PHASES.0);
    if scope.phase.is_none() || understood || !plan.refusals.is_empty() {
        return Ok(());
    }
    let failure = Failure::new(Exit::Error, "--phase needs coordinators of Muster 0.2.0 or later");
    Err(failure.hint("run `muster upgrade`, or omit --phase"))
}

/// Requests the plan of a file, with the findings about its images merged in.
///
/// # Errors
/// The spec is invalid (exit 1, with the location of each error), or no coordinator responded.
pub async fn fetch(client: &Client, console: &Console, file: &SpecFile) -> Result<(PlanView, ImagePlan)> {
    let mut plan = of_spec(client, console, file).await?;
    if !plan.refusals.is_empty() {
        return Ok((plan, ImagePlan::default()));
    }
    let found = images::lookup::of_spec(client, file).await;
    images::lookup::merge(&mut plan, &found);
    Ok((plan, found))
}

/// The plan of a file alone, without looking at images.
///
/// # Errors
/// As [`fetch`].
pub async fn of_spec(client: &Client, console: &Console, file: &SpecFile) -> Result<PlanView> {
    let request =
        SpecRequest { caller: None, yaml: file.filled.clone(), at: 0, catalog: file.catalog.clone().into() };
    let reply = client.call(CALL_RETRY, async |mut control| control.plan(request.clone()).await).await?;
    decode_plan(console, file, &reply)
}

/// Decodes the plan in a reply.
///
/// # Errors
/// The spec is invalid (exit 1, with the location of each error).
pub fn decode_plan(console: &Console, file: &SpecFile, reply: &PlanReply) -> Result<PlanView> {
    let found: Vec<Diagnostic> =
        if reply.diagnostics.is_empty() { Vec::new() } else { decode_json(&reply.diagnostics)? };
    if found.is_empty() {
        return decode_json(&reply.plan);
    }
    Err(invalid(console, file, &found))
}

/// The error for an invalid spec. With JSON output, it also prints the diagnostics.
pub fn invalid(console: &Console, file: &SpecFile, found: &[Diagnostic]) -> anyhow::Error {
    if console.is_json()
        && let Err(error) = console.json(&serde_json::json!({ "code": INVALID_SPEC, "diagnostics": found }))
    {
        return error;
    }
    Failure::invalid_file(diagnostics::render(file, found, console.err_paint)).into()
}

/// The error for a plan that has refusals.
pub fn refused(console: &Console, file: &SpecFile, plan: &PlanView) -> anyhow::Error {
    Failure::refused_plan(diagnostics::refused(file, &plan.refusals, console.err_paint)).into()
}
