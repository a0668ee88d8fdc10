//! Changes the CPU weight, the memory protection and the memory limit of an existing container.

use bollard::models::ContainerUpdateBody;
use bollard::query_parameters::InspectContainerOptions;
use muster_model::plan::Class;

use super::EngineError;
use super::docker::{CHANGE, DockerEngine, READ};
use super::docker_errors::within;
use crate::container::priority;

impl DockerEngine {
    /// Gives a container the settings of a class, unless it has them. Docker stores them, and leaves its limits unchanged.
    ///
    /// # Errors
    /// Docker does not respond, or refuses.
    pub async fn set_class(&self, id: &str, class: Class) -> Result<(), EngineError> {
        let client = self.client().await?;
        let inspect = client.inspect_container(id, None::<InspectContainerOptions>);
        let present = within(READ, inspect).await?.host_config.unwrap_or_default();
        let limit = present.memory.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or_default();
        let cpu_shares = priority::cpu_shares(class).filter(|it| Some(*it) != present.cpu_shares);
        let memory_reservation =
            priority::memory_reservation(class, limit).filter(|it| Some(*it) != present.memory_reservation);
        if cpu_shares.is_none() && memory_reservation.is_none() {
            return Ok(());
        }
        // Docker can pass an absent limit on as 0, which crun takes literally.
        let update = ContainerUpdateBody {
            cpu_shares,
            memory_reservation,
            memory: present.memory,
            memory_swap: present.memory_swap,
            ..ContainerUpdateBody::default()
        };
        within(CHANGE, client.update_container(id, update)).await
    }

    /// Raises a container's memory limit, unless it is at least as high.
    ///
    /// # Errors
    /// Docker does not respond, or refuses.
    pub async fn raise_memory(&self, id: &str, bytes: u64) -> Result<(), EngineError> {
        let client = self.client().await?;
        let inspect = client.inspect_container(id, None::<InspectContainerOptions>);
        let present = within(READ, inspect).await?.host_config.unwrap_or_default().memory;
        let Some(wanted) =
            i64::try_from(bytes).ok().filter(|it| present.is_some_and(|now| (1..*it).contains(&now)))
        else {
            return Ok(());
        };
        let update = ContainerUpdateBody {
            memory: Some(wanted),
            memory_swap: Some(wanted),
            ..ContainerUpdateBody::default()
        };
        within(CHANGE, client.update_container(id, update)).await
    }
}
