//! Watches the host's disks, and stops the member that causes one to run out (ADR 57). It needs no coordinator.

mod meters;
mod report;
mod subjects;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use muster_model::ids::MemberId;
use muster_model::observed::{DiskStop, DiskStopCause, FileSystem};
use muster_model::plan::{Class, MemberPlan};
use muster_model::time::{Millis, Timestamp};
use muster_runtime::clock::next_tick;
use muster_runtime::simulated;
use muster_runtime::tasks::TaskGroup;

use self::meters::{Effort, Meters, Subject};
use self::report::{Rates, rounded};
use self::subjects::Locator;
use crate::container::footprint::Footprint;
use crate::container::runtime::docker::DockerEngine;
use crate::decide::space::{Cause, LimitWatch, Scale, Watch, Writer};
use crate::shared::Shared;
use crate::state::disk_stops::{Outgrowing, StopRecord};
use crate::storage::disk::{Disk, Fill};
use crate::storage::usage::{Tree, Usage};
use crate::storage::writeback::Writeback;

const PERIOD: Duration = Duration::from_millis(250);
const REPORT_PERIOD: Millis = Millis::seconds(10);
/// The members are measured again when this much has been taken.
const CHANGE: Usage = Usage { bytes: 8 << 20, files: 200 };
/// How long measurements stay urgent after the last such change.
const URGENT_FOR: Millis = Millis::seconds(5);
/// The ballast is released after the last growth on a full disk is this old, or its cause has been stopped.
const SETTLED_AFTER: Millis = Millis::seconds(2);
/// The same while an engine outgrows the disk, and would take the ballast before its restriction takes effect.
const RESTRICTED_AFTER: Millis = Millis::seconds(5);
/// Standby copies are only reported, so they are measured slowly.
const COPIES_BUDGET: Duration = Duration::from_millis(1);
const COPIES_REST: Duration = Duration::from_secs(60);

/// Runs until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, docker: Arc<DockerEngine>, group: TaskGroup) -> Result<(), Infallible> {
    let locator = Locator::new(Arc::clone(&shared), docker);
    let rounds = async {
        let mut guard = Guard::default();
        loop {
            simulated::in_place(|| guard.round(&shared, &locator));
            next_tick(PERIOD).await;
        }
    };
    let all =
        futures::future::join4(rounds, locator.follow_containers(), locator.follow_images(), kill(&shared));
    group.token().run_until_cancelled(Box::pin(all)).await;
    Ok(())
}

/// Has Docker kill the stopped members that still run, because their process was not known.
async fn kill(shared: &Shared) {
    loop {
        let running: Vec<String> = {
            let state = shared.state();
            let stopped =
                state.seen.iter().filter(|it| state.host.ledger.disk_stops.contains_key(&it.member));
            stopped.filter(|it| it.running()).map(|it| it.id.clone()).collect()
        };
        futures::future::join_all(running.iter().map(|id| shared.runtime.signal(id, "SIGKILL"))).await;
        next_tick(PERIOD).await;
    }
}

/// One file system.
struct Watched {
    path: PathBuf,
    device: u64,
    disk: Disk,
    fill: Fill,
    bytes: Watch,
    inodes: Watch,
    /// The lowest usage since the members were last measured for a change.
    measured_at: Usage,
    /// When that was.
    changed_at: Timestamp,
}

impl Watched {
    fn open(path: PathBuf) -> Option<Self> {
        let (device, disk) = (path.metadata().ok()?.dev(), Disk::new(&path));
        let (fill, bytes, inodes) = (disk.fill().ok()?, Watch::default(), Watch::default());
        Some(Self {
            path,
            device,
            disk,
            fill,
            bytes,
            inodes,
            measured_at: fill.used(),
            changed_at: Timestamp::default(),
        })
    }

    fn scales(&self) -> (Scale, Scale) {
        (Scale::of_bytes(self.fill.bytes), Scale::of_inodes(self.fill.inodes))
    }

    /// Whether enough has been taken to measure the members again.
    fn has_changed(&mut self) -> bool {
        let (used, low) = (self.fill.used(), self.measured_at);
        let has_changed = used.bytes - low.bytes >= CHANGE.bytes || used.files - low.files >= CHANGE.files;
        let lowest = Usage { bytes: used.bytes.min(low.bytes), files: used.files.min(low.files) };
        self.measured_at = if has_changed { used } else { lowest };
        has_changed
    }

    fn is_near(&self) -> bool {
        let (bytes, inodes) = self.scales();
        self.bytes.is_near(bytes) || self.fill.inodes > 0 && self.inodes.is_near(inodes)
    }

    /// Samples the free space, and returns who must be stopped.
    fn observe(
        &mut self,
        now: Timestamp,
        writers: &[Writer],
        meters: &Meters,
    ) -> Option<(Cause, DiskStopCause)> {
        self.fill = self.disk.fill().ok()?;
        let with = |amount: fn(Usage) -> i64| -> Vec<Writer> {
            let grown = |it: &Writer| amount(meters.grown(it.member, Some(self.device)));
            writers.iter().map(|it| Writer { grown: grown(it), ..*it }).collect()
        };
        let ((bytes, inodes), of_bytes, of_files) = (self.scales(), with(|it| it.bytes), with(|it| it.files));
        let space = self.bytes.observe(now, bytes, self.fill.free, &of_bytes);
        let files = self.inodes.observe(now, inodes, self.fill.free_inodes, &of_files);
        space.map(|it| (it, DiskStopCause::Space)).or_else(|| Some((files?, DiskStopCause::Inodes)))
    }

    fn summary(&self) -> FileSystem {
        FileSystem {
            path: self.path.display().to_string(),
            bytes: self.fill.bytes,
            free: self.fill.free,
            reserve: self.scales().0.reserve,
            inodes_percent: u8::try_from(self.fill.inodes_percent()).unwrap_or(100),
        }
    }
}

#[derive(Default)]
struct Guard {
    /// The first one has the state directory.
    disks: Vec<Watched>,
    meters: Meters,
    limits: BTreeMap<MemberId, LimitWatch>,
    rates: Rates,
    writeback: Writeback,
    copies: Option<Tree>,
    /// When a member was last stopped.
    stopped_at: Timestamp,
    next_report: Timestamp,
}

impl Guard {
    fn round(&mut self, shared: &Shared, locator: &Locator) {
        let plan = shared.state().host.ledger.plan.clone();
        let members = plan.as_ref().map_or(&[][..], |plan| &plan.members);
        if shared.clock.now() >= self.next_report {
            let roots = locator.known().roots.clone();
            self.open_disks(shared, roots);
        }
        if self.disks.is_empty() {
            return;
        }
        let subjects = locator.subjects(members);
        self.measure(shared.clock.now(), &subjects);
        let now = shared.clock.now();
        let causes = self.causes(shared, now, members, &subjects);
        if !causes.is_empty() {
            // The leader stores the first report that has a stop, and then keeps its sizes for up to a minute.
            self.next_report = now;
            self.publish(shared, locator, &subjects);
        }
        for (cause, why) in causes {
            if let Some((member, subject)) =
                members.iter().zip(&subjects).find(|it| it.0.member == cause.member)
            {
                self.act(shared, member, subject, (cause, why));
            }
        }
        self.start_writeback(members);
        self.release_engines(shared, now);
        self.keep_ballast(shared, now);
        if let Some(copies) = &mut self.copies {
            let rest = COPIES_REST.max(Duration::from_millis(copies.total().files.cast_unsigned() * 10));
            copies.advance(Instant::now() + COPIES_BUDGET, rest, UNIX_EPOCH);
        }
        self.publish(shared, locator, &subjects);
    }

    fn open_disks(&mut self, shared: &Shared, docker: Vec<PathBuf>) {
        for path in std::iter::once(shared.state_dir().to_owned()).chain(docker) {
            match Watched::open(path) {
                Some(new) if self.disks.iter().all(|it| it.device != new.device) => self.disks.push(new),
                None if self.disks.is_empty() => return,
                _ => {}
            }
        }
        if self.copies.is_none() {
            self.copies = Tree::open(shared.volumes.copies(), SystemTime::now());
        }
    }

    fn measure(&mut self, now: Timestamp, subjects: &[Subject]) {
        let (mut effort, mut since) = (Effort::Idle, BTreeMap::new());
        for disk in &mut self.disks {
            disk.fill = disk.disk.fill().unwrap_or(disk.fill);
            if disk.has_changed() {
                (effort, disk.changed_at) = (Effort::Changed, now);
            }
            let age = disk.bytes.since(disk.scales().0).map(|at| Duration::from_millis(now.since(at).0));
            since.extend(age.and_then(|age| SystemTime::now().checked_sub(age)).map(|at| (disk.device, at)));
        }
        if self.disks.iter().any(|disk| now.since(disk.changed_at) < URGENT_FOR && disk.is_near()) {
            effort = Effort::Urgent;
        }
        self.meters.measure(subjects, effort, &since);
    }

    /// The members to stop or restrict now. A member without a class is in a plan of an earlier version, and is left alone.
    fn causes(
        &mut self,
        shared: &Shared,
        now: Timestamp,
        members: &[MemberPlan],
        subjects: &[Subject],
    ) -> Vec<(Cause, DiskStopCause)> {
        let (mut writers, mut causes) = (Vec::new(), Vec::new());
        self.limits.retain(|id, _| members.iter().any(|it| it.member == *id));
        for (plan, subject) in members.iter().zip(subjects) {
            let (member, Some(class)) = (plan.member, plan.disk_class()) else { continue };
            let is_exempt = {
                let ledger = &shared.state().host.ledger;
                ledger.disk_stops.contains_key(&member)
                    || ledger.outgrowing.contains_key(&member)
                    || ledger.runs.get(&member).is_some_and(|run| run.finished().is_some())
            };
            let writer = Writer { member, class, grown: self.meters.grown(member, None).bytes, is_exempt };
            let (space, limit) =
                (self.meters.space(subject), plan.disk_limit.filter(|_| class < Class::Engine));
            let rate = self.limits.entry(member).or_default().observe(
                now,
                limit,
                space.volumes + space.layer,
                &writer,
            );
            causes.extend(rate.map(|rate| (Cause { member, class, rate }, DiskStopCause::Limit)));
            writers.push(Writer { is_exempt: is_exempt || rate.is_some(), ..writer });
        }
        causes.extend(self.disks.iter_mut().filter_map(|disk| disk.observe(now, &writers, &self.meters)));
        causes
    }

    /// The record comes before the kill, so that the exit is not taken for a crash. The worker saves it.
    fn act(
        &mut self,
        shared: &Shared,
        member: &MemberPlan,
        subject: &Subject,
        (cause, why): (Cause, DiskStopCause),
    ) {
        let (at, bytes) = (shared.clock.now(), self.meters.space(subject).bytes());
        let mut state = shared.state();
        state.is_saved = false;
        if cause.class == Class::Engine {
            state
                .host
                .ledger
                .outgrowing
                .insert(member.member, Outgrowing { at, free: self.disks[0].fill.free });
            drop(state);
            tracing::warn!(slot = %member.slot, ?why, bytes, cause.rate, "member outgrows the disk");
        } else {
            let (bytes, rate) = (rounded(bytes, 1 << 20), rounded(cause.rate, 1));
            let stop = DiskStop { member: member.member, cause: why, at, bytes, rate };
            state.host.ledger.disk_stops.insert(member.member, StopRecord::new(stop, member));
            drop(state);
            // A graceful stop would let it write on for its whole timeout.
            let is_killed = subject.footprint.as_ref().is_some_and(Footprint::kill);
            tracing::warn!(slot = %member.slot, ?why, bytes, rate, is_killed, "member stopped for disk space");
            self.stopped_at = at;
        }
        self.next_report = at;
        shared.wake.notify_one();
    }

    /// An engine decides itself when its pages are written.
    fn start_writeback(&mut self, members: &[MemberPlan]) {
        let yields = |id| {
            members
                .iter()
                .any(|it| it.member == id && it.disk_class().is_some_and(|class| class < Class::Engine))
        };
        if !self.writeback.is_busy() {
            let files = self.meters.take_appended().filter(|(owner, _)| yields(*owner));
            self.writeback.start(files.map(|(_, file)| file).collect());
        }
    }

    fn release_engines(&mut self, shared: &Shared, now: Timestamp) {
        let (fill, (bytes, inodes)) = (self.disks[0].fill, self.disks[0].scales());
        let mut state = shared.state();
        let ends =
            |mark: &Outgrowing| bytes.releases(*mark, fill.free, now) && inodes.has_room(fill.free_inodes);
        if state.host.ledger.outgrowing.extract_if(.., |_, mark| ends(mark)).count() > 0 {
            (state.is_saved, self.next_report) = (false, now);
            shared.wake.notify_one();
        }
    }

    fn keep_ballast(&self, shared: &Shared, now: Timestamp) {
        let Watched { disk, fill, changed_at, .. } = &self.disks[0];
        let is_outgrown = !shared.state().host.ledger.outgrowing.is_empty();
        let is_settled = now.since(*changed_at) >= if is_outgrown { RESTRICTED_AFTER } else { SETTLED_AFTER };
        if fill.is_exhausted()
            && (is_settled || !is_outgrown && (*changed_at..now).contains(&self.stopped_at))
        {
            disk.release_ballast();
        } else if now >= self.next_report {
            disk.allocate_ballast(*fill);
        }
    }

    fn publish(&mut self, shared: &Shared, locator: &Locator, subjects: &[Subject]) {
        let (now, Watched { disk, fill, .. }) = (shared.clock.now(), &self.disks[0]);
        if now >= self.next_report {
            self.next_report = now.after(REPORT_PERIOD);
            let measured = subjects.iter().filter(|it| self.meters.is_measured(it));
            let mut members: Vec<_> = measured.map(|it| self.meters.space(it)).collect();
            self.rates.complete(now, &mut members);
            let copies = self.copies.as_ref().map_or(0, |it| it.total().bytes.cast_unsigned());
            let (images, encryption) = (locator.known().image_bytes, disk.encryption());
            let file_systems = self.disks.iter().map(Watched::summary).collect();
            let mut state = shared.state();
            state.disk_space = Some(report::build(&state, file_systems, members, (copies, images)));
            state.facts.encryption = encryption;
            (state.facts.disk_bytes, state.facts.disk_free_percent) = (fill.bytes, fill.free_percent());
            shared.changed.notify_one();
        }
        if std::mem::replace(&mut shared.state().gates.disk_full, fill.full()) != fill.full() {
            shared.wake.notify_one();
        }
        shared.say("disk", disk.condition(*fill).into_iter().collect());
    }
}
