//! `muster host replace`: a reinstalled or new server takes the place of a lost host.
//!
//! Each step finds out from the platform whether it is still needed, so an interrupted command can be repeated.

use std::time::{Duration, Instant};

use anyhow::Result;
use muster_model::ids::Name;
use muster_model::view::{
    CoordinatorDetail, HostView, Liveness, MemberView, OperationState, PlatformView, ServiceView,
};
use muster_proto::control::start_operation_request::Parameter;
use muster_proto::control::{RemoveCoordinatorRequest, RemoveHostRequest};

use crate::app::App;
use crate::args::ReplaceHostArgs;
use crate::ask::Risk;
use crate::client::{CALL_RETRY, Client, WATCH_RETRY};
use crate::commands::host_add::Addition;
use crate::commands::host_state::find;
use crate::commands::op;
use crate::exit::{self, Exit, Failure};
use crate::output::clean;
use crate::provision::{self, summary};
use crate::setup::record::Record;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The command gives up when no operation has run for this long. Until then, a refusal may be due to a member that starts.
const PATIENCE: Duration = Duration::from_secs(30);

pub async fn run(app: &App, args: &ReplaceHostArgs) -> Result<Exit> {
    provision::resumable(Box::pin(replace(app, args))).await
}

async fn replace(app: &App, args: &ReplaceHostArgs) -> Result<Exit> {
    let client = app.client()?;
    let mut view = client.status(CALL_RETRY).await?;
    let given_up = view.hosts.iter().find(|host| host.former_name.as_ref() == Some(&args.lost));
    let lost = given_up.map_or_else(|| find(&view, &args.lost), Ok)?.clone();
    let name = lost.former_name.clone().unwrap_or_else(|| lost.name.clone());
    if lost.liveness != Liveness::Down {
        return Err(still_running(&name, "its agent sends heartbeats"));
    }
    view.hosts.retain(|host| host.id != lost.id);

    let mut host = args.host.clone();
    host.overrides.labels.clone_from(&lost.labels);
    let mut addition = Addition::inspect(app, &[host], &args.setup, &view).await?;
    let (server, group) = (&mut addition.servers[0], client.group().await?.coordinators);
    if server.facts.agent.as_ref().is_some_and(|agent| agent.host == lost.id) {
        return Err(still_running(
            &name,
            "that server still has its identity, so start `muster-agent` there",
        ));
    }
    if server.facts.agent.is_none() {
        server.name = args.host.overrides.name.clone().unwrap_or_else(|| name.clone());
        server.zone = server.zone.take().or_else(|| (lost.zone != name.as_str()).then(|| lost.zone.clone()));
    }
    let own = server.facts.coordinator.as_ref().map(|it| it.node);
    let is_there =
        |one: &&CoordinatorDetail| one.endpoint.rsplit_once(':').is_some_and(|(at, _)| at == lost.address);
    let coordinator = group.iter().filter(is_there).find(|one| Some(one.id) != own);
    if coordinator.is_some_and(|one| one.reachable) {
        return Err(still_running(&name, "its coordinator responds"));
    }
    // An earlier attempt may have removed the coordinator already.
    server.is_coordinator |= coordinator.is_some() || lost.former_name.is_some() && group.len() % 2 == 0;
    addition.check(&client, &view).await?;
    if args.setup.check {
        return addition.report_unchanged();
    }
    let question = format!(
        "Permanently give up {name}, with its data? Confirm only if that server is powered off or was reinstalled."
    );
    app.confirm(Risk::Destructive(name.as_str()), &question)?;

    let give_up = async || {
        remove(&client, &lost.name, true).await?;
        let Some(old) = coordinator else { return Ok(()) };
        let request = RemoveCoordinatorRequest { caller: client.caller(), coordinator: old.id.to_string() };
        client
            .call(WATCH_RETRY, async |mut control| control.remove_coordinator(request.clone()).await)
            .await?;
        anyhow::Ok(())
    };
    let warnings = addition.join(&client, give_up).await?;
    let hosts = client.status(CALL_RETRY).await?.hosts;
    let renamed = hosts.into_iter().find(|host| host.id == lost.id).unwrap_or_else(|| lost.clone());
    replace_members(app, &client, &renamed).await?;
    remove(&client, &renamed.name, false).await?;
    let new = &addition.servers[0];
    let path = app.context_path()?;
    let mut record = Record::load(&path)?;
    record.hosts.retain(|host, _| *host != name || *host == new.name);
    record.tunnels.retain(|endpoint, _| {
        coordinator.is_none_or(|old| old.endpoint != *endpoint) || *endpoint == new.endpoint()
    });
    record.store(&path)?;
    summary::report(
        &app.console,
        &addition.servers,
        None,
        &warnings,
        &format!("{} has replaced the lost host {name}.", new.name),
    )
}

fn still_running(name: &Name, why: &str) -> anyhow::Error {
    let hint = format!("power it off, or move its members with `muster host drain {name}`");
    Failure::new(Exit::Refused, format!("host `{name}` may still be running: {why}"))
        .code("host-not-lost")
        .hint(hint)
        .into()
}

async fn remove(client: &Client, host: &Name, give_up: bool) -> Result<()> {
    let request = RemoveHostRequest { caller: client.caller(), host: host.to_string(), give_up };
    client.call(WATCH_RETRY, async |mut control| control.remove_host(request.clone()).await).await?;
    Ok(())
}

/// The members on a host that an operation replaces, those of child services first.
fn members_on<'a>(view: &'a PlatformView, host: &Name) -> Vec<(&'a ServiceView, &'a MemberView)> {
    let services = view.services.iter().filter(|service| service.per_host.is_none());
    let all = services.flat_map(|service| service.members.iter().map(move |member| (service, member)));
    let mut here =
        Vec::from_iter(all.filter(|(_, member)| member.host == *host && member.state != "retiring"));
    here.sort_by_key(|(service, _)| service.owner.is_none());
    here
}

/// Replaces each member that has a copy elsewhere, and waits until its successor is ready.
async fn replace_members(app: &App, client: &Client, lost: &HostView) -> Result<()> {
    let (mut started, mut active) = (Vec::new(), Instant::now());
    loop {
        let (view, open) = (client.status(CALL_RETRY).await?, op::fetch(client, false).await?);
        let mut refusals = Vec::new();
        for (service, member) in members_on(&view, &lost.name) {
            // With this confirmation, a member without such a copy would start empty.
            let has_copy = service.standby.iter().any(|it| it.slot == member.slot && it.as_of.is_some())
                || service.kind.as_str() == "nats" && service.members.len() > 2;
            let (slot, parameter) = (&member.slot, Some(Parameter::ConfirmLost(has_copy)));
            let root = service.owner.as_ref().unwrap_or(&service.name);
            let is_busy = open.iter().any(|it| {
                let owner = view
                    .services
                    .iter()
                    .find(|other| other.name == it.service)
                    .and_then(|other| other.owner.as_ref());
                owner.unwrap_or(&it.service) == root
                    && (it.state != OperationState::NeedsOperator || started.contains(&it.id))
            });
            if is_busy {
                refusals.push(format!("{slot}: an operation holds its service; see `muster op ls`"));
                continue;
            }
            match op::start(
                client,
                op::request("replace", slot.service.as_str(), slot.to_string(), parameter),
            )
            .await
            {
                Ok(id) => {
                    app.console.note(format!("replacing {slot} (operation {id})"));
                    started.push(id);
                    active = Instant::now();
                    refusals.push(format!("{slot}: it is being replaced"));
                }
                Err(error) => refusals.push(format!("{slot}: {}", clean(&exit::describe(&error)))),
            }
        }
        let own = Vec::from_iter(open.iter().filter(|it| started.contains(&it.id)));
        if refusals.is_empty() && own.is_empty() {
            return Ok(());
        }
        if open.iter().any(|it| it.state != OperationState::NeedsOperator) {
            active = Instant::now();
        } else if active.elapsed() >= PATIENCE {
            refusals
                .extend(own.iter().map(|it| format!("operation {} is paused: {}", it.id, clean(&it.step))));
            let message = format!(
                "the new server has joined, but these members of {} are not replaced:\n  {}",
                lost.name,
                refusals.join("\n  ")
            );
            let hint = "resolve each as docs/troubleshooting/lost-host.md describes, then run the same command again";
            return Err(Failure::new(Exit::Refused, message)
                .code("replacement-incomplete")
                .hint(hint)
                .into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
