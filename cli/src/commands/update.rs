//! `muster update`: takes pending updates, one service at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::time::Duration;

use anyhow::{Context as _, Result};
use muster_model::ids::Name;
use muster_model::spec::BACKUP_SERVICE;
use muster_model::view::{Cost, PlatformView, ServiceView, TakenView, UpdateView};
use muster_proto::control::TakeUpdatesRequest;
use tokio::time::Instant;

use super::maintenance;
use crate::app::App;
use crate::args::UpdateArgs;
use crate::ask::Risk;
use crate::client::{CALL_RETRY, Client, WATCH_RETRY, decode};
use crate::exit::{self, Exit, Failure};
use crate::images::build::{self, Builder};
use crate::images::rebuild::{self, Pins};
use crate::images::{lookup, recipes};
use crate::pages;
use crate::provision::join::retry;
use crate::wait::{self, Before};

/// A host reports a new image within this time.
const REPORTED: Duration = Duration::from_secs(30);

pub async fn run(app: &App, args: &UpdateArgs) -> Result<Exit> {
    let (client, console) = (app.client()?, &app.console);
    super::upgrade::require_done(&client).await?;
    let mut view = client.status(CALL_RETRY).await?;
    require_known(&client, &view, &args.names).await?;
    let is_taken = |it: &&UpdateView| {
        is_selected(it, &view.services, &args.names) && (!it.irreversible || args.names.contains(&it.name()))
    };
    let chosen = Vec::from_iter(view.updates.iter().filter(is_taken).cloned());
    if !args.check && !chosen.is_empty() {
        console.note(pages::update_table(&chosen, console.err_paint));
        let is_final = chosen.iter().any(|update| update.irreversible);
        app.confirm(
            if is_final { Risk::Destructive("update") } else { Risk::Disruptive },
            "Take these updates?",
        )?;
        view = Box::pin(take_all(app, &client, chosen, args)).await?;
    }
    view.updates.retain(|update| is_selected(update, &view.services, &args.names));
    if console.is_json() {
        console.json(&view.updates)?;
    } else if view.updates.is_empty() {
        let scope =
            if args.names.is_empty() { String::new() } else { format!(" for {}", args.names.join(", ")) };
        console.say(format!("No updates are pending{scope}."))?;
    } else {
        console.say(pages::update_table(&view.updates, console.paint))?;
    }
    if let Some(update) = view.updates.iter().find(|update| update.irreversible) {
        console.note(format!("An irreversible update is taken only by name: `{}`", update.command()));
    }
    Ok(if view.updates.is_empty() { Exit::Ok } else { Exit::Changes })
}

/// The name of a service also selects the updates of its child services.
fn is_selected(update: &UpdateView, services: &[ServiceView], names: &[String]) -> bool {
    let parent = |child: &&Name| services.iter().find(|it| it.name == **child)?.owner.as_ref();
    let is_service = |name: &str| successors(update.service.as_ref(), parent).any(|it| it.as_str() == name);
    names.is_empty()
        || names.iter().any(|name| match name.split_once('/') {
            Some((service, code)) => code == update.code && is_service(service),
            None => *name == update.code || is_service(name),
        })
}

/// A name that selects nothing was either taken already, or is mistyped.
async fn require_known(client: &Client, view: &PlatformView, names: &[String]) -> Result<()> {
    let is_service = |name: &str| view.services.iter().any(|service| service.name.as_str() == name);
    let is_pending = |name: &String| {
        view.updates.iter().any(|it| is_selected(it, &view.services, std::slice::from_ref(name)))
    };
    let others = Vec::from_iter(names.iter().filter(|name| !is_service(name) && !is_pending(name)).cloned());
    if others.is_empty() { Ok(()) } else { request(client, &others, &Pins::new(), true).await.map(drop) }
}

/// Reloads come first, because some prevent the loss of data in a restart. The backup images follow, so that the rollouts are
/// covered by good backups. The other updates of a service share one rollout.
fn steps(updates: &[UpdateView]) -> Vec<(&Name, Vec<&UpdateView>)> {
    let mut groups: BTreeMap<_, Vec<&UpdateView>> = BTreeMap::new();
    for (service, update) in updates.iter().filter_map(|it| Some((it.service.as_ref()?, it))) {
        groups
            .entry(((update.cost > Cost::Reload, service.as_str() != BACKUP_SERVICE), service))
            .or_default()
            .push(update);
    }
    let mut steps = Vec::from_iter(groups);
    steps.sort_by_key(|((phase, _), group)| (*phase, group.iter().map(|update| update.severity).min()));
    steps.into_iter().map(|((_, service), group)| (service, group)).collect()
}

/// A failed build holds up only the updates that need it. A failed rollout ends the command.
async fn take_all(
    app: &App,
    client: &Client,
    mut chosen: Vec<UpdateView>,
    args: &UpdateArgs,
) -> Result<PlatformView> {
    let (console, timeout) = (&app.console, Duration::from_millis(args.timeout.0.0));
    // An update can be the remedy for an unhealthy service, which the operator then names.
    if args.names.is_empty() {
        idle(app, client, timeout).await?;
    }
    let (mut pins, mut failed) = (Pins::new(), Vec::new());
    for image in BTreeSet::from_iter(chosen.iter().filter_map(|update| update.rebuild.clone())) {
        let needs = |update: &UpdateView| update.rebuild.as_ref() == Some(&image);
        let services =
            Vec::from_iter(chosen.iter().filter(|it| needs(it)).filter_map(|it| it.service.as_ref()));
        match Box::pin(rebuilt(app, client, &image, &services)).await {
            Ok(more) => pins.extend(more),
            Err(error) => {
                failed.push(error);
                chosen.retain(|update| !needs(update));
            }
        }
    }
    for (service, group) in steps(&chosen) {
        let names = Vec::from_iter(group.iter().map(|update| update.name()));
        console.note(format!("Taking {}", names.join(", ")));
        let needed = request(client, &names, &Pins::new(), true).await?.images;
        if let Err(error) =
            Box::pin(build::missing(client, console, &lookup::of_own(client, needed).await)).await
        {
            failed.push(error);
            continue;
        }
        let pin =
            group.iter().find(|update| update.rebuild.is_some()).and_then(|_| pins.remove_entry(service));
        roll_out(app, client, &names, &Pins::from_iter(pin), timeout).await?;
        if args.names.is_empty() {
            maintenance::wait_for_health(app, client, service, Instant::now() + timeout).await?;
        }
    }
    if let Some(last) = failed.pop() {
        failed.iter().for_each(|error| console.note(format!("error: {}", exit::describe(error))));
        return Err(last.context("the updates that need a new image were not all taken; the others were"));
    }
    let finished = async || {
        let view = client.status(CALL_RETRY).await?;
        let left = view.updates.iter().find(|update| chosen.iter().any(|it| it.name() == update.name()));
        match left.map(UpdateView::name) {
            Some(name) => Err(Failure::new(
                Exit::Paused,
                format!("{name} has not reached every member; see `muster status`"),
            )
            .into()),
            None => Ok(view),
        }
    };
    retry(REPORTED, finished).await
}

/// Waits for the rollout of an interrupted command, and refuses any other unhealthy platform.
async fn idle(app: &App, client: &Client, timeout: Duration) -> Result<()> {
    let view = client.status(CALL_RETRY).await?;
    view.operations.iter().try_for_each(wait::require_success)?;
    if view.operations.is_empty() {
        return maintenance::require_healthy(app, client, "fix that first, or name the services to update")
            .await;
    }
    maintenance::wait_for_health(app, client, &view.platform, Instant::now() + timeout).await
}

async fn rebuilt(app: &App, client: &Client, image: &str, services: &[&Name]) -> Result<Pins> {
    let settings = lookup::of_own(client, Vec::new()).await.settings;
    let recipe =
        recipes::of_image(image).with_context(|| format!("this `muster` has no recipe for {image}"))?;
    let (mut pins, mut is_built) = (Pins::new(), false);
    for service in services {
        is_built |=
            rebuild::latest(&rebuild::inspect(client, service).await?).build.recipe >= recipe.revision();
    }
    if !is_built {
        Builder::new(client, &app.console, &settings).build(&[recipe]).await?;
    }
    for service in services {
        let view = rebuild::inspect(client, service).await?;
        if let Err(refusal) = rebuild::require_same_collation(&view) {
            request(client, &[], &rebuild::pin(&view, &view.pinned), false).await?;
            return Err(refusal.into());
        }
        pins.extend(rebuild::pin(&view, rebuild::latest(&view)));
    }
    Ok(pins)
}

pub(super) async fn request(
    client: &Client,
    names: &[String],
    pins: &Pins,
    dry_run: bool,
) -> Result<TakenView> {
    let pins = serde_json::to_vec(pins)?.into();
    let request = TakeUpdatesRequest { caller: client.caller(), updates: names.to_vec(), pins, dry_run };
    decode(&client.call(WATCH_RETRY, async |mut control| control.take_updates(request.clone()).await).await?)
}

/// Takes updates and pins in one revision, and waits until its services are healthy.
pub(super) async fn roll_out(
    app: &App,
    client: &Client,
    names: &[String],
    pins: &Pins,
    timeout: Duration,
) -> Result<()> {
    let before = Before::read(client).await?;
    let TakenView { index, affected, .. } = request(client, names, pins, false).await?;
    Box::pin(wait::settled(client, &app.console, &affected.into_iter().collect(), &before, index, timeout))
        .await
        .map(drop)
}

#[cfg(test)]
mod tests {
    use muster_model::view::{HealthWord, Severity};

    use super::*;
    use crate::pages::sample;

    fn update(service: &str, code: &str, severity: Severity, cost: Cost) -> UpdateView {
        let (service, code) = (Some(sample::name(service)), code.to_owned());
        UpdateView {
            service,
            code,
            reason: String::new(),
            severity,
            cost,
            irreversible: false,
            rebuild: None,
        }
    }

    #[test]
    fn a_service_selects_the_updates_of_its_children() {
        let service = |name, owner: Option<&str>| ServiceView {
            owner: owner.map(sample::name),
            ..sample::service(name, "postgres", 1, HealthWord::Healthy, 1)
        };
        let services = [service("db", None), service("db-backup", Some("db")), service("cache", None)];
        let selects = |name: &str, service| {
            let update = update(service, "masks", Severity::Security, Cost::RollingRestart);
            is_selected(&update, &services, &[name.to_owned()])
        };
        for name in ["db", "db/masks", "db-backup", "db-backup/masks", "masks"] {
            assert!(selects(name, "db-backup"), "{name}");
        }
        for name in ["cache", "cache/masks", "db/zones", "zones"] {
            assert!(!selects(name, "db-backup"), "{name}");
        }
        assert!(!selects("db-backup", "db"));
    }

    #[test]
    fn reloads_and_backups_precede_one_rollout_for_each_service() {
        let all = [
            update("cache", "repair", Severity::Normal, Cost::Outage),
            update("db", "zones", Severity::Normal, Cost::RollingRestart),
            update("db", "recovery", Severity::DataLoss, Cost::RollingRestart),
            update(BACKUP_SERVICE, "images", Severity::Normal, Cost::RollingRestart),
            update("cache", "replay", Severity::DataLoss, Cost::Reload),
        ];
        let codes = steps(&all)
            .into_iter()
            .map(|(_, group)| Vec::from_iter(group.iter().map(|it| it.code.as_str())).join(" "));
        assert_eq!(Vec::from_iter(codes), ["replay", "images", "zones recovery", "repair"]);
    }
}
