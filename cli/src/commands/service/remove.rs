//! `muster service remove`: takes a last backup, and follows the removal.

use std::collections::BTreeSet;

use anyhow::Result;
use muster_model::ids::Name;
use muster_model::time::Millis;
use muster_model::view::{HealthWord, HostView, Liveness, OperationView, PlatformView, ServiceView};
use muster_proto::control::RemoveServiceRequest;

use crate::age::utc;
use crate::app::App;
use crate::ask::Risk;
use crate::client::{CALL_RETRY, Client, WATCH_RETRY};
use crate::commands::{backup, import_postgres, op};
use crate::exit::{self, Exit, Failure};
use crate::wait;

/// A host that is down this long is assumed not to be rebooting, so the CLI stops waiting for it during a removal.
const DOWN_GRACE: Millis = Millis::seconds(120);

fn has_backups(service: &ServiceView) -> bool {
    service.backup.as_ref().is_some_and(|backup| backup.lineage.is_some())
}

const fn is_serving(service: &ServiceView) -> bool {
    !service.stopped && !matches!(service.health.word, HealthWord::Down | HealthWord::Unknown)
}

/// Whether a last backup is taken. It fails if that is not possible and the data would be deleted.
fn takes_last_backup(service: &ServiceView, destroy_data: bool) -> Result<bool> {
    if has_backups(service) && !is_serving(service) && destroy_data {
        let name = &service.name;
        let message = format!("{name} is not serving, so no last backup can be taken; nothing was removed");
        let hint = "start it and wait until it is healthy; to remove it anyway, pass --no-backup";
        return Err(Failure::new(Exit::Refused, message).hint(hint).into());
    }
    Ok(has_backups(service) && is_serving(service))
}

/// What the backups will lack if no last one is taken.
fn backup_warning(service: &ServiceView) -> Option<String> {
    let name = &service.name;
    Some(match service.backup.as_ref()?.window {
        Some(window) => {
            format!("no last backup is taken; the backups of {name} end at {} UTC", utc(window.to))
        }
        None => format!("no last backup is taken, and {name} has no earlier one"),
    })
}

pub async fn run(
    app: &App,
    service: &Name,
    destroy_data: bool,
    no_backup: bool,
    detach: bool,
) -> Result<Exit> {
    let client = app.client()?;
    let view = client.status(CALL_RETRY).await?;
    let present = view.services.iter().find(|one| one.name == *service);
    let backs_up =
        present.filter(|_| !no_backup).map_or(Ok(false), |it| takes_last_backup(it, destroy_data))?;
    if let Some(warning) = present.filter(|_| !backs_up).and_then(backup_warning) {
        app.console.note(format!("warning: {warning}"));
    }
    let (risk, question) = if destroy_data {
        (Risk::Destructive(service.as_str()), format!("Remove {service} and permanently DELETE ITS DATA?"))
    } else {
        (Risk::Disruptive, format!("Remove {service}? Its data is quarantined on its hosts."))
    };
    app.confirm(risk, &question)?;
    if let Some(present) = present {
        import_postgres::require_none(&client, &app.console, present).await?;
    }
    if backs_up && let Err(error) = backup::last(app, &client, service).await {
        if destroy_data {
            let failure =
                Failure::new(Exit::Refused, format!("{}; nothing was removed", exit::describe(&error)));
            return Err(failure
                .code(exit::code(&error))
                .hint("to remove it anyway, pass --no-backup")
                .into());
        }
        app.console.note(format!("warning: {}", exit::describe(&error)));
    }
    let request =
        RemoveServiceRequest { caller: client.caller(), service: service.to_string(), destroy_data };
    client.call(CALL_RETRY, async |mut control| control.remove_service(request.clone()).await).await?;
    if !detach {
        watch_removal(app, &client, service).await?;
    }
    if app.console.is_json() {
        app.console.json(&serde_json::json!({ "service": service, "removed": !detach }))?;
    } else if detach {
        app.console.note(format!("removing {service}; `muster op ls` shows the progress"));
    } else {
        app.console.say(format!("removed {service}; delete it from your spec file too"))?;
    }
    Ok(Exit::Ok)
}

/// Follows the service's latest `remove` operation, whose id the reply does not contain.
async fn watch_removal(app: &App, client: &Client, service: &Name) -> Result<()> {
    let all = op::fetch(client, true).await?;
    let removal = all.iter().rev().find(|one| one.service == *service && one.kind == "remove");
    if let Some(removal) = removal {
        let look =
            async |_: &OperationView| require_reachable_host(&client.status(WATCH_RETRY).await?, service);
        let view = wait::operation(client, &app.console, removal.id, look).await?;
        wait::require_success(&view)?;
    }
    Ok(())
}

/// Fails if all remaining members are on down hosts. They may never confirm the removal, so the operator has to act.
fn require_reachable_host(view: &PlatformView, service: &Name) -> Result<()> {
    let family =
        view.services.iter().filter(|one| one.name == *service || one.owner.as_ref() == Some(service));
    let left: BTreeSet<&Name> = family.flat_map(|one| &one.members).map(|member| &member.host).collect();
    let silent =
        |host: &&HostView| host.liveness == Liveness::Down && view.at.since(host.since) >= DOWN_GRACE;
    let hosts = view.hosts.iter().filter(|host| left.contains(&host.name));
    let gone: Vec<&str> = hosts.filter(silent).map(|host| host.name.as_str()).collect();
    if left.is_empty() || gone.len() < left.len() {
        return Ok(());
    }
    let message = format!("the removal of {service} is waiting for hosts that are down: {}", gone.join(", "));
    let hint = "it completes automatically when they return; for a permanently lost host, run `muster host remove HOST`";
    Err(Failure::new(Exit::Paused, message).code("host-down").hint(hint).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::sample;

    #[test]
    fn a_removal_is_followed_while_a_host_can_confirm_it() {
        let mut view = sample::platform();
        let pg = sample::name("pg-main");
        let held = |view: &PlatformView| require_reachable_host(view, &pg).is_err();
        view.hosts[2].since.0 -= DOWN_GRACE.0;
        assert!(!held(&view), "h1 and h2 are up");
        for one in view.services.iter_mut().filter(|one| one.name == pg || one.owner.as_ref() == Some(&pg)) {
            one.members.retain(|member| member.host.as_str() == "h3");
        }
        assert!(held(&view));
        view.hosts[2].since = view.at;
        assert!(!held(&view), "it may be a reboot");
    }
}
