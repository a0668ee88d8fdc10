//! `muster recover`: from empty servers and a backup repository to the platform with its spec, secrets and data.
//!
//! The platform records how far the recovery is, so the command keeps no state and can be repeated.

mod data;
mod drill;
mod import;
mod page;
mod plan;
mod repository;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use muster_model::backup::{ImportStep, RepositoryAccess};
use muster_model::ids::Name;
use muster_model::spec::{BackupSpec, Repository};

use self::plan::Recovery;
use crate::app::App;
use crate::args::{CreateArgs, RecoverArgs};
use crate::ask::Risk;
use crate::client::{CALL_RETRY, Client};
use crate::exit::{self, Exit, Failure};
use crate::provision;
use crate::ssh::destination::Overrides;
use crate::wait::{self, Before};

/// How long the services may take to become healthy after the last restore.
const SETTLE: Duration = Duration::from_secs(15 * 60);

pub async fn run(app: &App, args: &RecoverArgs) -> Result<Exit> {
    if args.drill {
        return provision::resumable(Box::pin(drill::run(app, args))).await;
    }
    provision::resumable(Box::pin(recover(app, args))).await
}

async fn recover(app: &App, args: &RecoverArgs) -> Result<Exit> {
    let console = &app.console;
    let recovery = Box::pin(read(app, args)).await?;
    console.note(page::found(&recovery, console.err_paint));
    recovery.require_usable()?;
    let servers = servers(args, &recovery);
    if args.setup.check {
        if let Some(servers) = &servers {
            establish(app, servers, &recovery).await?;
        }
        let printed = if console.is_json() {
            console.json(&page::json(&recovery, None, &[]))
        } else {
            console.say("All checks passed. Nothing was changed.")
        };
        return printed.map(|()| Exit::Ok);
    }
    if servers.is_none() {
        let client =
            app.client().context("name the new servers, or select an empty platform with --context")?;
        is_imported(&client, &recovery).await?;
    }
    let effect = if args.read_only {
        "It will not write to the repository."
    } else {
        "It takes over the repository: if the original still runs, its backups stop."
    };
    app.confirm(Risk::Disruptive, &format!("Recover platform {}? {effect}", recovery.export.spec.platform))?;
    if let Some(servers) = &servers {
        establish(app, servers, &recovery).await?;
    }
    let client = app.client()?;
    if !is_imported(&client, &recovery).await? {
        Box::pin(import::run(&client, console, &recovery)).await?;
    }
    Box::pin(finish(app, &client, &recovery)).await
}

/// Validates the options, and reads the repository.
async fn read(app: &App, args: &RecoverArgs) -> Result<Recovery> {
    Repository::parse(&args.repository).map_err(|invalid| {
        Failure::new(Exit::Usage, format!("--repository: {}", invalid.message)).hint(invalid.help)
    })?;
    if let Some(at) = args.at {
        app.console.note(format!("Recovering the state of {}", crate::age::utc(at)));
    }
    let ca = args.ca_file.as_deref().map(repository::read_file).transpose()?;
    let given = BackupSpec {
        repository: args.repository.clone(),
        region: args.region.clone(),
        ca: ca.map(String::from_utf8).transpose().context("--ca-file: expected a PEM certificate")?,
        schedule: None,
        verify: None,
        timezone: None,
        retention: None,
    };
    let secrets = repository::credentials(&app.console, args)?;
    let access = RepositoryAccess::new(&given, secrets.clone())?;
    let found = repository::read(app, args, &access).await?;
    let mut recovery = Recovery::new(found, (given, secrets), &args.empty, args.read_only || args.drill)?;
    recovery.origin.drill = args.drill;
    Ok(recovery)
}

/// The arguments of `platform create`, if servers are named.
fn servers(args: &RecoverArgs, recovery: &Recovery) -> Option<CreateArgs> {
    let inherit_labels = |overrides: &mut Overrides| {
        if let Some(lost) = overrides.name.as_ref().and_then(|name| recovery.export.hosts.get(name)) {
            overrides.labels.clone_from(&lost.labels);
        }
    };
    let (mut hosts, mut local) = (args.hosts.clone(), args.local.clone());
    hosts.iter_mut().map(|host| &mut host.overrides).chain(&mut local).for_each(inherit_labels);
    (local.is_some() || !hosts.is_empty()).then(|| CreateArgs {
        name: Some(recovery.export.spec.platform.clone()),
        hosts,
        local,
        coordinators: args.coordinators,
        tunnel: args.tunnel,
        setup: args.setup.clone(),
    })
}

async fn establish(app: &App, servers: &CreateArgs, recovery: &Recovery) -> Result<()> {
    let established = Box::pin(super::platform::establish(app, servers, Some(recovery.settings()))).await?;
    provision::summary::warn(&app.console, &established.warnings);
    Ok(())
}

/// Whether an earlier run has applied the spec. Refuses a platform with another name or with services of its own.
async fn is_imported(client: &Client, recovery: &Recovery) -> Result<bool> {
    let (present, wanted) = (client.status(CALL_RETRY).await?.platform, &recovery.export.spec.platform);
    let progress = import::call(client, &ImportStep::Status).await?;
    // A drill's copy can never go into production, and a drill never continues an earlier run.
    let is_ours = progress.origin.is_some_and(|origin| {
        !origin.drill
            && !recovery.origin.drill
            && origin.ancestors.iter().any(|id| recovery.origin.ancestors.contains(id))
    });
    let (code, message) = if present != *wanted {
        ("other-platform", format!("the context is for platform {present}, but the snapshot is of {wanted}"))
    } else if progress.has_services && !is_ours {
        ("platform-import-not-empty", format!("platform {present} has services; nothing was changed"))
    } else {
        return Ok(progress.has_services);
    };
    let hint = "name new, empty servers; to restore one service of a running platform, use `muster restore`";
    Err(Failure::new(Exit::Refused, message).code(code).hint(hint).into())
}

/// Fails unless every service has its data and its image.
fn require_restored(results: &data::Results, undeployed: &BTreeMap<Name, String>) -> Result<()> {
    let mut attempted = results.iter().filter(|(name, _)| !undeployed.contains_key(*name));
    match attempted.find_map(|(name, result)| Some((name, result.as_ref().err()?))) {
        Some((name, error)) => {
            let hint = format!(
                "fix the cause and run the same command again, choose another backup with `muster restore {name} \
                 --backup ID`, or pass --empty {name}"
            );
            let failure = Failure::new(exit::of(error), format!("the data of {name} is not restored"));
            let own = exit::hint(error).map(|own| format!("{own}\n      ")).unwrap_or_default();
            Err(failure.code(exit::code(error)).hint(own + &hint).into())
        }
        None if !undeployed.is_empty() => Err(import::deploy_first(undeployed).into()),
        None => Ok(()),
    }
}

/// Waits until all services are healthy.
async fn settle(app: &App, client: &Client, recovery: &Recovery) -> Result<()> {
    let (index, services) =
        (client.status(CALL_RETRY).await?.index, recovery.export.spec.services.keys().cloned().collect());
    let before = Before::read(client).await?;
    wait::settled(client, &app.console, &services, &before, index, SETTLE).await.map(drop)
}

/// Restores the data, waits for the services, and reports.
async fn finish(app: &App, client: &Client, recovery: &Recovery) -> Result<Exit> {
    let console = &app.console;
    let undeployed = import::undeployed(client, console, recovery).await?;
    let results = data::restore(client, console, recovery, &undeployed).await?;
    let view = client.status(CALL_RETRY).await?;
    let settled = match require_restored(&results, &undeployed) {
        Ok(()) => settle(app, client, recovery).await.context("the data is restored"),
        failed => failed,
    };
    let steps = page::remaining_steps(recovery, &view);
    if console.is_json() {
        let mut report = page::json(recovery, Some(&results), &steps);
        if let Err(error) = &settled {
            report["code"] = exit::code(error).into();
        }
        console.json(&report)?;
    } else {
        console.say(page::finished(recovery, &results, &steps, console.paint))?;
    }
    settled.map(|()| Exit::Ok)
}
