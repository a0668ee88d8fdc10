//! Pins the images of revisions that have no pin yet, once every coordinator can store pins.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_core::images::{self, Adoption, Need, Origin};
use muster_core::state::command::CommandKind;
use muster_core::state::{State, registry_of};
use muster_model::ids::Name;
use muster_model::image::pin::Content;
use muster_model::image::query::Pin;
use muster_model::observed::{ContainerState, Refusal};
use muster_model::plan::mark_of;

use super::Leader;
use super::throttle::Throttle;
use crate::leader::image_queries::{resolve, survey};

/// Longest wait for the hosts' inventories, and for a registry.
const SURVEY: Duration = Duration::from_secs(5);
const REGISTRY: Duration = Duration::from_secs(25);
/// Changes within this time are handled together.
const GATHER: Duration = Duration::from_millis(100);

impl Leader {
    pub(super) async fn pin_images(&self) {
        let can_pin = |state: &State| {
            state.pins_images() && state.hosts.keys().any(|host| images::honours_pins(state, host))
        };
        while !can_pin(&self.parts.replica.state()) {
            tokio::time::sleep(super::TICK).await;
        }
        let mut applied = self.parts.consensus.watch_applied();
        let mut throttle = Throttle::new(Duration::from_secs(1), Duration::from_secs(30));
        loop {
            applied.mark_unchanged();
            let state = self.parts.replica.state();
            let waiting = self.waiting_for_images();
            let mut open = images::needs(&state);
            open.retain(|need| {
                let is_local = matches!(need.pinned, Some(Content::Local { .. }));
                !need.is_resolved() || (is_local && waiting.contains(&need.service))
            });
            let names: Vec<(&Name, &String)> = open.iter().map(|need| (&need.service, &need.image)).collect();
            let logins = state.secrets.iter().filter(|(name, _)| registry_of(name).is_some());
            let logins: Vec<_> = logins.map(|(_, row)| row.changed).collect();
            let inputs =
                || mark_of(&(names, logins, state.spec().map(|spec| &spec.images), self.images_mark()));
            if !open.is_empty() && throttle.is_due(inputs(), self.parts.clock.monotonic()) {
                Box::pin(self.pin(&state, open)).await;
            }
            drop(state);
            tokio::time::sleep(GATHER).await;
            drop(tokio::time::timeout(Duration::from_secs(1), applied.changed()).await);
        }
    }

    /// Services with a member whose agent lacks its image.
    pub(super) fn waiting_for_images(&self) -> BTreeSet<Name> {
        let reports: Vec<_> =
            self.parts.sessions.views().into_values().filter_map(|session| session.report).collect();
        let waiting = reports.iter().flat_map(|report| &report.members).filter(|member| {
            matches!(member.state, ContainerState::Refused { why: Refusal::ImageMissing { .. } })
                || matches!(member.successor, Some(Refusal::ImageMissing { .. }))
        });
        waiting.map(|member| member.slot.service.clone()).collect()
    }

    /// Changes when a host connects or its images change.
    pub(super) fn images_mark(&self) -> u64 {
        let sessions = self.parts.sessions.views();
        let held =
            sessions.values().map(|session| (session.number, session.report.as_ref().map(|r| &r.images)));
        mark_of(&held.collect::<Vec<_>>())
    }

    async fn pin(&self, state: &State, open: Vec<Need>) {
        let Some(settings) = state.spec().map(|spec| &spec.images) else { return };
        let survey =
            survey(&self.parts, state, open.iter().map(|need| need.image.clone()).collect(), SURVEY).await;
        if survey.0.is_empty() {
            return;
        }
        let (mut in_registries, mut origins) = (Vec::new(), Vec::new());
        for need in open.iter().filter(|need| !need.is_resolved() || images::is_lost(state, &survey, need)) {
            let origin = match images::adopt(state, &survey, need) {
                Adoption::Running(content) => Origin::Known(content),
                Adoption::Nothing => survey.origin(settings, &need.image, need.pinned.as_ref()),
                Adoption::Wait => continue,
            };
            match origin {
                Origin::Known(content) => self.record(need, content).await,
                Origin::Missing(problem) => {
                    self.record(need, Content::Unresolved { problem: Some(problem) }).await;
                }
                Origin::Registry { .. } => {
                    in_registries.push(need);
                    origins.push(origin);
                }
            }
        }
        let found = resolve(&self.parts, state, settings, origins, REGISTRY).await;
        for (need, found) in in_registries.into_iter().zip(found) {
            self.record(need, found.unwrap_or_else(|problem| Content::Unresolved { problem: Some(problem) }))
                .await;
        }
    }

    /// A failure never replaces a pin, and is stored only when its cause changes.
    async fn record(&self, need: &Need, content: Content) {
        let cause = |content: &Content| match content {
            Content::Unresolved { problem } => problem.as_ref().map(|problem| problem.code),
            Content::Registry { .. } | Content::Local { .. } => None,
        };
        if content.id().is_none()
            && (need.is_resolved() || need.pinned.as_ref().and_then(cause) == cause(&content))
        {
            return;
        }
        let Need { service, image, revision, pinned } = need.clone();
        self.propose(CommandKind::PinImage {
            service,
            revision,
            replaces: pinned,
            pin: Pin { image, content },
        })
        .await;
    }
}
