//! `muster service upgrade`: moves a database to a new major version, or rehearses that.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result};
use muster_model::ids::{Name, OperationId};
use muster_model::view::{MajorUpgradeView, OperationState, OperationView};
use muster_proto::control::UpgradeServiceRequest;

use crate::app::App;
use crate::ask::Risk;
use crate::client::{CALL_RETRY, Client, decode};
use crate::commands::op;
use crate::exit::Exit;
use crate::images::{build, lookup};
use crate::output::clean;
use crate::wait::{self, Before};

/// The longest wait for a rolling update, in which every replica may copy its data.
const ROLLOUT_WAIT: Duration = Duration::from_secs(3600);

/// Shows what the upgrade does, builds its images, and follows it to its end.
pub async fn run(app: &App, service: &Name, to: String, rehearse: bool, detach: bool) -> Result<Exit> {
    let (client, console) = (app.client()?, &app.console);
    let request = UpgradeServiceRequest { caller: None, service: service.to_string(), to, rehearse };
    let upgrade = preview(&client, &request).await?;
    if !rehearse {
        app.confirm(Risk::Disruptive, &question(&upgrade))?;
    }
    let images = lookup::of_own(&client, upgrade.images.clone()).await;
    images.warnings.iter().for_each(|warning| console.note(clean(warning)));
    build::missing(&client, console, &images).await.context("the upgrade was not started")?;
    let (index, before) = (client.status(CALL_RETRY).await?.index, Before::read(&client).await?);
    let request = UpgradeServiceRequest { caller: client.caller(), ..request };
    let started =
        client.call(CALL_RETRY, async |mut control| control.upgrade_service(request.clone()).await).await?;
    let id = OperationId(started.operation);
    if detach {
        return op::follow(app, &client, id, true).await;
    }
    let view = wait::operation(&client, console, id, async |_| Ok(())).await?;
    if view.state == OperationState::Done && upgrade.rolling && !rehearse {
        wait::settled(&client, console, &BTreeSet::from([service.clone()]), &before, index, ROLLOUT_WAIT)
            .await?;
    }
    if console.is_json() {
        console.json(&view)?;
    }
    wait::require_success(&view)?;
    if !console.is_json() {
        console.say(match rehearse {
            true => rehearsed(&preview(&client, &request).await.unwrap_or(upgrade)),
            false => upgraded(&upgrade, &view),
        })?;
    }
    Ok(Exit::Ok)
}

async fn preview(client: &Client, request: &UpgradeServiceRequest) -> Result<MajorUpgradeView> {
    decode(&client.call(CALL_RETRY, async |mut control| control.plan_upgrade(request.clone()).await).await?)
}

fn question(upgrade: &MajorUpgradeView) -> String {
    let MajorUpgradeView { service, engine, from, to, pause, .. } = upgrade;
    let preview =
        if upgrade.preview { " That version is a preview, without timely security updates." } else { "" };
    let warnings: String = upgrade.warnings.iter().map(|warning| format!(" {warning}")).collect();
    clean(&format!(
        "Upgrade {service} from {engine} {from} to {to}, after a backup and a rehearsal?{preview}{warnings} Expected pause: {pause}."
    ))
}

fn rehearsed(upgrade: &MajorUpgradeView) -> String {
    let MajorUpgradeView { service, to, pause, .. } = upgrade;
    format!(
        "The rehearsal succeeded, and {service} was not changed. Expected pause: {}.\n\
         To upgrade: muster service upgrade {service} --to {to}",
        clean(pause)
    )
}

fn upgraded(upgrade: &MajorUpgradeView, operation: &OperationView) -> String {
    let MajorUpgradeView { service, engine, from, to, .. } = upgrade;
    let result = operation.result.clone().unwrap_or_default();
    let checks = result["checks"].as_array().into_iter().flatten().filter_map(|check| check.as_str());
    let notes: String = checks.map(|check| format!("  {}\n", clean(check))).collect();
    let way_back = if upgrade.rolling {
        let backup = clean(result["backup"].as_str().unwrap_or_default());
        format!(
            "To go back to {from}: muster restore {service} --backup {backup} --as NEW\n\
             That service lacks every write since the backup."
        )
    } else {
        let set = &result["kept"];
        format!(
            "To go back to {from}: muster data restore {set}\n\
             The service then lacks every write since the upgrade.\n\
             To free the disk space of the old data: muster data rm {set}"
        )
    };
    format!(
        "{service} runs {engine} {to}.\n{notes}If your spec file has `version` or `image` for it, replace that with `version: {to}`.\n{way_back}"
    )
}
