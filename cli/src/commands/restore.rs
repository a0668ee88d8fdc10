//! `muster restore`: finds the backup, states what will happen, and follows the operation.

use anyhow::Result;
use muster_model::ids::{Name, OperationId};
use muster_model::time::Timestamp;
use muster_model::view::RestoreResult;
use muster_proto::control::{RestoreRequest, Started};

use super::backup::list::{Listing, Resolved, backups_of};
use super::backup::repository::query;
use super::op;
use crate::age::utc;
use crate::app::App;
use crate::args::RestoreArgs;
use crate::ask::Risk;
use crate::client::{CALL_RETRY, Client};
use crate::exit::{Exit, Failure};
use crate::output::clean;

/// Reads the repository, and fails if it cannot provide this state.
pub async fn resolve(
    app: &App,
    client: &Client,
    service: &Name,
    at: Option<Timestamp>,
    backup: Option<&str>,
) -> Result<Resolved> {
    let mut argv = vec!["resolve".to_owned(), service.to_string()];
    argv.extend(at.map(|at| format!("--at={}", at.0)));
    argv.extend(backup.map(|id| format!("--backup={id}")));
    query(app, client, &argv).await
}

pub async fn run(app: &App, args: &RestoreArgs) -> Result<Exit> {
    let (client, service) = (app.client()?, &args.service);
    let request = RestoreRequest {
        caller: client.caller(),
        service: service.to_string(),
        as_name: args.as_name.as_ref().or(args.into.as_ref()).map(Name::to_string).unwrap_or_default(),
        confirm_lost: args.confirm_lost,
        empty: args.empty,
        ..RestoreRequest::default()
    };
    if args.empty {
        app.confirm(
            Risk::Disruptive,
            &format!("Run {service} without a restore? Its empty or incomplete data will be backed up."),
        )?;
        client.call(CALL_RETRY, async |mut control| control.restore(request.clone()).await).await?;
        match app.console.is_json() {
            true => app.console.json(&serde_json::json!({ "service": service, "empty": true }))?,
            false => app.console.say(format!(
                "{service} continues without a restore. Follow it with `muster status {service}`."
            ))?,
        }
        return Ok(Exit::Ok);
    }
    let view = client.status(CALL_RETRY).await?;
    let exists = |name: &Name| view.services.iter().any(|one| one.name == *name);
    if let Some(taken) = args.as_name.as_ref().filter(|name| exists(name)) {
        let failure =
            Failure::new(Exit::Refused, format!("service `{taken}` already exists")).code("already-exists");
        return Err(failure.hint("choose another name for --as, or omit it to restore in place").into());
    }
    if let Some(missing) = args.into.as_ref().filter(|name| !exists(name)) {
        let failure = Failure::new(Exit::Error, format!("there is no service `{missing}`")).code("not-found");
        return Err(failure
            .hint(format!("add it to the spec with `copy_of: {service}`, and apply that"))
            .into());
    }
    let resolved = match &args.lineage {
        Some(id) => Listing::read(app, &client, &view, Some(service)).await?.end_of(service, id)?,
        None => resolve(app, &client, service, args.at, args.backup.as_deref()).await?,
    };
    app.console.note(describe(args.into.as_ref().unwrap_or(service), args.at, &resolved));
    let retained = backups_of(&view, service).and_then(|backups| backups.retained.last());
    if let Some(id) = retained.filter(|id| **id < resolved.source.lineage).map(|id| clean(id)) {
        app.console.note(format!(
            "warning: lineage {id} has earlier data of {service} that this backup may lack; `--lineage {id}` restores that instead"
        ));
    }
    if let Some(clone) = &args.into {
        app.confirm(
            Risk::Destructive(clone.as_str()),
            &format!("Replace the data of {clone} with that of {service}? Its present data is deleted."),
        )?;
    } else if args.as_name.is_none() && exists(service) {
        let lost = if args.confirm_lost { " Its hosts that are down must be permanently off." } else { "" };
        let question = format!(
            "Replace the data of {service}? It is unavailable while its members are re-created. Later writes are only in its \
             present data, which is kept.{lost}"
        );
        app.confirm(Risk::Destructive(service.as_str()), &question)?;
    }
    let request = RestoreRequest { source_json: serde_json::to_vec(&resolved.source)?.into(), ..request };
    let started = client.call(CALL_RETRY, async |mut control| control.restore(request.clone()).await).await;
    let started = started.map_err(|status| match &args.into {
        Some(other) if muster_runtime::error_code::name(&status) == "restore-name-taken" => Failure::new(
            Exit::Refused,
            format!("{other} does not declare `copy_of: {service}`, so it cannot be overwritten"),
        )
        .code("not-a-clone")
        .into(),
        _ => anyhow::Error::from(status),
    })?;
    follow(app, &client, &started, args.wait.detach).await
}

/// Follows a restore or the return of kept data, and prints its result and the next steps.
pub async fn follow(app: &App, client: &Client, started: &Started, detach: bool) -> Result<Exit> {
    let id = OperationId(started.operation);
    let exit = op::follow(app, client, id, detach).await?;
    if !detach && !app.console.is_json() {
        let result =
            client.operation(id, CALL_RETRY).await?.result.map(serde_json::from_value).transpose()?;
        summary(&result.unwrap_or_default()).iter().try_for_each(|line| app.console.say(line))?;
    }
    if !started.advice.is_empty() {
        let advice: Vec<String> = started.advice.lines().map(clean).collect();
        app.console.note(format!("Update your spec file before the next apply: {}", advice.join("\n")));
    }
    Ok(exit)
}

fn describe(service: &Name, requested: Option<Timestamp>, resolved: &Resolved) -> String {
    let id = clean(&resolved.backup.id);
    match (resolved.instant, requested) {
        (Some(instant), Some(requested)) if instant != requested => format!(
            "Requested: {} UTC. {service} has no log archive, so it is restored to {} UTC, the last backup before that ({id}).",
            utc(requested),
            utc(instant)
        ),
        (Some(instant), _) => format!("{service} is restored to {} UTC, from backup {id}.", utc(instant)),
        (None, _) => format!(
            "{service} is restored to the end of its log archive ({} UTC or later), from backup {id}.",
            utc(resolved.archived_to.unwrap_or(resolved.backup.finished))
        ),
    }
}

fn summary(result: &RestoreResult) -> Vec<String> {
    let instant = result.restored_to.map(|at| format!("The data is as of {} UTC.", utc(at)));
    let checks =
        (!result.checks.is_empty()).then(|| format!("Checks passed: {}.", clean(&result.checks.join("; "))));
    let kept = result.kept.map(|set| {
        format!("The previous data is kept: `muster data restore {set}` brings it back, and `muster data rm {set}` deletes it.")
    });
    let warnings = result.warnings.iter().map(|text| format!("warning: {}", clean(text)));
    instant.into_iter().chain(checks).chain(warnings).chain(kept).collect()
}
