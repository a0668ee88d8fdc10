//! `muster service`: the commands that apply to every kind. Those that disrupt clients need confirmation.

mod copy;
mod job;
mod remove;
pub mod revisions;
mod start;
mod upgrade;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Error, Result};
use muster_model::ids::{Name, OperationId};
use muster_proto::control::start_operation_request::Parameter;
use muster_proto::control::{AdoptServiceRequest, StartOperationRequest, UpdateImageRequest};
use tonic::{Code, Status};

use super::{op, status};
use crate::app::App;
use crate::args::ServiceCommand;
use crate::ask::Risk;
use crate::client::{CALL_RETRY, Client};
use crate::exit::{self, Exit, Failure};
use crate::images::{build, lookup, recipes};
use crate::output::clean;
use crate::wait::{self, Before};

/// Longest wait for new members to copy their data.
const SCALE_WAIT: Duration = Duration::from_secs(3600);

pub async fn run(app: &App, command: ServiceCommand) -> Result<Exit> {
    let (question, request, wait) = match command {
        ServiceCommand::Adopt { service } => return adopt(app, &service).await,
        ServiceCommand::Remove { service, data, no_backup, wait } => {
            return remove::run(app, &service, data.destroy_data, no_backup, wait.detach).await;
        }
        ServiceCommand::Scale { service, members, wait } => {
            return scale(app, &service, members, wait.detach).await;
        }
        ServiceCommand::Copy { source, target, is_final, overwrite } => {
            return copy::run(app, &source, &target, is_final, overwrite).await;
        }
        ServiceCommand::Upgrade { service, to, rehearse, wait } => {
            return upgrade::run(app, &service, to, rehearse, wait.detach).await;
        }
        ServiceCommand::Run { job, wait } => return job::run(app, &job, wait.detach).await,
        ServiceCommand::Start { service, wait } => return start::start(app, &service, wait.detach).await,
        ServiceCommand::Stop { service, wait } => {
            let question =
                format!("Stop {service}? It stays stopped until `muster service start {service}`.");
            (question, op::request("stop", service.as_str(), String::new(), None), wait)
        }
        ServiceCommand::Switchover { service, to, wait } => {
            let slot =
                to.map(|to| to.of(&service)).transpose().map_err(|error| Failure::new(Exit::Usage, error))?;
            let slot = slot.map(|slot| slot.to_string()).unwrap_or_default();
            let to = if slot.is_empty() { "its best replica".to_owned() } else { slot.clone() };
            let question = format!("Switch the primary of {service} over to {to}? Writes pause briefly.");
            (question, op::request("switchover", service.as_str(), slot, None), wait)
        }
        ServiceCommand::Restart { target, wait } => {
            let slot = target.slot.map(|slot| slot.to_string()).unwrap_or_default();
            let what = if slot.is_empty() {
                format!("all members of {}, one at a time", target.service)
            } else {
                slot.clone()
            };
            (format!("Restart {what}?"), op::request("restart", target.service.as_str(), slot, None), wait)
        }
        ServiceCommand::Replace { slot, confirm_lost, wait } => {
            let question = if confirm_lost {
                format!(
                    "Replace {slot}? Its host must be off; the new member lacks the data that exists only there."
                )
            } else {
                format!(
                    "Replace {slot}? The new member gets a copy of its data; an app with volumes stops briefly."
                )
            };
            let parameter = Some(Parameter::ConfirmLost(confirm_lost));
            (question, op::request("replace", slot.service.as_str(), slot.to_string(), parameter), wait)
        }
        ServiceCommand::Update { service, image, wait } => {
            let to = match &image {
                Some(image) => format!("image {image}"),
                None => "its newest revision".to_owned(),
            };
            let question = format!("Update {service} to {to}, one member at a time?");
            let image = image.filter(|image| !image.is_empty()).map(Parameter::Image);
            (question, op::request("update", service.as_str(), String::new(), image), wait)
        }
        ServiceCommand::History { service } => return revisions::history(app, &service).await,
        ServiceCommand::Rollback(args) => return revisions::roll_back(app, &args).await,
    };
    app.confirm(Risk::Disruptive, &question)?;
    let client = app.client()?;
    if let Some(Parameter::Image(image)) = &request.parameter
        && recipes::of_image(image).is_some()
    {
        build::missing(&client, &app.console, &lookup::of_own(&client, vec![image.clone()]).await).await?;
    }
    let mut id = match start(&client, &request).await {
        Ok(id) => id,
        Err(error) => return Err(explained(&client, &request, error).await),
    };
    if id == OperationId(0) && request.kind == "update" {
        id = rollout(app, &client, &request.service, wait.detach).await?;
    }
    op::follow(app, &client, id, wait.detach).await
}

/// Starts the update to an image that the spec already has. An earlier update may have been cancelled, or another
/// operation may come first, such as the test of an S3 image.
async fn rollout(app: &App, client: &Client, service: &str, detach: bool) -> Result<OperationId> {
    loop {
        let refusal = match op::start(client, op::request("update", service, String::new(), None)).await {
            Ok(id) => return Ok(id),
            Err(error) => error,
        };
        let open = op::fetch(client, false).await?;
        let first = open.iter().find(|one| one.service.as_str() == service).ok_or(refusal)?;
        if detach || first.kind == "update" {
            return Ok(first.id);
        }
        wait::require_success(&wait::operation(client, &app.console, first.id, async |_| Ok(())).await?)?;
    }
}

/// An update to an image also looks up what the name stands for now, where the coordinators can.
async fn start(client: &Client, request: &StartOperationRequest) -> Result<OperationId> {
    if let Some(Parameter::Image(image)) = &request.parameter {
        let (service, image) = (request.service.clone(), image.clone());
        let update = UpdateImageRequest { caller: client.caller(), service, image };
        match client.call(CALL_RETRY, async |mut control| control.update_image(update.clone()).await).await {
            Err(status) if lookup::is_unknown_call(&status) => {}
            started => return Ok(OperationId(started?.operation)),
        }
    }
    op::start(client, request.clone()).await
}

/// Adds a hint to an error: a similar name for an unknown service, or where to look after a refused replacement, which
/// another member often causes.
async fn explained(client: &Client, request: &StartOperationRequest, error: Error) -> Error {
    let service = &request.service;
    let code = error.downcast_ref::<Status>().map(Status::code);
    match code {
        Some(Code::NotFound) => {
            let known = (Name::new(service.as_str()), client.status(CALL_RETRY).await);
            let (Ok(name), Ok(view)) = known else { return error };
            status::find(&view, &name).err().unwrap_or(error)
        }
        Some(Code::FailedPrecondition) if request.kind == "replace" && exit::hint(&error).is_none() => {
            let hint = format!("nothing was changed; `muster explain {service}` shows every member");
            Failure::new(Exit::Refused, exit::describe(&error)).code(exit::code(&error)).hint(hint).into()
        }
        _ => error,
    }
}

/// Changes the member count in the stored spec, then waits as `apply` does.
async fn scale(app: &App, service: &Name, members: u32, detach: bool) -> Result<Exit> {
    let question = format!("Scale {service} to {members}?");
    let client = app.client()?;
    super::data::warn_of_empty_members(app, &client, service, members).await?;
    app.confirm(Risk::Disruptive, &question)?;
    let index = client.status(CALL_RETRY).await?.index;
    let before = Before::read(&client).await?;
    let request = StartOperationRequest {
        caller: client.caller(),
        ..op::request("scale", service.as_str(), String::new(), Some(Parameter::Members(members)))
    };
    let started =
        client.call(CALL_RETRY, async |mut control| control.start_operation(request.clone()).await).await?;
    let reached = if detach {
        Ok(None)
    } else {
        let services = BTreeSet::from([service.clone()]);
        wait::settled(&client, &app.console, &services, &before, index, SCALE_WAIT).await.map(Some)
    };
    // The spec has changed, so report it even if the wait failed.
    let output = scaled(app, service, members, &started.advice, matches!(reached, Ok(Some(_))));
    reached?;
    output.map(|()| Exit::Ok)
}

/// Prints the new member count, and the matching change to the operator's file.
fn scaled(app: &App, service: &Name, members: u32, advice: &str, reached: bool) -> Result<()> {
    if app.console.is_json() {
        let output = serde_json::json!({
            "service": service, "members": members, "advice": advice, "reached": reached,
        });
        return app.console.json(&output);
    }
    let (is, now) = if reached { ("has", " now") } else { ("is scaling to", "") };
    let file = clean(advice);
    app.console.say(format!(
        "{service} {is} {members} members{now}. Update your spec file ({file}), or the next apply reverts this."
    ))
}

/// Adopts a running service. This stops nothing, so it needs no confirmation.
async fn adopt(app: &App, service: &Name) -> Result<Exit> {
    let client = app.client()?;
    let request = AdoptServiceRequest { caller: client.caller(), service: service.to_string() };
    let adopted =
        client.call(CALL_RETRY, async |mut control| control.adopt_service(request.clone()).await).await?;
    if app.console.is_json() {
        let output = serde_json::json!({ "service": service, "made_anew": adopted.made_anew });
        app.console.json(&output)?;
        return Ok(Exit::Ok);
    }
    app.console.say(format!(
        "adopted {service} without a restart; add it to your spec file before the next apply"
    ))?;
    for secret in &adopted.made_anew {
        let secret = clean(secret);
        app.console.note(format!(
            "{secret} was not found on any host and was regenerated; apply it to the service with `muster \
             secret rotate {secret}`"
        ));
    }
    Ok(Exit::Ok)
}
