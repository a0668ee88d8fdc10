//! `muster coordinator`: those who decide.

use std::sync::{Mutex, PoisonError};

use anyhow::Result;
use muster_model::view::{CoordinatorDetail, GroupView};
use muster_proto::control::control_client::ControlClient;
use muster_proto::control::{CoordinatorsRequest, RemoveCoordinatorRequest};
use tonic::Status;
use tonic::transport::Channel;

use crate::app::App;
use crate::args::CoordinatorCommand;
use crate::ask::Care;
use crate::client::{Client, PATIENCE, decode};
use crate::exit::{Exit, Failure};
use crate::output::{Table, Tone, clean};
use crate::provision::record::Record;

pub async fn run(app: &App, command: CoordinatorCommand) -> Result<Exit> {
    match command {
        CoordinatorCommand::Ls => list(app).await,
        CoordinatorCommand::Remove { coordinator } => remove(app, &coordinator).await,
    }
}

/// The word of a majority, if there is one. A coordinator that is cut off from the others says that they are gone: only if
/// nobody knows better that is the answer.
pub(crate) async fn fetch(client: &Client) -> Result<GroupView> {
    let alone = Mutex::new(None);
    let ask = async |mut control: ControlClient<Channel>| {
        let reply = control.coordinators(CoordinatorsRequest {}).await?;
        match decode::<GroupView>(reply.get_ref()) {
            Ok(group) if !group.agreed => {
                *alone.lock().unwrap_or_else(PoisonError::into_inner) = Some(group);
                Err(Status::unavailable("no majority of the coordinators answers"))
            }
            _ => Ok(reply),
        }
    };
    let asked = client.call(PATIENCE, ask).await;
    match (asked, alone.into_inner().unwrap_or_else(PoisonError::into_inner)) {
        (Err(_), Some(group)) => Ok(group),
        (asked, _) => decode(&asked?),
    }
}

async fn list(app: &App) -> Result<Exit> {
    let group = fetch(&app.client()?).await?;
    if app.console.is_json() {
        app.console.json(&group)?;
        return Ok(Exit::Ok);
    }
    let mut table =
        Table::new(&["NAME", "NUMBER", "ENDPOINT", "HOST", "ROLE", "LOG", "BEHIND", "VERSION", "ANSWERS"]);
    for one in &group.coordinators {
        table.row(if one.reachable { Tone::Plain } else { Tone::Bad }, row(one));
    }
    app.console.say(table.render(app.console.paint))?;
    let voters: Vec<_> = group.coordinators.iter().filter(|one| one.voter).collect();
    if !group.agreed {
        let majority = voters.len() / 2 + 1;
        app.console.note(format!(
            "no majority answers ({majority} of {} are needed): this is what the asked coordinator knew last, log {}: \
             docs/troubleshooting/control-plane-recovery.md",
            voters.len(),
            group.last_log
        ));
    } else if voters.len() == 2 {
        app.console.note(
            "two votes: the loss of either stops all changes. Let a third join (`muster token coordinator`), \
             or remove one",
        );
    }
    Ok(Exit::Ok)
}

fn row(one: &CoordinatorDetail) -> [String; 9] {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let role = match (one.leader, one.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "no vote yet",
    };
    [
        or_dash(one.name.as_ref().map(ToString::to_string)),
        one.id.to_string(),
        clean(&one.endpoint),
        or_dash(one.host.as_ref().map(ToString::to_string)),
        role.to_owned(),
        or_dash(one.matched.map(|index| index.to_string())),
        or_dash(one.lag.map(|entries| entries.to_string())),
        or_dash(one.version.as_deref().map(clean)),
        if one.reachable { "yes" } else { "no" }.to_owned(),
    ]
}

async fn remove(app: &App, wanted: &str) -> Result<Exit> {
    let client = app.client()?;
    let group = fetch(&client).await?;
    if !group.agreed {
        let message = "no majority of the coordinators answers: nothing can be changed";
        return Err(Failure::new(Exit::Refused, message)
            .hint("start the others: docs/troubleshooting/control-plane-recovery.md")
            .into());
    }
    let is_it = |one: &&CoordinatorDetail| {
        let is_name = one.name.as_ref().is_some_and(|name| name.as_str() == wanted);
        is_name || one.endpoint == wanted || one.id.to_string() == wanted
    };
    let known = group.coordinators.iter().find(is_it);
    // `muster status` calls it by its endpoint; the coordinators take a name or a number.
    let number = known.filter(|one| one.endpoint == wanted).map(|one| one.id.to_string());
    let state = match known {
        Some(one) if one.reachable => "It runs: it stops by itself, and cannot return with its key.",
        Some(_) => "It does not answer: say this only if it never comes back as it was.",
        None => "None of the group is called so; if one was, its keys are revoked.",
    };
    app.agree(Care::Destructive(wanted), &format!("Remove coordinator {wanted} for good? {state}"))?;
    let coordinator = number.unwrap_or_else(|| wanted.to_owned());
    let request = RemoveCoordinatorRequest { caller: client.caller(), coordinator };
    let changed =
        client.call(PATIENCE, async |mut control| control.remove_coordinator(request.clone()).await).await?;
    if let Some(removed) = known {
        let path = app.context_path()?;
        let mut record = Record::load(&path)?;
        if record.tunnels.remove(&removed.endpoint).is_some() {
            record.store(&path)?;
        }
    }
    if app.console.is_json() {
        app.console.json(&serde_json::json!({ "index": changed.index }))?;
        return Ok(Exit::Ok);
    }
    app.console.say(format!("coordinator {wanted} is removed, its keys are revoked"))?;
    let left = group.coordinators.iter().filter(|one| one.voter && !is_it(one)).count();
    if left == 2 {
        app.console.note(
            "two votes are left: the loss of either stops all changes. Let another join (`muster token coordinator`), or \
             remove one more",
        );
    }
    Ok(Exit::Ok)
}
