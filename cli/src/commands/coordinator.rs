//! `muster coordinator`: lists and removes the members of the Raft group.

use anyhow::Result;
use muster_model::view::CoordinatorDetail;
use muster_proto::control::RemoveCoordinatorRequest;

use crate::app::App;
use crate::args::CoordinatorCommand;
use crate::ask::Risk;
use crate::client::CALL_RETRY;
use crate::exit::{Exit, Failure};
use crate::output::{Table, Tone, clean};
use crate::setup::record::Record;

pub async fn run(app: &App, command: CoordinatorCommand) -> Result<Exit> {
    match command {
        CoordinatorCommand::Ls => list(app).await,
        CoordinatorCommand::Remove { coordinator } => remove(app, &coordinator).await,
    }
}

async fn list(app: &App) -> Result<Exit> {
    let group = app.client()?.group().await?;
    if app.console.is_json() {
        app.console.json(&group)?;
        return Ok(Exit::Ok);
    }
    let mut table =
        Table::new(&["NAME", "NUMBER", "ENDPOINT", "HOST", "ROLE", "LOG", "LAG", "VERSION", "REACHABLE"]);
    for one in &group.coordinators {
        table.row(if one.reachable { Tone::Plain } else { Tone::Bad }, row(one));
    }
    app.console.say(table.render(app.console.paint))?;
    let voters: Vec<_> = group.coordinators.iter().filter(|one| one.voter).collect();
    if !group.agreed {
        let majority = voters.len() / 2 + 1;
        app.console.note(format!(
            "no quorum ({majority} of {} coordinators are needed); this is the last state known to one \
             coordinator, at log index {}; see docs/troubleshooting/control-plane-recovery.md",
            voters.len(),
            group.last_log
        ));
    } else if voters.len() == 2 {
        app.console.note(
            "only two coordinators vote, so losing either one blocks all changes; add a third (`muster host add \
             --coordinator HOST` or `muster token coordinator`), or remove one",
        );
    }
    Ok(Exit::Ok)
}

fn row(one: &CoordinatorDetail) -> [String; 9] {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let role = match (one.leader, one.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "non-voting",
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
    let group = client.group().await?;
    if !group.agreed {
        let message = "the coordinators have no quorum, so nothing can be changed";
        return Err(Failure::new(Exit::Refused, message)
            .hint("start the other coordinators; see docs/troubleshooting/control-plane-recovery.md")
            .into());
    }
    let is_it = |one: &&CoordinatorDetail| {
        let is_name = one.name.as_ref().is_some_and(|name| name.as_str() == wanted);
        is_name || one.endpoint == wanted || one.id.to_string() == wanted
    };
    let known = group.coordinators.iter().find(is_it);
    // `muster status` shows endpoints, but the API accepts only a name or a node id.
    let number = known.filter(|one| one.endpoint == wanted).map(|one| one.id.to_string());
    let state = match known {
        Some(one) if one.reachable => "It is running; it will stop, and its key will be revoked.",
        Some(_) => "It is unreachable; confirm only if it will not return with its current data.",
        None => "No current coordinator has this name; the keys of a former one will be revoked.",
    };
    app.confirm(Risk::Destructive(wanted), &format!("Permanently remove coordinator {wanted}? {state}"))?;
    let coordinator = number.unwrap_or_else(|| wanted.to_owned());
    let request = RemoveCoordinatorRequest { caller: client.caller(), coordinator };
    let changed = client
        .call(CALL_RETRY, async |mut control| control.remove_coordinator(request.clone()).await)
        .await?;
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
    app.console.say(format!("removed coordinator {wanted} and revoked its keys"))?;
    let left = group.coordinators.iter().filter(|one| one.voter && !is_it(one)).count();
    if left == 2 {
        app.console.note(
            "only two coordinators vote now, so losing either one blocks all changes; add a third (`muster host \
             add --coordinator HOST` or `muster token coordinator`), or remove one more",
        );
    }
    Ok(Exit::Ok)
}
