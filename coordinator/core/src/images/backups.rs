//! Which images go into the backup repository, and which come back from it.

use std::collections::BTreeMap;

use muster_model::spec::BACKUP_SERVICE;
use muster_model::time::{Millis, Timestamp};

use super::holders::HostImage;
use super::{CopyOrder, Survey, copies};
use crate::facts::backups::apps_with_images as apps;
use crate::kind::parts::known_name;
use crate::state::State;

/// How long a snapshot waits for the outcome of a deploy.
const ROLLOUT: Millis = Millis::seconds(120);

/// The images that a snapshot of this state refers to: a name for each fingerprint.
#[must_use]
pub fn wanted(state: &State) -> BTreeMap<&str, &str> {
    let images = apps(state).filter_map(|(_, row)| HostImage::at(row, row.revision));
    images.map(|image| (image.fingerprint, image.name)).collect()
}

/// Whether a snapshot holds the images' key. Without it, saved images could not be decrypted after a disaster.
#[must_use]
pub fn is_key_saved(state: &State) -> bool {
    state.platform_backup.has_key(&known_name(BACKUP_SERVICE))
}

/// Whether a deploy has just started. Exporting its image now would slow it down, and it may be rolled back.
#[must_use]
pub fn is_deploying(state: &State, now: Timestamp) -> bool {
    apps(state).any(|(name, row)| {
        let running =
            state.holder(name).filter(|(_, it)| it.kind.is_rollout() && it.needs_operator.is_none());
        row.history.deploy(row.revision).is_some()
            && running.is_some_and(|(_, it)| now.since(it.started) < ROLLOUT)
    })
}

/// The fingerprints of the apps' images that no host reports.
#[must_use]
pub fn lost(state: &State) -> Vec<&str> {
    let images = apps(state).flat_map(|(_, row)| HostImage::of(row));
    images.filter(|image| image.is_lost(state)).map(|image| image.fingerprint).collect()
}

/// Where the [`lost`] images go.
#[must_use]
pub fn restores(state: &State, survey: &Survey) -> Vec<CopyOrder> {
    let (lost, orders) = (lost(state), copies::orders(state, survey).into_iter());
    orders.filter(|order| order.from.is_empty() && lost.contains(&order.fingerprint.as_str())).collect()
}
