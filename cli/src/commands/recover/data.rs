//! Restores the services of a recovered platform: databases and buckets first, then app volumes.

use std::collections::BTreeMap;

use anyhow::Result;
use muster_model::backup::ImportStep;
use muster_model::ids::{Name, OperationId};
use muster_model::view::{OperationView, RestoreResult};
use muster_proto::control::{OperationsRequest, RestoreRequest};

use super::import;
use super::plan::{Data, Recovery, VOLUMES};
use crate::client::{Client, WATCH_RETRY, decode};
use crate::console::Console;
use crate::output::clean;
use crate::wait;

/// The result for each service that this run of the command had to restore.
pub type Results = BTreeMap<Name, Result<()>>;

/// Continues running restores, and starts one for each service that is still held. A failure does not stop the others.
/// A restore ends when its service is healthy, so the `undeployed` apps stay held.
pub async fn restore(
    client: &Client,
    console: &Console,
    recovery: &Recovery,
    undeployed: &BTreeMap<Name, String>,
) -> Result<Results> {
    let mut results = Results::new();
    for volumes in [false, true] {
        // In this order: a restore that ends between the two calls must not be started again.
        let running = running_restores(client).await?;
        let held = import::call(client, &ImportStep::Status).await?.held;
        let is_now =
            |name: &Name| recovery.export.methods.get(name).is_some_and(|it| (it == VOLUMES) == volumes);
        let mut started = Vec::new();
        for (name, data) in recovery.data.iter().filter(|(name, _)| is_now(name)) {
            match running.get(name) {
                Some(id) => started.push((name, Ok(*id))),
                None if !held.contains(name) => {}
                None if undeployed.contains_key(name) => {
                    started.push((name, Err(import::deploy_first(undeployed).into())));
                }
                None => started.push((name, start(client, name, data).await)),
            }
        }
        for (name, id) in started {
            let result = match id {
                // Releasing a service without data takes no operation.
                Ok(OperationId(0)) => Ok(()),
                Ok(id) => {
                    console.note(format!("Restoring {name}"));
                    let ended = wait::operation(client, console, id, async |_| Ok(())).await?;
                    let result: Option<RestoreResult> =
                        ended.result.clone().map(serde_json::from_value).transpose()?;
                    for text in result.unwrap_or_default().warnings {
                        console.note(format!("warning: {name}: {}", clean(&text)));
                    }
                    wait::require_success(&ended)
                }
                Err(error) => Err(error),
            };
            results.insert(name.clone(), result);
        }
    }
    Ok(results)
}

async fn running_restores(client: &Client) -> Result<BTreeMap<Name, OperationId>> {
    let request = OperationsRequest { ended_too: false };
    let view = client.call(WATCH_RETRY, async |mut control| control.operations(request).await).await?;
    let all: Vec<OperationView> = decode(&view)?;
    Ok(all.into_iter().filter(|one| one.kind == "restore").map(|one| (one.service, one.id)).collect())
}

async fn start(client: &Client, service: &Name, data: &Data) -> Result<OperationId> {
    let mut request =
        RestoreRequest { caller: client.caller(), service: service.to_string(), ..Default::default() };
    match data {
        Data::Restore { source, .. } => request.source_json = serde_json::to_vec(source)?.into(),
        Data::Empty { .. } | Data::Unusable { .. } => request.empty = true,
    }
    let started =
        client.call(WATCH_RETRY, async |mut control| control.restore(request.clone()).await).await?;
    Ok(OperationId(started.operation))
}
