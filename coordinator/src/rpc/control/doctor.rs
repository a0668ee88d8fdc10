//! `muster doctor`.

use muster_core::report::{bundle, readiness};
use muster_model::view::FindingView;
use muster_runtime::simulated;
use serde_json::Value;
use tonic::Status;

use super::Controls;
use crate::rpc::errors;
use crate::status;

fn not_ready() -> Status {
    Status::unavailable("the platform is not ready")
}

impl Controls {
    pub(super) async fn findings(&self) -> Result<Vec<FindingView>, Status> {
        self.read_current().await?;
        let (state, _turn) = (status::after_reports(&self.parts).await, self.planning.lock().await);
        let view = status::platform(&self.parts, &state, None).ok_or_else(not_ready)?;
        Ok(simulated::in_place(|| readiness::findings(&state, &view)))
    }

    pub(super) async fn bundle_documents(&self) -> Result<Value, Status> {
        let ((state, stale), _turn) = (self.read_or_stale(true).await?, self.planning.lock().await);
        let view = status::platform(&self.parts, &state, stale).ok_or_else(not_ready)?;
        let secrets = state.secrets.keys().map(|name| self.parts.authority.open(&state, name));
        let secrets = secrets.collect::<Result<Vec<_>, _>>().map_err(|error| errors::internal(&error))?;
        let texts = Vec::from_iter(secrets.iter().filter_map(|secret| str::from_utf8(secret.expose()).ok()));
        Ok(simulated::in_place(|| bundle::documents(&state, &view, &texts)))
    }
}
