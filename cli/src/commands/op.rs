//! `muster op`: lists, follows and controls operations.

use anyhow::Result;
use muster_model::ids::OperationId;
use muster_model::reason::Signal;
use muster_model::time::Timestamp;
use muster_model::view::{OperationState, OperationView};
use muster_proto::control::start_operation_request::Parameter;
use muster_proto::control::{OperationsRequest, StartOperationRequest, SteerOperationRequest};
use serde_json::json;

use crate::app::App;
use crate::args::OpCommand;
use crate::ask::{Risk, confirm};
use crate::client::{CALL_RETRY, Client, decode};
use crate::exit::Exit;
use crate::pages;
use crate::wait;

pub async fn run(app: &App, command: OpCommand) -> Result<Exit> {
    match command {
        OpCommand::Ls { all } => list(app, all).await,
        OpCommand::Watch { id } => watch(app, &app.client()?, id).await,
        OpCommand::Continue { id } => resume(app, id).await,
        OpCommand::Cancel { id } => steer_and_report(app, id, "cancel", String::new()).await,
    }
}

async fn list(app: &App, all: bool) -> Result<Exit> {
    let client = app.client()?;
    let found = fetch(&client, all).await?;
    if app.console.is_json() {
        app.console.json(&found)?;
    } else if found.is_empty() {
        app.console.say("No operations are running. `muster op ls --all` includes finished ones.")?;
    } else {
        app.console.say(pages::operations(&found, Timestamp(client.now_ms()), app.console.paint))?;
    }
    Ok(Exit::Ok)
}

/// Operations, oldest first.
pub async fn fetch(client: &Client, ended_too: bool) -> Result<Vec<OperationView>> {
    let request = OperationsRequest { ended_too };
    let view = client.call(CALL_RETRY, async |mut control| control.operations(request).await).await?;
    decode(&view)
}

/// Follows an operation until it ends or pauses, and prints the result.
pub async fn watch(app: &App, client: &Client, id: OperationId) -> Result<Exit> {
    let view = wait::operation(client, &app.console, id, async |_| Ok(())).await?;
    if app.console.is_json() {
        app.console.json(&view)?;
    }
    wait::require_success(&view)?;
    if !app.console.is_json() {
        app.console.say(format!(
            "{}: {}",
            pages::operation_title(&view),
            pages::operation_word(view.state)
        ))?;
    }
    Ok(Exit::Ok)
}

/// A request to start an operation. Its parameter is also written as the text that a coordinator of 0.1 reads.
pub fn request(
    kind: &str,
    service: &str,
    slot: String,
    parameter: Option<Parameter>,
) -> StartOperationRequest {
    let argument = match &parameter {
        Some(Parameter::Image(text) | Parameter::DrillYaml(text) | Parameter::Secret(text)) => text.clone(),
        Some(Parameter::Members(members)) => members.to_string(),
        Some(Parameter::ConfirmLost(true)) => "confirm-lost".to_owned(),
        Some(Parameter::ConfirmLost(false)) | None => String::new(),
    };
    StartOperationRequest {
        caller: None,
        kind: kind.to_owned(),
        service: service.to_owned(),
        slot,
        argument,
        parameter,
    }
}

/// Starts an operation. The id is 0 if there was nothing to do.
pub async fn start(client: &Client, request: StartOperationRequest) -> Result<OperationId> {
    let request = StartOperationRequest { caller: client.caller(), ..request };
    let started =
        client.call(CALL_RETRY, async |mut control| control.start_operation(request.clone()).await).await?;
    Ok(OperationId(started.operation))
}

/// Sends a verb, such as `cancel`, to an operation.
pub async fn steer(client: &Client, id: OperationId, verb: &str) -> Result<()> {
    answer(client, id, verb, String::new()).await
}

/// Like [`steer`], in response to the operation's `question`, which may be empty.
pub async fn answer(client: &Client, id: OperationId, verb: &str, question: String) -> Result<()> {
    let request = SteerOperationRequest {
        caller: client.caller(),
        operation: id.0,
        verb: verb.to_owned(),
        argument: String::new(),
        question,
    };
    client.call(CALL_RETRY, async |mut control| control.steer_operation(request.clone()).await).await?;
    Ok(())
}

/// Resumes an operation, after a prompt if that confirms a fact. The request names the step that was shown, because the
/// operation may pause for another reason meanwhile.
async fn resume(app: &App, id: OperationId) -> Result<Exit> {
    let view = app.client()?.operation(id, CALL_RETRY).await?;
    if view.has(Signal::NeedsConfirmation) {
        let remedy = view.remedy.as_deref().unwrap_or_default();
        let question = format!("{}.\n{remedy}.\nConfirm and continue?", view.step);
        let risk = Risk::Disruptive;
        confirm(&app.console, app.globals.yes, risk, &question, "pass --yes to confirm")?;
    }
    steer_and_report(app, id, "continue", view.step).await
}

async fn steer_and_report(app: &App, id: OperationId, verb: &str, question: String) -> Result<Exit> {
    let client = app.client()?;
    answer(&client, id, verb, question).await?;
    if app.console.is_json() {
        app.console.json(&client.operation(id, CALL_RETRY).await?)?;
    } else {
        app.console
            .say(format!("Sent `{verb}` to operation {id}. Follow it with `muster op watch {id}`."))?;
    }
    Ok(Exit::Ok)
}

/// Follows an operation that was just started, unless the operator does not want to wait.
pub async fn follow(app: &App, client: &Client, id: OperationId, detach: bool) -> Result<Exit> {
    if id == OperationId(0) {
        let step = "nothing to do: the service is already in the requested state";
        if app.console.is_json() {
            app.console.json(&json!({ "id": null, "state": OperationState::Done, "step": step }))?;
        } else {
            app.console.note(step);
        }
        return Ok(Exit::Ok);
    }
    if !detach {
        return watch(app, client, id).await;
    }
    if app.console.is_json() {
        app.console.json(&client.operation(id, CALL_RETRY).await?)?;
    } else {
        app.console.say(format!("Operation {id} started. Follow it with `muster op watch {id}`."))?;
    }
    Ok(Exit::Ok)
}
