//! `muster import postgres`: moves a database in by logical replication (ADR 56).

mod remote;
mod report;
mod source;

use std::time::Duration;

use anyhow::Result;
use muster_model::view::ServiceView;
use serde_json::{Value, json};

use self::remote::Remote;
use self::report::{Phase, Report};
use crate::app::App;
use crate::args::PostgresCommand as Step;
use crate::ask::Risk;
use crate::client::Client;
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::output::clean;

/// How long a removal waits for the list of imports.
const LIST_TIMEOUT: Duration = Duration::from_secs(20);

pub async fn run(app: &App, step: Step) -> Result<Exit> {
    let (client, console) = (&app.client()?, &app.console);
    let (target, from) = match &step {
        Step::Check { target, from, .. } => (target, Some(from)),
        Step::Start { target, from, .. } => (target, from.as_ref()),
        Step::Status(target) | Step::Finish(target) | Step::Abort { target, .. } => (target, None),
    };
    let (service, mut request) = (&target.service, json!({}));
    if let Some(from) = from {
        request = source::read(client, console, from, service).await?;
    }
    request["database"] = json!(target.database);
    if let Step::Check { exclude_schema, .. } | Step::Start { exclude_schema, .. } = &step {
        request["excluded"] = json!(exclude_schema);
    }
    let remote = Remote { client, console, service };
    let report = match step {
        Step::Check { .. } => remote.call("check", &request).await?,
        Step::Start { jobs, .. } => start(app, &remote, request, jobs).await?,
        Step::Status(_) => remote.call("status", &request).await?,
        Step::Finish(_) => {
            app.confirm(
                Risk::Disruptive,
                &format!(
                    "Switch to {service}? The source will reject all writes, so its clients must move too."
                ),
            )?;
            remote.call("finish", &request).await?
        }
        Step::Abort { source_gone, .. } => {
            app.confirm(Risk::Disruptive, "Delete what the import has copied? The source keeps its data.")?;
            request["source_gone"] = source_gone.into();
            remote.call("abort", &request).await?
        }
    };
    let printed = if console.is_json() { console.json(&report) } else { console.say(report.text(service)) };
    if report.problems.is_empty() {
        return printed.map(|()| Exit::Ok);
    }
    Err(Failure::new(Exit::Refused, "the import cannot start; nothing was changed")
        .code("import-not-ready")
        .into())
}

/// Refuses while the service has an import: only its record can release the source's slot. A service that cannot be
/// queried must remain removable.
pub async fn require_none(client: &Client, console: &Console, service: &ServiceView) -> Result<()> {
    if service.kind.as_str() != "postgres" {
        return Ok(());
    }
    let (remote, request) = (Remote { client, console, service: &service.name }, json!({}));
    let found = match service.members.iter().any(|it| it.primary && it.ready) {
        true => tokio::time::timeout(LIST_TIMEOUT, remote.call("pending", &request))
            .await
            .ok()
            .and_then(Result::ok),
        false => None,
    };
    let Some(Report { name, database, .. }) = found else {
        console.note(format!(
            "warning: cannot check whether {} has an import; if it has one, drop its slot at the source: see docs/guides/move-postgres.md",
            service.name
        ));
        return Ok(());
    };
    let Some(slot) = name else { return Ok(()) };
    let (service, slot, database) = (&service.name, clean(&slot), clean(&database));
    let message =
        format!("cannot remove {service}: an import into {database} holds the slot {slot} at its source");
    let hint = format!(
        "run `muster import postgres abort {service}` first; add --source-gone if the source no longer exists"
    );
    Err(Failure::new(Exit::Refused, message).code("import-in-progress").hint(hint).into())
}

async fn start(app: &App, remote: &Remote<'_>, mut request: Value, jobs: u8) -> Result<Report> {
    if !request["source"].is_null() {
        let report = remote.call("check", &request).await?;
        if !report.problems.is_empty() {
            return Ok(report);
        }
        (request["database"], request["total_bytes"], request["jobs"]) =
            (json!(report.database), json!(report.total_bytes), json!(jobs));
        app.console.note(Report { spec: Vec::new(), ..report }.text(remote.service));
        app.confirm(
            Risk::Disruptive,
            "Start the copy? The source retains WAL until the target has read it, or until `abort`.",
        )?;
    }
    let Report { database, phase, .. } = remote.call("prepare", &request).await?;
    remote
        .call(if phase == Phase::Copying { "follow" } else { "status" }, &json!({ "database": database }))
        .await
}
