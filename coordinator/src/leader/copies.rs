//! Copies images from a host that has them to those that need them, through the leader's spool.

use std::time::Duration;

use muster_core::images::{CopyOrder, copies, needs, unrecorded_pulls};
use muster_core::kinds::WRITER_IMAGE;
use muster_core::state::command::CommandKind;
use muster_model::ids::HostId;
use muster_model::image::query::{Exported, ImageQuery};
use muster_model::image::{IMAGE_MAX, IMAGE_NAMES_MAX, PushState, is_digest};
use muster_model::plan::mark_of;

use super::Leader;
use super::pins::Backoff;
use crate::leader::image_queries::{ask, survey};
use crate::leader::pushes::{Order, Purpose};

const PERIOD: Duration = Duration::from_secs(1);
/// Longest wait for the hosts' inventories.
const SURVEY: Duration = Duration::from_secs(10);
/// Longest time for each of export, upload and distribution.
const STAGE: Duration = Duration::from_secs(1800);

impl Leader {
    pub(super) async fn copy_images(&self) {
        let mut backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(600));
        let mut attempts = 0;
        loop {
            tokio::time::sleep(PERIOD).await;
            let state = self.parts.replica.state();
            // A push may be about to bring what is missing.
            if !state.pins_images() || !self.parts.pushes.under_way().is_empty() {
                continue;
            }
            let pinned: Vec<_> = needs(&state).into_iter().filter_map(|need| need.pinned).collect();
            let inputs = mark_of(&(
                pinned,
                state.format,
                state.next_member,
                self.waiting_for_images(),
                self.images_mark(),
            ));
            if !backoff.is_due(inputs, self.parts.clock.monotonic()) {
                continue;
            }
            let survey = survey(&self.parts, &state, [WRITER_IMAGE.to_owned()].into(), SURVEY).await;
            for pulled in unrecorded_pulls(&state, &survey) {
                self.propose(CommandKind::RecordPull(pulled)).await;
            }
            let orders = copies(&self.parts.replica.state(), &survey);
            drop((state, survey));
            attempts += 1;
            for order in orders {
                let source = &order.from[attempts % order.from.len()];
                match Box::pin(self.copy(&order, source)).await {
                    Ok(()) => {
                        tracing::info!(tags = ?order.tags, hosts = order.to.len(), "image copied between hosts");
                    }
                    Err(error) => tracing::warn!(tags = ?order.tags, %source, error, "image copy failed"),
                }
            }
        }
    }

    async fn copy(&self, order: &CopyOrder, source: &HostId) -> Result<(), String> {
        let parts = &self.parts;
        let export = ImageQuery::Export { fingerprint: order.fingerprint.clone() };
        let Exported { sha256, size } = ask(parts, source, &export, STAGE).await?;
        if !is_digest(&sha256) || !(1..=IMAGE_MAX).contains(&size) {
            return Err(format!("the export is malformed, or larger than {} GiB", IMAGE_MAX >> 30));
        }
        let state = parts.replica.state();
        let hosts =
            order.to.iter().filter_map(|id| Some((id.clone(), state.hosts.get(id)?.name.clone()))).collect();
        drop(state);
        parts.spool.remove(&sha256);
        let push = Order {
            sha256: sha256.clone(),
            size,
            names: order.tags.iter().take(IMAGE_NAMES_MAX).cloned().collect(),
            ids: Vec::new(),
            hosts,
            deadline: 2 * STAGE,
            purpose: Purpose::Copy { fingerprint: order.fingerprint.clone(), source: source.clone() },
        };
        // Without an order the upload is refused, and the agent deletes its export.
        let begun = parts.spool.room(size).and_then(|()| parts.pushes.begin(push, parts.clock.monotonic()));
        let uploaded = ask::<()>(parts, source, &ImageQuery::Upload { sha256: sha256.clone() }, STAGE).await;
        begun?;
        if uploaded.is_err() {
            parts.pushes.arrived(&sha256, false);
        }
        uploaded?;
        loop {
            let view =
                parts.pushes.view(&sha256, size, parts.clock.monotonic()).ok_or("the copy was abandoned")?;
            if view.hosts.iter().all(|host| host.state.is_final()) {
                let failed = view.hosts.iter().find(|host| host.state == PushState::Failed);
                return failed.map_or(Ok(()), |host| Err(format!("{}: {}", host.host, host.text)));
            }
            tokio::time::sleep(super::TICK).await;
        }
    }
}
