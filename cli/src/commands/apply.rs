//! `muster apply`: shows the plan, confirms it, applies it, and waits until the platform matches the spec.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result};
use muster_model::ids::{LogIndex, Name};
use muster_model::image::query::ImagePlan;
use muster_model::view::{PlanSection, PlanView, PlatformView};
use muster_proto::control::{ApplyPinnedRequest, SpecRequest};
use serde_json::json;
use tonic::{Code, Status};

use super::plan::{decode_plan, fetch, refused, require_phases};
use super::secret::declared::require_set;
use crate::app::App;
use crate::args::{ApplyArgs, WaitFor};
use crate::ask::{Risk, confirm};
use crate::client::{CALL_RETRY, Client};
use crate::exit::{self, Exit, Failure};
use crate::images::{build, lookup};
use crate::output::clean;
use crate::spec_file::SpecFile;
use crate::trace::ApplyTrace;
use crate::wait::{self, Before};
use crate::{manifests, pages};

pub async fn run(app: &App, args: &ApplyArgs) -> Result<Exit> {
    let console = &app.console;
    if args.at.is_none() && !app.globals.yes && (!console.can_ask || args.file == "-") {
        let message = "cannot prompt for confirmation of the plan without a terminal";
        let hint = "run `muster plan` first and pass its index as --at INDEX, or pass --yes to apply without confirmation";
        return Err(Failure::new(Exit::Usage, message).code("confirmation-required").hint(hint).into());
    }
    let file = manifests::read_spec(&args.file, &args.scope, console.err_paint)?;
    let (client, trace) = (app.client()?, ApplyTrace::begin());
    let (plan, mut images) = trace.step("plan", fetch(&client, console, &file)).await?;
    require_phases(&args.scope, &plan)?;
    if !console.is_json() {
        // A failed write is ignored: --at or --yes has confirmed the plan, or a prompt follows.
        console.say(pages::plan(&plan, console.paint)).ok();
    }
    if !plan.refusals.is_empty() {
        return Err(refuse(app, &file, &plan));
    }
    if !args.allow_stale_images {
        require_checked(&images)?;
    }
    if !plan.changes.is_empty() && args.at.is_none() {
        confirm(console, app.globals.yes, Risk::Disruptive, "Apply this plan?", "pass --at INDEX or --yes")?;
    }
    let deferred = if args.no_build {
        build::Deferred::default()
    } else {
        let first = super::deploy::first::build(&client, console, &file, &args.file, &mut images);
        Box::pin(first).await.context("nothing was applied")?;
        let build = build::for_apply(&client, console, &images);
        trace.step("build images", build).await.context("nothing was applied")?
    };
    let before = Before::read(&client).await?;
    // Apply exactly the plan that was shown. A concurrent change is refused, even without --at.
    let (applied, mut plan) =
        apply(app, &client, &file, args.at.unwrap_or(plan.index), &images, &trace).await?;
    deferred.build(&client, console).await;
    plan.changes.extend(images.changes);
    if let Some(affected) = &mut plan.affected {
        affected.extend(images.pins.into_keys());
        affected.sort();
        affected.dedup();
    }
    let reached = if args.detach {
        Ok(None)
    } else {
        match require_secrets(&client, &plan).await {
            Ok(()) => {
                trace.step("wait", reach(app, &client, &file, &plan, &before, applied, args)).await.map(Some)
            }
            Err(error) => Err(error),
        }
    };
    if images.has_unknown_volumes && !args.detach {
        // The hosts have the new images now.
        let late = lookup::of_spec(&client, &file).await.unmounted;
        for line in late.into_iter().filter(|line| !images.unmounted.contains(line)) {
            console.note(format!("warning: {}", clean(&line)));
            plan.warnings.push(line);
        }
    }
    // The spec has been applied, so report it even if the wait failed.
    trace.report(&client, applied, reached.as_ref().err()).await;
    let output = report(app, args.wait, &plan, applied, &reached, trace.id());
    reached?;
    output.map(|()| Exit::Ok)
}

/// An apply that cannot see a new version of an app must not pass for its deployment.
fn require_checked(images: &ImagePlan) -> Result<(), Failure> {
    if images.unchecked.is_empty() {
        return Ok(());
    }
    let services = images.unchecked.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
    let message = format!(
        "nothing was applied: cannot look up the image of {services} ({})",
        images.warnings.join("; ")
    );
    let hint = "try again, or pass --allow-stale-images to apply the other changes and keep the current image content";
    Err(Failure::new(Exit::Error, message).code("image-lookup-failed").hint(hint))
}

fn refuse(app: &App, file: &SpecFile, plan: &PlanView) -> anyhow::Error {
    if app.console.is_json() {
        // A closed pipe must not hide the refusal.
        app.console.json(&json!({ "code": exit::PLAN_REFUSED, "index": 0, "plan": plan })).ok();
    }
    refused(&app.console, file, plan)
}

async fn apply(
    app: &App,
    client: &Client,
    file: &SpecFile,
    at: LogIndex,
    images: &ImagePlan,
    trace: &ApplyTrace,
) -> Result<(LogIndex, PlanView)> {
    // All retries share one idempotency key, so a lost response cannot cause a second change.
    let request = SpecRequest {
        caller: client.caller(),
        yaml: file.filled.clone(),
        at: at.0,
        catalog: file.catalog.clone().into(),
    };
    let reply = if images.pins.is_empty() {
        client
            .call(CALL_RETRY, async |mut control| {
                control.apply(ApplyTrace::request(request.clone())).await.inspect(|reply| trace.learn(reply))
            })
            .await
    } else {
        let request =
            ApplyPinnedRequest { spec: Some(request), pins: serde_json::to_vec(&images.pins)?.into() };
        client
            .call(CALL_RETRY, async |mut control| {
                control
                    .apply_pinned(ApplyTrace::request(request.clone()))
                    .await
                    .inspect(|reply| trace.learn(reply))
            })
            .await
    };
    let reply = reply.map_err(outdated)?;
    let plan = decode_plan(&app.console, file, &reply)?;
    if reply.index == 0 || !plan.refusals.is_empty() {
        return Err(refuse(app, file, &plan));
    }
    Ok((LogIndex(reply.index), plan))
}

/// Turns a stale-index error into the advice to plan again. A retry with the same `--at` would also be refused.
fn outdated(status: Status) -> anyhow::Error {
    if status.code() == Code::Aborted {
        let message = "the platform has changed since the plan; run `muster plan` again";
        return Failure::new(Exit::Error, message).code("aborted").into();
    }
    status.into()
}

/// Waiting would not help a service that is held until the operator sets a secret.
async fn require_secrets(client: &Client, plan: &PlanView) -> Result<()> {
    if plan.sections.iter().all(|section| section.code != PlanSection::SECRETS_NOT_SET.0) {
        return Ok(());
    }
    let mut services = client.status(CALL_RETRY).await?.services;
    services.retain(|one| !wait::is_backup(one));
    require_set(&services)
}

async fn reach(
    app: &App,
    client: &Client,
    file: &SpecFile,
    plan: &PlanView,
    before: &Before,
    applied: LogIndex,
    args: &ApplyArgs,
) -> Result<PlatformView> {
    let timeout = Duration::from_millis(args.timeout.0.0);
    let mut services = services(client, file, args.scope.phase.is_none()).await?;
    services.extend(plan.companions.iter().cloned());
    if let Some(affected) = plan.affected.as_ref().filter(|_| args.wait == WaitFor::Changed) {
        services.retain(|name| affected.contains(name));
    }
    let view = wait::settled(client, &app.console, &services, before, applied, timeout).await?;
    // No other service waits for the backup secrets, so they are reported last.
    let backups = view.services.iter().filter(|one| wait::is_backup(one) && one.owner.is_none());
    require_set(&backups.cloned().collect::<Vec<_>>())?;
    Ok(view)
}

/// The services of the spec that were applied; of the platform, if a newer coordinator accepted what we cannot read.
async fn services(client: &Client, file: &SpecFile, is_whole: bool) -> Result<BTreeSet<Name>> {
    if is_whole && let Ok(parsed) = muster_spec::parse(&file.filled) {
        return Ok(parsed.spec.services.into_keys().collect());
    }
    let view = client.status(CALL_RETRY).await?;
    // The platform can also have services that are being removed, which never become healthy.
    if let Ok(parsed) = muster_spec::parse(&file.filled) {
        let exists = |name: &Name| view.services.iter().any(|one| one.name == *name);
        return Ok(parsed.spec.services.into_keys().filter(exists).collect());
    }
    Ok(view.services.into_iter().filter(|one| one.owner.is_none()).map(|one| one.name).collect())
}

fn report(
    app: &App,
    wait: WaitFor,
    plan: &PlanView,
    applied: LogIndex,
    reached: &Result<Option<PlatformView>>,
    trace: Option<&str>,
) -> Result<()> {
    let (console, view) = (&app.console, reached.as_ref().ok().and_then(Option::as_ref));
    if console.is_json() {
        let mut result = json!({ "index": applied, "plan": plan, "reached": view.is_some() });
        if let Err(error) = reached {
            result["code"] = exit::code(error).into();
        }
        if let Some(trace) = trace {
            result["trace_id"] = trace.into();
        }
        return console.json(&result);
    }
    if let Some(trace) = trace {
        console.say(format!("Trace ID: {trace}"))?;
    }
    match view {
        Some(_) if wait == WaitFor::Changed => {
            console.say(format!("Applied at index {applied}. The changed services are healthy."))
        }
        Some(view) => console.say(format!(
            "Applied at index {applied}. All services are healthy{}.\n\n{}",
            if wait::unready_backups(view).next().is_some() {
                ", except for backup containers"
            } else if view.services.iter().any(|one| one.per_host.is_some_and(|it| it.awaits_hosts)) {
                ", except for members on unavailable hosts"
            } else {
                ""
            },
            pages::platform(view, console.paint)
        )),
        None => console
            .say(format!("Applied at index {applied}. Follow the progress with `muster status --watch`.")),
    }
}
