//! Reads the membership of the Raft group.

use std::sync::{Mutex, PoisonError};

use anyhow::Result;
use muster_model::view::GroupView;
use muster_proto::control::CoordinatorsRequest;
use tonic::Status;

use super::{CALL_RETRY, Client, Control, decode};

impl Client {
    /// The coordinators as a quorum sees them. A partitioned coordinator reports all others as unreachable, so its view is
    /// returned only if no coordinator with a quorum responds.
    ///
    /// # Errors
    /// No coordinator responded, or the response cannot be decoded.
    pub async fn group(&self) -> Result<GroupView> {
        let without_quorum = Mutex::new(None);
        let request = async |mut control: Control| {
            let reply = control.coordinators(CoordinatorsRequest {}).await?;
            match decode::<GroupView>(reply.get_ref()) {
                Ok(group) if !group.agreed => {
                    *without_quorum.lock().unwrap_or_else(PoisonError::into_inner) = Some(group);
                    Err(Status::unavailable("the coordinators have no quorum"))
                }
                _ => Ok(reply),
            }
        };
        let result = self.call(CALL_RETRY, request).await;
        match (result, without_quorum.into_inner().unwrap_or_else(PoisonError::into_inner)) {
            (Err(_), Some(group)) => Ok(group),
            (result, _) => decode(&result?),
        }
    }
}
