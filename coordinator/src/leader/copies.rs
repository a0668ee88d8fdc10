//! Copies images from a host that has them to those that need them, through the leader's spool.

use std::time::Duration;

use muster_core::images::{CopyOrder, copies, needs, unrecorded_pulls};
use muster_core::kinds::WRITER_IMAGE;
use muster_core::state::Host;
use muster_core::state::command::CommandKind;
use muster_model::ids::HostId;
use muster_model::image::query::{Exported, ImageQuery};
use muster_model::image::{IMAGE_MAX, IMAGE_NAMES_MAX, PushState, is_digest};
use muster_model::plan::mark_of;
use muster_runtime::clock::next_tick;

use super::Leader;
use super::throttle::Throttle;
use crate::leader::image_queries::{ask, survey};
use crate::shared::Parts;
use crate::shared::pushes::{Order, Purpose};

const PERIOD: Duration = Duration::from_secs(1);
/// Longest wait for the hosts' inventories.
pub(super) const SURVEY: Duration = Duration::from_secs(10);
/// Longest time for each of export, upload and distribution.
pub(super) const STAGE: Duration = Duration::from_secs(1800);

/// An archive that the leader has ordered into its spool. Dropping it ends the transfer.
pub(super) struct Spooled<'a> {
    parts: &'a Parts,
    pub archive: Exported,
}

impl Drop for Spooled<'_> {
    fn drop(&mut self) {
        self.parts.pushes.forget(&self.archive.sha256);
        self.parts.spool.remove(&self.archive.sha256);
    }
}

impl Leader {
    pub(super) async fn copy_images(&self) {
        let mut throttle = Throttle::new(Duration::from_secs(5), Duration::from_secs(600));
        let mut attempts = 0;
        loop {
            next_tick(PERIOD).await;
            let state = self.parts.replica.state();
            if !state.pins_images() {
                continue;
            }
            let arriving = self.parts.pushes.arriving(self.parts.clock.monotonic());
            let pinned: Vec<_> = needs(&state).into_iter().filter_map(|need| need.pinned).collect();
            let is_arriving = |id: &&str| arriving.contains(*id);
            let inputs = mark_of(&(
                &pinned,
                Vec::from_iter(pinned.iter().filter_map(|content| content.id().filter(is_arriving))),
                Vec::from_iter(state.hosts.values().map(|host| &host.facts.fingerprints)),
                state.format,
                state.next_member,
                self.waiting_for_images(),
                self.images_mark(),
            ));
            if !throttle.is_due(inputs, self.parts.clock.monotonic()) {
                continue;
            }
            let survey = survey(&self.parts, &state, [WRITER_IMAGE.to_owned()].into(), SURVEY).await;
            for pulled in unrecorded_pulls(&state, &survey) {
                self.propose(CommandKind::RecordPull(pulled)).await;
            }
            let orders = copies(&self.parts.replica.state(), &survey);
            drop((state, survey));
            attempts += 1;
            for order in orders.into_iter().filter(|order| !arriving.contains(&order.fingerprint)) {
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
        let _exporting = self.exporting.lock().await;
        self.distribute(&self.export_from(order, source).await?).await
    }

    /// Has a host upload an image. It stops when that host fails, because a failover may need the next copy.
    pub(super) async fn export_from(
        &self,
        order: &CopyOrder,
        source: &HostId,
    ) -> Result<Spooled<'_>, String> {
        let upload = async {
            let export = ImageQuery::Export { fingerprint: order.fingerprint.clone() };
            let archive: Exported = ask(&self.parts, source, &export, STAGE).await?;
            let upload = ImageQuery::Upload { sha256: archive.sha256.clone() };
            // Without an order the upload is refused, and the agent deletes its export.
            let spooled = self.spool(order, archive, Some(source.clone()));
            let uploaded = ask::<()>(&self.parts, source, &upload, STAGE).await;
            spooled.and_then(|spooled| uploaded.map(|()| spooled))
        };
        let failure = async {
            while self.parts.replica.state().hosts.get(source).is_some_and(Host::is_up) {
                tokio::time::sleep(PERIOD).await;
            }
        };
        tokio::select! {
            spooled = upload => spooled,
            () = failure => Err("the host that has the image is down".to_owned()),
        }
    }

    /// Makes room for an archive, which goes to the order's hosts once it is complete.
    pub(super) fn spool(
        &self,
        order: &CopyOrder,
        archive: Exported,
        source: Option<HostId>,
    ) -> Result<Spooled<'_>, String> {
        let (parts, state) = (&self.parts, self.parts.replica.state());
        if !is_digest(&archive.sha256) || !(1..=IMAGE_MAX).contains(&archive.size) {
            return Err(format!("the export is malformed, or larger than {} GiB", IMAGE_MAX >> 30));
        }
        parts.spool.remove(&archive.sha256);
        parts.spool.room(archive.size)?;
        let push = Order {
            sha256: archive.sha256.clone(),
            size: archive.size,
            names: order.tags.iter().take(IMAGE_NAMES_MAX).cloned().collect(),
            ids: Vec::new(),
            hosts: order
                .to
                .iter()
                .filter_map(|id| Some((id.clone(), state.hosts.get(id)?.name.clone())))
                .collect(),
            deadline: 2 * STAGE,
            purpose: Purpose::Copy { fingerprint: order.fingerprint.clone(), source },
        };
        parts.pushes.begin(push, parts.clock.monotonic()).map(|()| Spooled { parts, archive })
    }

    /// Waits until each host that is up has loaded the archive, or has failed to.
    pub(super) async fn distribute(&self, Spooled { parts, archive }: &Spooled<'_>) -> Result<(), String> {
        loop {
            let view = parts.pushes.view(&archive.sha256, archive.size, parts.clock.monotonic());
            let (mut hosts, state) = (view.ok_or("the copy was abandoned")?.hosts, parts.replica.state());
            hosts.retain(|one| state.hosts.values().any(|host| host.name == one.host && host.is_up()));
            if hosts.iter().all(|host| host.state.is_final()) {
                let failed = hosts.iter().find(|host| host.state == PushState::Failed);
                return failed.map_or(Ok(()), |host| Err(format!("{}: {}", host.host, host.text)));
            }
            tokio::time::sleep(super::TICK).await;
        }
    }
}
