//! `muster service history` and `muster service rollback`.

use anyhow::Result;
use muster_model::ids::{Name, OperationId};
use muster_model::view::{HistoryView, RollbackView, labels};
use muster_proto::control::{HistoryRequest, RollbackRequest};

use super::explained;
use crate::age::utc;
use crate::app::App;
use crate::args::RollbackArgs;
use crate::ask::Risk;
use crate::client::{CALL_RETRY, Client, decode};
use crate::commands::op;
use crate::exit::Exit;
use crate::images::lookup::is_unknown_call;
use crate::output::{Table, Tone, clean};
use crate::pages;

pub async fn fetch(client: &Client, service: &Name, retry_for: std::time::Duration) -> Result<HistoryView> {
    let request = HistoryRequest { service: service.to_string() };
    decode(&client.call(retry_for, async |mut control| control.history(request.clone()).await).await?)
}

pub async fn history(app: &App, service: &Name) -> Result<Exit> {
    let view = fetch(&app.client()?, service, CALL_RETRY).await?;
    if app.console.is_json() {
        return app.console.json(&view).map(|()| Exit::Ok);
    }
    let mut table = Table::new(&["REVISION", "TIME (UTC)", "ACTOR", "CHANGE", "COMMIT", "SERVED", "NOTE"]);
    for (position, one) in view.revisions.iter().enumerate() {
        let (tone, note) = match position {
            0 if view.rolled_out => (Tone::Good, "current"),
            0 => (Tone::Warn, "current, not rolled out"),
            _ if !one.restorable => (Tone::Dim, "no longer kept"),
            _ if one.reverted => (Tone::Warn, "rolled back"),
            _ => (Tone::Plain, ""),
        };
        let served = one.served.map(|served| if served { "yes" } else { "no" }.to_owned());
        let cells = [
            Some(one.revision.to_string()),
            one.at.map(utc),
            one.actor.clone(),
            labels::revision_change(one),
            one.commit.clone(),
            served,
        ];
        table.row(
            tone,
            cells.iter().map(|cell| clean(cell.as_deref().unwrap_or("-"))).chain([note.to_owned()]),
        );
    }
    app.console.say(table.render(app.console.paint)).map(|()| Exit::Ok)
}

pub async fn roll_back(app: &App, args: &RollbackArgs) -> Result<Exit> {
    let (client, service) = (app.client()?, &args.service);
    let plain = RollbackRequest { service: service.to_string(), ..RollbackRequest::default() };
    let request = RollbackRequest {
        to: args.to.unwrap_or(0),
        image_only: args.image_only,
        remove_restrictions: args.remove_restrictions,
        ..plain.clone()
    };
    let operation = op::request("rollback", service.as_str(), String::new(), None);
    let plan: RollbackView = match client
        .call(CALL_RETRY, async |mut control| control.plan_rollback(request.clone()).await)
        .await
    {
        Ok(view) => decode(&view)?,
        // Coordinators before 0.3.0 have no preview.
        Err(status) if is_unknown_call(&status) && request == plain => {
            app.confirm(
                Risk::Disruptive,
                &format!("Roll {service} back to its previous revision, including its routes?"),
            )?;
            return op::follow(app, &client, op::start(&client, operation).await?, args.wait.detach).await;
        }
        Err(status) => return Err(explained(&client, &operation, status.into()).await),
    };
    if let Some(to) = plan.to {
        app.console.note(format!(
            "From revision {} to {to}:\n{}",
            plan.from,
            pages::changes(&plan.changes, app.console.err_paint)
        ));
    }
    plan.notes.iter().for_each(|note| app.console.note(format!("note: {}", clean(note))));
    match plan.to {
        Some(to) => app.confirm(Risk::Disruptive, &format!("Roll {service} back to revision {to}?"))?,
        None if plan.resumes => {
            app.confirm(Risk::Disruptive, &format!("Resume the rollback of {service}?"))?;
        }
        None => return op::follow(app, &client, OperationId(0), false).await,
    }
    let request = RollbackRequest {
        caller: client.caller(),
        from: plan.from.0,
        to: plan.to.map_or(0, |to| to.0),
        ..request
    };
    let started =
        client.call(CALL_RETRY, async |mut control| control.rollback(request.clone()).await).await?;
    op::follow(app, &client, OperationId(started.operation), args.wait.detach).await
}
