//! The first coordinator of a platform: creates its CA, and hands over the first administrator's context.

use anyhow::Result;
use muster_model::ids::Name;
use muster_model::spec::Detection;

use super::install::LOCK;
use super::server::Server;
use super::{BIN_DIR, COORDINATOR};
use crate::setup::settings::preset_name;

const STATE: &str = "/var/lib/muster/coordinator";

/// Runs `muster-coordinator init`, unless that is done.
///
/// # Errors
/// It fails.
pub async fn init(server: &Server, platform: &Name, timings: Detection) -> Result<()> {
    let (endpoint, name, timings) = (server.endpoint(), &server.name, preset_name(timings));
    let script = format!(
        "{LOCK}\n[ -e {STATE}/identity/node.json ] || {BIN_DIR}/{COORDINATOR} init --platform {platform} \
         --advertise {endpoint} --name {name} --timings {timings}"
    );
    server.remote.run("create the platform", &script).await.map(drop)
}

/// The context that `init` wrote. It contains a private key.
///
/// # Errors
/// It is gone.
pub async fn read_context(server: &Server) -> Result<String> {
    server.remote.run("read the administrator's context", &format!("cat {STATE}/admin.context.json")).await
}

/// Deletes that context from the host.
///
/// # Errors
/// It cannot be deleted.
pub async fn delete_context(server: &Server) -> Result<()> {
    let script = format!("rm -f {STATE}/admin.context.json");
    server.remote.run("delete the administrator's context", &script).await.map(drop)
}
