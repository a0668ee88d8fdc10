//! `muster data`: lists, brings back and deletes data that is kept on hosts.

use anyhow::Result;
use indicatif::HumanBytes;
use muster_model::ids::Name;
use muster_model::view::KeptView;
use muster_proto::control::{KeptDataRequest, KeptRequest};

use super::restore;
use crate::age::utc;
use crate::app::App;
use crate::args::DataCommand;
use crate::ask::Care;
use crate::client::{Client, PATIENCE, decode};
use crate::exit::{Exit, Failure};
use crate::output::{Table, Tone, clean};

pub async fn run(app: &App, command: DataCommand) -> Result<Exit> {
    let client = app.client()?;
    let view = client.call(PATIENCE, async |mut control| control.kept_data(KeptDataRequest {}).await).await?;
    let mut all: Vec<KeptView> = decode(&view)?;
    match command {
        DataCommand::Ls { service } => {
            all.retain(|kept| service.is_none() || kept.service == service);
            list(app, &all)
        }
        DataCommand::Restore { id, wait } => bring_back(app, &client, find(&all, &id)?, wait.detach).await,
        DataCommand::Rm { id } => delete(app, &client, find(&all, &id)?).await,
    }
}

fn find<'a>(all: &'a [KeptView], id: &str) -> Result<&'a KeptView> {
    all.iter().find(|kept| kept.id == id).ok_or_else(|| {
        let failure = Failure::new(Exit::Error, format!("no kept data has the id `{}`", clean(id)));
        failure.code("not-found").hint("`muster data ls` shows the ids").into()
    })
}

fn owner(kept: &KeptView) -> &str {
    kept.service.as_ref().map_or("unknown", Name::as_str)
}

fn list(app: &App, all: &[KeptView]) -> Result<Exit> {
    let mut table = Table::new(&["ID", "SERVICE", "KIND", "REASON", "KEPT SINCE (UTC)", "SIZE", "HOSTS"]);
    for kept in all {
        let kind = format!("{} {}", kept.kind, kept.version.as_deref().unwrap_or_default());
        let hosts = kept.hosts.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
        let (since, size) = (utc(kept.at), HumanBytes(kept.bytes).to_string());
        table.row(
            Tone::Plain,
            [&kept.id, owner(kept), kind.trim(), kept.reason.as_str(), &since, &size, &hosts].map(clean),
        );
    }
    if app.console.is_json() {
        app.console.json(&all)?;
    } else if table.is_empty() {
        app.console.say("No data is kept.")?;
    } else {
        app.console.say(table.render(app.console.paint))?;
    }
    Ok(Exit::Ok)
}

async fn bring_back(app: &App, client: &Client, kept: &KeptView, detach: bool) -> Result<Exit> {
    let (service, since) = (owner(kept), utc(kept.at));
    let view = client.status(PATIENCE).await?;
    if kept.restorable && view.services.iter().any(|one| Some(&one.name) == kept.service.as_ref()) {
        let question = format!(
            "Return {service} to its data and settings of {since} UTC? It is unavailable meanwhile. Later writes are only in its \
             present data, which is kept."
        );
        app.agree(Care::Destructive(service), &question)?;
    }
    let request = KeptRequest { caller: client.caller(), id: kept.id.clone() };
    let started =
        client.call(PATIENCE, async |mut control| control.recall_data(request.clone()).await).await?;
    restore::follow(app, client, &started, detach).await
}

async fn delete(app: &App, client: &Client, kept: &KeptView) -> Result<Exit> {
    let (service, id) = (owner(kept), clean(&kept.id));
    let question =
        format!("Permanently DELETE the data of {service} that has been kept since {} UTC?", utc(kept.at));
    app.agree(Care::Destructive(service), &question)?;
    let request = KeptRequest { caller: client.caller(), id: kept.id.clone() };
    client.call(PATIENCE, async |mut control| control.discard_data(request.clone()).await).await?;
    if app.console.is_json() {
        app.console.json(&serde_json::json!({ "id": kept.id, "deleted": true }))?;
    } else {
        app.console.say(format!("Deleted {id}. A host that is down deletes its part when it returns."))?;
    }
    Ok(Exit::Ok)
}
