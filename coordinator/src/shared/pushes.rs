//! Tracks image transfers to hosts. Not replicated: a push that is repeated at a new leader starts again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use muster_model::ids::{HostId, Name};
use muster_model::image::{PushHostView, PushState, PushView};
use muster_proto::agents::{ImageBuild, ImageOffer};
use tokio::sync::Notify;

/// Concurrent downloads by hosts. Bounds the coordinator's memory and bandwidth.
pub const DOWNLOADS_MAX: usize = 4;
/// Pushes that are remembered, and those of one owner that are under way.
const REMEMBERED: usize = 32;
const UNDER_WAY: usize = 2;
/// The time after which an unanswered offer is repeated.
const OFFER_RETRY: Duration = Duration::from_secs(5);
/// The offer is repeated to a downloading host that has been silent for this long.
const DOWNLOAD_RETRY: Duration = Duration::from_secs(15);
/// The same for a host that is loading the image, which can take Docker a long time.
const LOAD_RETRY: Duration = Duration::from_secs(60);
/// How long to wait for a disconnected host. All agents must reconnect after an election.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// A connected, idle host fails if it does not respond within this time. Older agents never respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// A client that has been silent for this long is considered gone.
const IDLE: Duration = Duration::from_secs(120);
/// An upload that is silent for this long blocks no other transfer. Pipelines are often cancelled.
const STALLED: Duration = Duration::from_secs(5);
/// How long the result of a push is kept.
const RESULTS: Duration = Duration::from_secs(600);

/// A request to distribute an archive to hosts.
#[derive(Debug, Clone)]
pub struct Order {
    /// Digest of the archive.
    pub sha256: String,
    /// Size of the archive, in bytes.
    pub size: u64,
    /// Names of the images in the archive.
    pub names: Vec<String>,
    /// The image IDs that Docker may assign to them.
    pub ids: Vec<String>,
    /// The destinations.
    pub hosts: Vec<(HostId, Name)>,
    /// The time after which the push fails.
    pub deadline: Duration,
    /// What hosts do with the archive.
    pub purpose: Purpose,
}

impl Order {
    /// Absent for admins and the leader, who share their pushes.
    fn owner(&self) -> Option<&str> {
        match &self.purpose {
            Purpose::Layers { owner, .. } => owner.as_deref(),
            _ => None,
        }
    }
}

/// What hosts do with an archive.
#[derive(Debug, Clone)]
pub enum Purpose {
    /// Load an operator's image.
    Push,
    /// Verify and load a layered archive.
    Layers {
        /// Set if the caller may create only the order's names. Nobody else can then take part in the push.
        owner: Option<String>,
        /// A deployer's apps, whose images are the only ones that the archive may take layers from.
        apps: Vec<String>,
    },
    /// Load another host's image, and verify its content. Without hosts, only the leader wants the archive.
    Copy {
        /// The content.
        fingerprint: String,
        /// The host that uploads the archive; absent if it comes from the backup repository.
        source: Option<HostId>,
    },
    /// Build an image from it.
    Build(ImageBuild),
}

#[derive(Debug)]
struct Progress {
    name: Name,
    state: PushState,
    bytes: u64,
    text: String,
    /// Since when the host has been connected and not busy with an image.
    free: Duration,
    /// The time of the last message from or to the host.
    last: Option<Duration>,
    /// When it last had a session.
    seen: Duration,
}

#[derive(Debug)]
struct Push {
    order: Order,
    /// The archive is complete and its digest is verified.
    ready: bool,
    /// The leader has yet to take the archive for itself.
    is_awaited: bool,
    expires: Duration,
    /// The time of the client's last request.
    last_request: Duration,
    hosts: BTreeMap<HostId, Progress>,
}

/// The current and recent pushes, by archive digest; cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Pushes {
    all: Arc<Mutex<BTreeMap<String, Push>>>,
    changed: Arc<Notify>,
    /// Notifies all waiters when a part of an archive has been stored.
    pub part_stored: Arc<Notify>,
}

impl Push {
    fn is_over(&self) -> bool {
        !self.is_awaited && self.hosts.values().all(|host| host.state.is_final())
    }

    /// Whether it is an operator's, and is making progress.
    fn is_active(&self, now: Duration) -> bool {
        let is_copy = matches!(self.order.purpose, Purpose::Copy { .. });
        !is_copy && !self.is_over() && now.saturating_sub(self.last_request) < STALLED
    }

    fn join(&mut self, order: Order, now: Duration) {
        self.last_request = now;
        self.expires = now + order.deadline;
        for (id, name) in &order.hosts {
            let host = self.hosts.entry(id.clone()).or_insert_with(|| Progress::new(name, now));
            if host.state == PushState::Failed {
                *host = Progress::new(name, now);
            }
        }
        self.order = order;
    }

    fn fail_if_expired(&mut self, now: Duration) {
        if now >= self.expires {
            self.fail_all("timed out: push the image again with a longer --timeout");
        } else if self.order.owner().is_some() && !self.ready && now.saturating_sub(self.last_request) >= IDLE
        {
            self.fail_all("the upload stopped: push the image again");
        }
    }

    fn fail_all(&mut self, why: &str) {
        self.is_awaited = false;
        for host in self.hosts.values_mut().filter(|host| !host.state.is_final()) {
            host.fail(why);
        }
    }
}

impl Progress {
    fn new(name: &Name, now: Duration) -> Self {
        let state = PushState::Asked;
        Self { name: name.clone(), state, bytes: 0, text: String::new(), free: now, last: None, seen: now }
    }

    fn fail(&mut self, why: &str) {
        self.state = PushState::Failed;
        why.clone_into(&mut self.text);
    }

    fn is_unresponsive(&self, now: Duration) -> bool {
        self.state == PushState::Asked && now.saturating_sub(self.free) >= RESPONSE_TIMEOUT
    }

    fn quiet_for(&self, span: Duration, now: Duration) -> bool {
        self.last.is_none_or(|last| now.saturating_sub(last) >= span)
    }
}

impl Pushes {
    fn all(&self) -> MutexGuard<'_, BTreeMap<String, Push>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns when [`Self::due`] may have new offers.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Whether the push of this archive belongs to `owner`; see [`Purpose::Layers`].
    #[must_use]
    pub fn belongs_to(&self, sha256: &str, owner: Option<&str>) -> bool {
        self.all().get(sha256).is_some_and(|push| push.order.owner() == owner)
    }

    /// Whether [`Self::begin`] would accept an order now.
    ///
    /// # Errors
    /// It has to wait: too many are in progress, or another owner is pushing the same archive.
    pub fn admit(&self, order: &Order, now: Duration) -> Result<(), String> {
        admit(&self.all(), order, now)
    }

    /// Starts a push, or resumes it: hosts that failed are tried again.
    ///
    /// # Errors
    /// As for [`Self::admit`].
    pub fn begin(&self, order: Order, now: Duration) -> Result<(), String> {
        let mut all = self.all();
        admit(&all, &order, now)?;
        self.changed.notify_one();
        let same =
            all.get_mut(&order.sha256).filter(|push| !push.is_over() && push.order.owner() == order.owner());
        if let Some(push) = same {
            push.join(order, now);
            return Ok(());
        }
        if all.len() >= REMEMBERED {
            all.retain(|_, push| !push.is_over());
        }
        let expires = now + order.deadline;
        let is_awaited = order.hosts.is_empty() && matches!(order.purpose, Purpose::Copy { .. });
        let hosts = order.hosts.iter().map(|(id, name)| (id.clone(), Progress::new(name, now))).collect();
        all.insert(
            order.sha256.clone(),
            Push { order, ready: false, is_awaited, expires, last_request: now, hosts },
        );
        Ok(())
    }

    /// Forgets a transfer of the leader's own.
    pub fn forget(&self, sha256: &str) {
        self.all().remove(sha256);
    }

    /// The IDs and fingerprints of the images that operators are sending now.
    #[must_use]
    pub fn arriving(&self, now: Duration) -> BTreeSet<String> {
        self.all()
            .values()
            .filter(|push| push.is_active(now))
            .flat_map(|push| push.order.ids.clone())
            .collect()
    }

    /// The size of the archive with this digest, if its upload is still expected.
    #[must_use]
    pub fn expected(&self, sha256: &str, now: Duration) -> Option<u64> {
        let mut all = self.all();
        let push = all.get_mut(sha256).filter(|push| !push.is_over() && !push.ready)?;
        push.last_request = now;
        Some(push.order.size)
    }

    /// Whether this host was asked to upload the archive.
    #[must_use]
    pub fn is_source(&self, host: &HostId, sha256: &str) -> bool {
        let from_host = |push: &Push| matches!(&push.order.purpose, Purpose::Copy { source, .. } if source.as_ref() == Some(host));
        self.all().get(sha256).is_some_and(from_host)
    }

    /// Records that an archive is complete, and whether its digest matched.
    pub fn arrived(&self, sha256: &str, verified: bool) {
        if let Some(push) = self.all().get_mut(sha256) {
            push.ready = verified;
            self.changed.notify_one();
            if !verified {
                push.fail_all(
                    "the archive that the coordinator received has the wrong checksum: push the image again",
                );
            }
        }
    }

    /// Whether this host may fetch from `offset` on.
    #[must_use]
    pub fn may_fetch(&self, host: &HostId, sha256: &str, offset: u64, now: Duration) -> bool {
        let mut all = self.all();
        let Some(push) = all.get_mut(sha256).filter(|push| push.ready) else { return false };
        let Some(progress) = push.hosts.get_mut(host) else { return false };
        // The load was interrupted and the host no longer has the archive, so it queues for another turn.
        if progress.state == PushState::Loading {
            progress.state = PushState::Wanted;
        }
        if progress.state != PushState::Receiving {
            return false;
        }
        progress.bytes = offset.min(push.order.size);
        progress.last = Some(now);
        true
    }

    /// Records the state that a host reports. A final state never changes.
    pub fn record_state(&self, host: &HostId, sha256: &str, state: PushState, text: &str, now: Duration) {
        let mut all = self.all();
        let Some(progress) = all.get_mut(sha256).and_then(|push| push.hosts.get_mut(host)) else { return };
        let asks_only = matches!(state, PushState::Asked | PushState::Receiving);
        // A late response to an earlier offer must not release the host's download slot.
        let late = state == PushState::Wanted && progress.state != PushState::Asked;
        if progress.state.is_final() || asks_only || late {
            return;
        }
        progress.state = state;
        self.changed.notify_one();
        text.clone_into(&mut progress.text);
        progress.last = Some(now);
    }

    /// The offers to send now to the connected hosts.
    #[must_use]
    pub fn due(&self, connected: &[HostId], now: Duration) -> Vec<(HostId, ImageOffer)> {
        let mut all = self.all();
        let receives = |host: &&Progress| host.state == PushState::Receiving;
        let mut turns = DOWNLOADS_MAX
            .saturating_sub(all.values().flat_map(|push| push.hosts.values()).filter(receives).count());
        let busy = busy(&all);
        let mut offers = Vec::new();
        for push in all.values_mut() {
            push.fail_if_expired(now);
            let offer = |ready| ImageOffer {
                sha256: push.order.sha256.clone(),
                size: push.order.size,
                names: push.order.names.clone(),
                ids: push.order.ids.clone(),
                ready,
                layered: matches!(push.order.purpose, Purpose::Layers { .. }),
                restricted: push.order.owner().is_some(),
                apps: match &push.order.purpose {
                    Purpose::Layers { apps, .. } => apps.clone(),
                    _ => Vec::new(),
                },
                fingerprint: match &push.order.purpose {
                    Purpose::Copy { fingerprint, .. } => fingerprint.clone(),
                    _ => String::new(),
                },
                build: match &push.order.purpose {
                    Purpose::Build(build) => Some(build.clone()),
                    _ => None,
                },
            };
            for (id, host) in &mut push.hosts {
                let here = connected.contains(id);
                if here {
                    host.seen = now;
                }
                if !here || busy.contains(id) {
                    host.free = now;
                }
                if host.is_unresponsive(now) {
                    let why = format!(
                        "its agent does not respond and may be older than the coordinator: check its \
                         version with `muster host show {}`, and see docs/guides/upgrade.md",
                        host.name
                    );
                    host.fail(&why);
                }
                if let Some(ready) = next_offer(host, here, push.ready, turns, now) {
                    turns -= usize::from(host.state == PushState::Wanted);
                    if ready && host.state == PushState::Wanted {
                        host.state = PushState::Receiving;
                    }
                    host.last = Some(now);
                    offers.push((id.clone(), offer(ready)));
                }
            }
        }
        offers
    }

    /// Restarts the hosts' timeouts after an election, to give agents time to reconnect.
    pub fn leads(&self, now: Duration) {
        let mut all = self.all();
        all.values_mut().flat_map(|push| push.hosts.values_mut()).for_each(|host| host.seen = now);
    }

    /// Drops expired results, and returns the digests of complete archives that are no longer needed. Partial archives stay
    /// until the spool expires them, so that a later push can resume.
    #[must_use]
    pub fn over(&self, now: Duration) -> Vec<String> {
        let mut all = self.all();
        // A former leader no longer calls `due`, but must still expire its archives.
        all.values_mut().for_each(|push| push.fail_if_expired(now));
        all.retain(|_, push| now.saturating_sub(push.last_request) < RESULTS || !push.is_over());
        let over = all.values().filter(|push| push.ready && push.is_over());
        over.map(|push| push.order.sha256.clone()).collect()
    }

    /// The digests of the pushes in progress.
    #[must_use]
    pub fn under_way(&self) -> Vec<String> {
        self.all().values().filter(|push| !push.is_over()).map(|push| push.order.sha256.clone()).collect()
    }

    /// The progress of a push, for its client. `received` is the number of bytes uploaded so far.
    #[must_use]
    pub fn view(&self, sha256: &str, received: u64, now: Duration) -> Option<PushView> {
        let mut all = self.all();
        let push = all.get_mut(sha256)?;
        push.last_request = now;
        let hosts = push.hosts.values().map(|host| PushHostView {
            host: host.name.clone(),
            state: host.state,
            bytes: host.bytes,
            text: host.text.clone(),
        });
        let mut hosts: Vec<PushHostView> = hosts.collect();
        hosts.sort_by(|a, b| a.host.cmp(&b.host));
        Some(PushView {
            sha256: push.order.sha256.clone(),
            names: push.order.names.clone(),
            bytes: push.order.size,
            received: if push.ready { push.order.size } else { received },
            hosts,
        })
    }
}

fn admit(all: &BTreeMap<String, Push>, order: &Order, now: Duration) -> Result<(), String> {
    match all.get(&order.sha256).filter(|push| !push.is_over()) {
        Some(push) if push.order.owner() == order.owner() => return Ok(()),
        Some(push) if push.ready || now.saturating_sub(push.last_request) < STALLED => {
            return Err("another operator is pushing the same archive".to_owned());
        }
        _ => {}
    }
    let active = all.values().filter(|push| push.order.owner() == order.owner() && push.is_active(now));
    let others = Vec::from_iter(active.map(|push| push.order.names.join(", ")));
    match others.len() < UNDER_WAY || matches!(order.purpose, Purpose::Copy { .. }) {
        true => Ok(()),
        false => Err(format!("{} are being pushed", others.join(" and "))),
    }
}

/// The hosts that are downloading or loading an image.
fn busy(all: &BTreeMap<String, Push>) -> BTreeSet<HostId> {
    let at_work = |host: &Progress| matches!(host.state, PushState::Receiving | PushState::Loading);
    let hosts = all.values().flat_map(|push| &push.hosts);
    hosts.filter(|(_, host)| at_work(host)).map(|(id, _)| id.clone()).collect()
}

/// `Some(may_download)` if an offer is due for this host. Marks a host that stays disconnected as failed.
fn next_offer(host: &mut Progress, here: bool, ready: bool, turns: usize, now: Duration) -> Option<bool> {
    match host.state {
        PushState::Asked if now.saturating_sub(host.seen) >= RECONNECT_TIMEOUT => {
            host.fail("its agent is not connected: push again when it reconnects");
            None
        }
        // Otherwise it would hold its download slot and the client until the deadline. It blocks nothing before the archive
        // is ready.
        PushState::Wanted | PushState::Receiving | PushState::Loading
            if ready
                && now.saturating_sub(host.seen) >= RESPONSE_TIMEOUT
                && host.quiet_for(RESPONSE_TIMEOUT, now) =>
        {
            host.fail("its agent disconnected: push again when it reconnects");
            None
        }
        _ if !here => None,
        PushState::Asked => host.quiet_for(OFFER_RETRY, now).then_some(false),
        PushState::Wanted => (ready && turns > 0).then_some(true),
        PushState::Receiving => host.quiet_for(DOWNLOAD_RETRY, now).then_some(true),
        PushState::Loading => host.quiet_for(LOAD_RETRY, now).then_some(true),
        PushState::Had | PushState::Loaded | PushState::Failed => None,
    }
}

#[cfg(test)]
#[path = "pushes_tests.rs"]
mod tests;
