//! `muster data`: lists, reads, brings back and deletes data that is kept on hosts.

mod files;

use anyhow::Result;
use muster_model::ids::{Name, Slot};
use muster_model::view::labels::size;
use muster_model::view::{KeptReason, KeptView};
use muster_proto::control::{DismissDataRequest, KeptDataRequest, KeptRequest, ReadDataRequest};

use super::restore;
use crate::age::utc;
use crate::app::App;
use crate::args::DataCommand;
use crate::ask::Risk;
use crate::client::{CALL_RETRY, Client, decode};
use crate::exit::{Exit, Failure};
use crate::output::{Table, Tone, clean};

pub async fn run(app: &App, command: DataCommand) -> Result<Exit> {
    let client = app.client()?;
    let mut all = fetch(&client).await?;
    match command {
        DataCommand::Ls { service } => {
            all.retain(|kept| service.is_none() || kept.service == service);
            list(app, &all)
        }
        DataCommand::Files { id, path, member, copy_to } => {
            let (id, slot) = (find(&all, &id)?.id.clone(), text(member.as_ref()));
            let request =
                ReadDataRequest { id, slot, path: path.unwrap_or_default(), archive: copy_to.is_some() };
            files::run(app, &client, &request, copy_to).await
        }
        DataCommand::Dismiss { service } => dismiss(app, &client, &service).await,
        DataCommand::Restore { id, into, allow_empty, wait } => {
            let kept = find(&all, &id)?;
            confirm_restore(app, &client, kept, into.as_ref(), allow_empty).await?;
            let request = KeptRequest { caller: client.caller(), id, into: text(into.as_ref()), allow_empty };
            let started = client
                .call(CALL_RETRY, async |mut control| control.recall_data(request.clone()).await)
                .await?;
            restore::follow(app, &client, &started, wait.detach).await
        }
        DataCommand::Rm { id } => delete(app, &client, find(&all, &id)?).await,
    }
}

async fn fetch(client: &Client) -> Result<Vec<KeptView>> {
    decode(&client.call(CALL_RETRY, async |mut control| control.kept_data(KeptDataRequest {}).await).await?)
}

fn text(slot: Option<&Slot>) -> String {
    slot.map(Slot::to_string).unwrap_or_default()
}

/// Warns of the members that scaling an app to this number starts empty, although their earlier data is kept.
pub async fn warn_of_empty_members(app: &App, client: &Client, service: &Name, members: u32) -> Result<()> {
    // The role or the coordinator's version may not allow the call; then the scaling itself decides.
    let mut all = fetch(client).await.unwrap_or_default();
    all.retain(|kept| kept.restorable && kept.reason == KeptReason::Leftover);
    if all.is_empty() {
        return Ok(());
    }
    let view = client.status(CALL_RETRY).await?;
    let present = view.services.iter().flat_map(|one| &one.members);
    let is_new = |slot: &&Slot| {
        slot.service == *service && slot.index <= members && present.clone().all(|it| it.slot != **slot)
    };
    for kept in &all {
        for slot in kept.slots.iter().filter(is_new) {
            let id = clean(&kept.id);
            app.console.note(format!(
                "warning: {slot} starts with empty volumes; its earlier data is kept, and `muster data restore {id}` brings it back"
            ));
        }
    }
    Ok(())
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
    let mut table =
        Table::new(&["ID", "SERVICE", "KIND", "REASON", "KEPT SINCE (UTC)", "SIZE", "HOSTS", "CONTENT"]);
    for kept in all {
        let kind = format!("{} {}", kept.kind, kept.version.as_deref().unwrap_or_default());
        let hosts = kept.hosts.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
        let (since, size) = (utc(kept.at), size(kept.bytes));
        let volumes = kept.volumes.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
        let member = if let [only] = &kept.slots[..] { format!("{only}: ") } else { String::new() };
        let content = format!("{member}{}", kept.note.as_ref().unwrap_or(&volumes));
        let content = content.trim_end_matches(": ");
        table.row(
            Tone::Plain,
            [&kept.id, owner(kept), kind.trim(), kept.reason.as_str(), &since, &size, &hosts, content]
                .map(clean),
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

/// Prompts if data is going to be replaced. What cannot be restored is refused by the coordinator, with the reason.
async fn confirm_restore(
    app: &App,
    client: &Client,
    kept: &KeptView,
    into: Option<&Slot>,
    allow_empty: bool,
) -> Result<()> {
    let (service, since) = (into.map_or_else(|| owner(kept), |slot| slot.service.as_str()), utc(kept.at));
    let view = client.status(CALL_RETRY).await?;
    if !(kept.restorable || into.is_some()) || view.services.iter().all(|one| one.name.as_str() != service) {
        return Ok(());
    }
    let what = match into.or_else(|| kept.slots.first()).filter(|_| kept.id.contains('/')) {
        Some(slot) => {
            let rest = if allow_empty { " Volumes that this data lacks start empty." } else { "" };
            format!("Replace the volumes of {slot} with the data kept since {since} UTC?{rest} {service} is")
        }
        None => format!("Return {service} to its data and settings of {since} UTC? It is"),
    };
    let question =
        format!("{what} unavailable meanwhile. Later writes are only in its present data, which is kept.");
    app.confirm(Risk::Destructive(service), &question)
}

async fn dismiss(app: &App, client: &Client, service: &Name) -> Result<Exit> {
    let request = DismissDataRequest { caller: client.caller(), service: service.to_string() };
    client.call(CALL_RETRY, async |mut control| control.dismiss_data(request.clone()).await).await?;
    if app.console.is_json() {
        app.console.json(&serde_json::json!({ "service": service, "dismissed": true }))?;
    } else {
        app.console
            .say(format!("Dismissed. The data stays until you delete it; see `muster data ls {service}`."))?;
    }
    Ok(Exit::Ok)
}

async fn delete(app: &App, client: &Client, kept: &KeptView) -> Result<Exit> {
    let (service, id) = (owner(kept), clean(&kept.id));
    let question =
        format!("Permanently DELETE the data of {service} that has been kept since {} UTC?", utc(kept.at));
    app.confirm(Risk::Destructive(service), &question)?;
    let request = KeptRequest { caller: client.caller(), id: kept.id.clone(), ..KeptRequest::default() };
    client.call(CALL_RETRY, async |mut control| control.discard_data(request.clone()).await).await?;
    if app.console.is_json() {
        app.console.json(&serde_json::json!({ "id": kept.id, "deleted": true }))?;
    } else {
        app.console.say(format!("Deleted {id}. A host that is down deletes its part when it returns."))?;
    }
    Ok(Exit::Ok)
}
