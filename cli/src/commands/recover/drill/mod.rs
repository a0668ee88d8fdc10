//! `muster recover --drill`: recovers an isolated copy on spare servers, tests it, and records the result (ADR 66).

mod report;
mod routes;
mod spares;

use std::time::Instant;

use anyhow::Result;
use muster_model::time::Timestamp;
use muster_proto::control::RecoveryDrillReport;
use muster_runtime::clock::SystemClock;

use self::report::{Phase, Report};
use self::spares::Spares;
use super::plan::{Data, Recovery};
use super::{data, import, page};
use crate::app::App;
use crate::args::{CreateArgs, Globals, RecoverArgs};
use crate::ask::Risk;
use crate::client::CALL_RETRY;
use crate::exit::{self, Exit, Failure};
use crate::output::clean;

pub async fn run(app: &App, args: &RecoverArgs) -> Result<Exit> {
    if args.hosts.is_empty() && args.local.is_none() {
        let hint = "name empty servers, as for `muster platform create`";
        return Err(Failure::new(Exit::Usage, "a drill needs spare servers").hint(hint).into());
    }
    let console = &app.console;
    let mut report = Report::new(Timestamp(SystemClock::shared().now_ms()));
    let recovery = timed(&mut report, Phase::Repository, Box::pin(super::read(app, args))).await?;
    console.note(page::found(&recovery, console.err_paint));
    let mut result = require_backups(&recovery);
    let mut spares = None;
    if let (Ok(()), Some(servers)) = (&result, super::servers(args, &recovery)) {
        let found = spares.insert(Spares::inspect(app, &servers, &recovery.export.spec.platform).await?);
        app.confirm(Risk::Disruptive, &found.question(&recovery.export.spec.platform))?;
        found.make_room(console).await?;
        let context = Some(found.context.to_string_lossy().into_owned());
        let copy = &App { console: console.clone(), globals: Globals { context, ..app.globals.clone() } };
        // A server that cannot be set up says nothing about the backups, so that is not recorded.
        timed(&mut report, Phase::Servers, Box::pin(create(copy, &servers, &recovery, found))).await?;
        result = Box::pin(test(copy, &recovery, &mut report)).await;
        report.context = copy.globals.context.clone();
    }
    report.failure = result.as_ref().err().map(exit::describe);
    match record(app, &recovery, &report).await {
        Ok(()) => report.is_recorded = true,
        Err(error) => {
            console.note(format!("warning: the result is not recorded: {}", exit::describe(&error)));
        }
    }
    // The operator is about to push images to the copy.
    let is_waiting = result.as_ref().is_err_and(|error| exit::code(error) == import::NOT_PUSHED);
    let mut removed = Ok(());
    if let Some(spares) = spares.filter(|_| args.clean_up && !is_waiting) {
        removed = spares.remove_copy(console).await;
        report.context.take_if(|_| removed.is_ok());
    }
    if console.is_json() {
        console.json(&report.json(&recovery, result.as_ref().err()))?;
    } else {
        console.say(report.text(&recovery, console.paint))?;
    }
    result.and(removed).map(|()| Exit::Ok)
}

async fn timed<T>(report: &mut Report, phase: Phase, work: impl Future<Output = T>) -> T {
    let start = Instant::now();
    let result = work.await;
    report.phases.push((phase, start.elapsed().into()));
    result
}

/// A service that should have a backup must not start empty.
fn require_backups(recovery: &Recovery) -> Result<()> {
    for (name, data) in &recovery.data {
        let is_backed_up = recovery.export.spec.services.get(name).is_some_and(|it| it.is_backed_up());
        let (code, why) = match data {
            Data::Unusable { error } => (error.code.as_str(), error.message.as_str()),
            Data::Empty { reason } if is_backed_up => ("no-backup", *reason),
            Data::Empty { .. } | Data::Restore { .. } => continue,
        };
        return Err(not_restored(name.as_str(), code, why).into());
    }
    Ok(())
}

/// A backup can reuse damaged data until a verification has found it.
fn not_restored(service: &str, code: &str, why: &str) -> Failure {
    let message = clean(&format!("the data of {service} cannot be restored: {why}"));
    let hint = format!(
        "on the original, run `muster backup verify {service}` and `muster backup run {service}`; then repeat the drill"
    );
    Failure::new(Exit::Error, message).code(clean(code)).hint(hint)
}

async fn create(copy: &App, servers: &CreateArgs, recovery: &Recovery, spares: &Spares) -> Result<()> {
    super::establish(copy, servers, recovery).await?;
    let client = copy.client()?;
    super::is_imported(&client, recovery).await?;
    spares.mark(&client.platform_id().await?).await
}

async fn test(copy: &App, recovery: &Recovery, report: &mut Report) -> Result<()> {
    let (client, console) = (&copy.client()?, &copy.console);
    let import = async {
        Box::pin(import::run(client, console, recovery)).await?;
        import::undeployed(client, console, recovery).await
    };
    let undeployed = timed(report, Phase::Spec, import).await?;
    if let Some((app, image)) = undeployed.first_key_value() {
        let message = format!("the image {image} of {app} was not restored from the repository");
        let hint = "run `muster backup run` on the original, and repeat the drill";
        return Err(Failure::new(Exit::Error, message).code("image-not-restored").hint(hint).into());
    }
    report.results =
        timed(report, Phase::Data, data::restore(client, console, recovery, &undeployed)).await?;
    if let Some((name, Err(error))) = report.results.iter().find(|(_, result)| result.is_err()) {
        return Err(not_restored(name.as_str(), &exit::code(error), &exit::describe(error)).into());
    }
    timed(report, Phase::Services, super::settle(copy, client, recovery)).await?;
    report.routes =
        timed(report, Phase::Routes, routes::request(copy, client, &recovery.export.spec)).await?;
    routes::require_served(&report.routes)
}

/// Tells the original, which the command's context selects.
async fn record(app: &App, recovery: &Recovery, report: &Report) -> Result<()> {
    let client = app.client()?;
    let request = RecoveryDrillReport {
        caller: client.caller(),
        platform_id: recovery.export.id.clone(),
        snapshot: recovery.origin.snapshot.clone(),
        duration_ms: report.duration().0,
        failure: report.failure.clone().unwrap_or_default(),
    };
    client.call(CALL_RETRY, async |mut control| control.report_recovery_drill(request.clone()).await).await?;
    Ok(())
}
