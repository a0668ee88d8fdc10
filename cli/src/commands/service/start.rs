//! `muster service start`: starts a stopped service, and waits as an apply does.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use muster_model::ids::Name;

use crate::app::App;
use crate::client::CALL_RETRY;
use crate::commands::op;
use crate::exit::Exit;
use crate::wait::{self, Before};

/// Longest wait for the members to become ready.
const START_WAIT: Duration = Duration::from_secs(600);

/// Nothing is interrupted, so no confirmation is needed.
pub async fn start(app: &App, service: &Name, detach: bool) -> Result<Exit> {
    let client = app.client()?;
    let index = client.status(CALL_RETRY).await?.index;
    let before = Before::read(&client).await?;
    let request = op::request("start", service.as_str(), String::new(), None);
    if let Err(error) = op::start(&client, request.clone()).await {
        return Err(super::explained(&client, &request, error).await);
    }
    if !detach {
        let services = BTreeSet::from([service.clone()]);
        wait::settled(&client, &app.console, &services, &before, index, START_WAIT).await?;
    }
    if app.console.is_json() {
        app.console.json(&serde_json::json!({ "service": service, "reached": !detach }))?;
    } else {
        app.console.say(format!("{service} is {}", if detach { "starting" } else { "running" }))?;
    }
    Ok(Exit::Ok)
}
