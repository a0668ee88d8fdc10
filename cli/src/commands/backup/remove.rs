//! `muster backup rm`: deletes a lineage that would not expire.

use anyhow::Result;
use muster_model::ids::Name;
use muster_proto::control::KeptRequest;

use crate::app::App;
use crate::ask::Risk;
use crate::client::CALL_RETRY;
use crate::exit::Exit;
use crate::output::clean;

pub async fn run(app: &App, service: &Name, lineage: &str) -> Result<Exit> {
    let (client, shown) = (app.client()?, clean(lineage));
    let question = format!("Permanently DELETE all backups of {service} in lineage {shown}?");
    app.confirm(Risk::Destructive(service.as_str()), &question)?;
    let request =
        KeptRequest { caller: client.caller(), id: format!("{service}@{lineage}"), ..KeptRequest::default() };
    client.call(CALL_RETRY, async |mut control| control.discard_data(request.clone()).await).await?;
    match app.console.is_json() {
        true => app.console.json(&serde_json::json!({ "service": service, "lineage": lineage }))?,
        false => app.console.say(format!(
            "Lineage {shown} is being deleted; `muster backup ls {service}` shows what is left."
        ))?,
    }
    Ok(Exit::Ok)
}
