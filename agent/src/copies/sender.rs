//! Decides when one member's volumes are sent: consistent passes for a standby, and continuous ones for a move.

use std::convert::Infallible;
use std::mem::discriminant;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use muster_model::ids::MemberId;
use muster_model::observed::Impairment;
use muster_model::plan::{
    COPY_PORT, CopyProblem, CopyProgress, CopySchedule, CopyStage, HostPlan, SendOrder, Sent,
};
use muster_model::time::Millis;
use rustix::fs::FileType;

use super::capture::{Capture, Reader};
use super::link::{AtRest, Link};
use super::source::{Activity, Source};
use super::{blocking, rsync};
use crate::container::writers::Writers;
use crate::shared::{Shared, next_plan};
use crate::storage::copy::encode::Meter;
use crate::storage::copy::scan::{Scan, Scope};

const POLL: Duration = Duration::from_millis(50);
/// The pause between the passes of a move, and after a failure that has lasted.
const PAUSE: Duration = Duration::from_secs(2);
/// A failure that may be transient is retried after this pause. It is reported once it has lasted for [`PATIENCE`].
const RETRY: Duration = Duration::from_millis(200);
const PATIENCE: Duration = Duration::from_secs(8);
/// A move has caught up after a live pass this short, or after [`LIVE_PASSES_MAX`] of them.
const SHORT_PASS: Duration = Duration::from_secs(4);
const LIVE_PASSES_MAX: u32 = 4;
/// More whole files than this are sent before a freeze.
const FROZEN_BYTES_MAX: u64 = 8 << 20;
const FROZEN_FILES_MAX: usize = 200;
/// The time between two freezes, or two scans without inotify, is at least this multiple of one.
const REST_FACTOR: u32 = 5;
/// A short interval is stretched to this multiple of a pass's work on the source, but not beyond [`STRETCHED_MAX`].
const STRETCH_FACTOR: u32 = 25;
const STRETCHED_MAX: Duration = Duration::from_secs(2);
/// Each change of a report is a Raft entry, so sizes and freezes are reported at this interval, and progress at the other.
const FIGURES_EVERY: Duration = Duration::from_secs(20);
const PROGRESS_EVERY: Duration = Duration::from_secs(4);
/// A transfer is abandoned when its receiver has not responded to ping for this long.
const SILENCE_MAX: Millis = Millis::seconds(10);

struct Sender {
    shared: Arc<Shared>,
    member: MemberId,
    link: Link,
    /// The processes of the last activity, which saves a request to Docker in each pass.
    writers: Option<(Activity, Writers)>,
    status: Sent,
    reported: Instant,
    failing_since: Option<Instant>,
    /// When the next pass of the standby is due.
    due: Instant,
    /// When the writers have had their rest after a freeze.
    rested: Instant,
    /// Those of the present move.
    live_passes: u32,
    sealed: Option<u64>,
}

pub async fn run(shared: Arc<Shared>, member: MemberId, to: Ipv4Addr) {
    let mut plans = shared.plans.subscribe();
    let mut sender = Sender {
        link: Link::new(shared.state_dir(), member, (to, COPY_PORT).into()),
        shared: Arc::clone(&shared),
        member,
        writers: None,
        status: Sent { to: Some(to), ..Sent::default() },
        reported: Instant::now(),
        failing_since: None,
        due: Instant::now(),
        rested: Instant::now(),
        live_passes: 0,
        sealed: None,
    };
    let order_in = |plan: &Option<Arc<HostPlan>>| plan.as_ref()?.copies.send.get(&member).cloned();
    loop {
        let Some(order) = order_in(&plans.borrow_and_update()) else {
            next_plan(&mut plans, None).await;
            continue;
        };
        let (meter, is_established) = (sender.link.restart(order.patches), sender.link.is_established());
        let shows_progress = order.patches && (order.stage != CopyStage::Standby || !is_established);
        // A last pass waits for no other, unless abandoning that would mean comparing all files.
        let is_superseded = |plan: &Option<Arc<HostPlan>>| {
            order_in(plan)
                .is_some_and(|new| new.stage != order.stage && (is_sealing(&new) || is_sealing(&order)))
        };
        let result = tokio::select! {
            result = Box::pin(sender.step(&order)) => result,
            () = until_silent(&shared, to) => Err(CopyProblem::Other("the receiver is unreachable".to_owned())),
            () = async { drop(plans.wait_for(is_superseded).await) }, if order.patches && is_established => continue,
            never = report_progress(&shared, member, &meter, shows_progress) => match never {},
        };
        meter.is_cancelled.store(true, Ordering::Relaxed);
        let pause = result.unwrap_or_else(|problem| sender.failed(problem, &order));
        sender.report();
        let changed = plans.wait_for(|plan| order_in(plan).as_ref() != Some(&order));
        drop(tokio::time::timeout(pause, changed).await);
    }
}

const fn is_sealing(order: &SendOrder) -> bool {
    matches!(order.stage, CopyStage::Sealing(_))
}

async fn until_silent(shared: &Shared, to: Ipv4Addr) {
    let plan = shared.plans.borrow().clone();
    let peer = plan
        .as_ref()
        .and_then(|plan| plan.network.mesh.as_ref()?.peers.iter().find(|peer| peer.address == to));
    let mut silences = shared.peers.silences.subscribe();
    drop(
        silences
            .wait_for(|all| peer.and_then(|peer| all.get(&peer.host)).is_some_and(|it| *it >= SILENCE_MAX))
            .await,
    );
}

/// A transfer can take hours, and an earlier failure must not be reported for that long.
async fn report_progress(shared: &Shared, member: MemberId, meter: &Meter, is_shown: bool) -> Infallible {
    tokio::time::sleep(PROGRESS_EVERY / 2).await;
    let mut before = 0;
    loop {
        let (done, total) = (meter.done.load(Ordering::Relaxed), meter.total.load(Ordering::Relaxed));
        shared.report_copies(|reports| {
            if let Some(sent) = reports.sent.get_mut(&member).filter(|_| total > 0) {
                sent.problem.take_if(|_| before > 0 && done > before);
                sent.progress = is_shown.then_some(CopyProgress { done, total });
            }
        });
        before = done;
        tokio::time::sleep(PROGRESS_EVERY).await;
    }
}

impl Sender {
    fn report(&mut self) {
        let essence = |sent: &Sent| {
            let problem = sent.problem.as_ref().map(discriminant);
            (problem, sent.caught_up, sent.progress, sent.files > 0, sent.freeze.is_some())
        };
        self.shared.report_copies(|reports| {
            let is_known = reports.sent.get(&self.member).map(essence) == Some(essence(&self.status));
            if !is_known || self.reported.elapsed() >= FIGURES_EVERY {
                reports.sent.insert(self.member, self.status.clone());
                self.reported = Instant::now();
            }
        });
    }

    fn succeeded(&mut self) {
        (self.status.problem, self.failing_since) = (None, None);
    }

    fn failed(&mut self, problem: CopyProblem, order: &SendOrder) -> Duration {
        if problem == CopyProblem::OutOfSequence {
            self.link.start_over();
            self.due = Instant::now();
        }
        (self.writers, self.status.caught_up, self.live_passes) = (None, false, 0);
        let is_transient = matches!(problem, CopyProblem::OutOfSequence | CopyProblem::Other(_));
        if self.failing_since.get_or_insert_with(Instant::now).elapsed() < PATIENCE && is_transient {
            tracing::debug!(member = %self.member, %problem, "repeating a pass");
            self.due = self.rested;
            return RETRY;
        }
        if self.status.problem.as_ref() != Some(&problem) {
            tracing::warn!(member = %self.member, %problem, "cannot copy the volumes");
        }
        self.status.problem = Some(problem);
        if is_sealing(order) && is_transient { RETRY } else { PAUSE }
    }

    /// Runs the pass that is due, if any. Returns the time until the next.
    async fn step(&mut self, order: &SendOrder) -> Result<Duration, CopyProblem> {
        rsync::require("member's")?;
        let started = Instant::now();
        // A takeover is imminent, and this host cannot store the plan that orders its last pass.
        if self.shared.state().disk.fault().is_some_and(|(cause, _)| cause == Impairment::DiskFailing) {
            self.due = self.due.min(self.rested.max(started + PAUSE));
        }
        let schedule = order.schedule.filter(|_| started >= self.due);
        if order.stage != CopyStage::Moving {
            (self.status.caught_up, self.live_passes) = (false, 0);
        }
        let Some(activity) = self.activity() else { return Ok(POLL) };
        match (order.stage, schedule) {
            (CopyStage::Sealing(seal), _) if self.sealed == Some(seal) => return Ok(Duration::MAX),
            (CopyStage::Sealing(_), _) if !activity.is_stopped() => {}
            (CopyStage::Sealing(seal), _) => {
                self.begin_seal(seal).await;
                let (source, scan) = self.scan(&activity, Scope::All).await?;
                let (shared, member) = (Arc::clone(&self.shared), self.member);
                let holds =
                    Box::new(move || Activity::of(&shared.state(), member).as_ref() == Some(&activity));
                let at_rest = AtRest { as_of: started, seal: Some(seal), holds };
                self.sealed = self.link.send(&source.root, scan, Some(at_rest)).await?.then_some(seal);
                self.succeeded();
            }
            (CopyStage::Moving, _) if schedule.is_none() || !self.status.caught_up => {
                let (source, scan) = self.scan(&activity, Scope::Routine).await?;
                self.link.send(&source.root, scan, None).await?;
                self.succeeded();
                self.live_passes += 1;
                self.status.caught_up |=
                    started.elapsed() < SHORT_PASS || self.live_passes >= LIVE_PASSES_MAX;
            }
            (_, Some(schedule)) => self.standby_pass(schedule, order.patches).await?,
            (_, None) => return Ok(order.schedule.map_or(Duration::MAX, |_| PAUSE.min(self.due - started))),
        }
        let until_due = order.schedule.map_or(PAUSE, |_| self.due.saturating_duration_since(Instant::now()));
        Ok(if self.status.caught_up { until_due.clamp(POLL, PAUSE) } else { POLL })
    }

    /// Without this record the volumes only stay kept data, so a faulty disk must not delay the pass for it.
    async fn begin_seal(&self, seal: u64) {
        if self.shared.state().disk.fault().is_some() {
            return;
        }
        let (volumes, member, now) = (self.shared.volumes.clone(), self.member, self.shared.clock.now());
        if let Err(error) = blocking(move || Ok(volumes.begin_seal(member, seal, now)?)).await {
            tracing::debug!(%member, %error, "cannot record the last pass");
        }
    }

    fn activity(&self) -> Option<Activity> {
        Activity::of(&self.shared.state(), self.member)
    }

    /// Sends as much as possible while the writers run, and freezes them only if files keep changing.
    async fn standby_pass(&mut self, schedule: CopySchedule, patches: bool) -> Result<(), CopyProblem> {
        let every = Duration::from_millis(schedule.every.0);
        self.sealed = None;
        for round in 0..=LIVE_PASSES_MAX {
            let (started, Some(activity)) = (Instant::now(), self.activity()) else { break };
            let (source, mut scan) = self.scan(&activity, Scope::Routine).await?;
            let (is_first, scanning) = (!self.link.is_established(), started.elapsed());
            let rest = if scan.is_watched { stretched(scanning) } else { scanning * (REST_FACTOR + 1) };
            let due = started + every.max(rest);
            if !is_first && scan.changes.is_empty() {
                self.link.send(&source.root, scan, Some(AtRest::since(started))).await?;
                self.due = due;
                self.succeeded();
                break;
            }
            // Sending a file that is being written is useful only if the rest can follow as a patch.
            let unsettled = scan.changes.extract_if(.., |change| {
                !(change.is_settled() || change.kind == FileType::Directory || patches && !change.has_links)
            });
            let unsettled: Vec<_> = unsettled.collect();
            let (bytes, files) = self.link.whole(&scan.changes).await;
            // After a failure, the writers are not frozen until the receiver has responded again.
            let is_doubtful = round == 0 && self.failing_since.is_some();
            let is_large = bytes > FROZEN_BYTES_MAX || files > FROZEN_FILES_MAX;
            if is_first || round < LIVE_PASSES_MAX && (is_large || is_doubtful) {
                self.link.send(&source.root, scan, None).await?;
                if is_first {
                    break;
                }
                continue;
            }
            scan.changes.extend(unsettled);
            scan.changes.sort_by(|a, b| a.path.cmp(&b.path));
            self.link.fetch_digests(&scan.changes).await?;
            self.due = due;
            let capture = self.capture(source, (scan, started), &activity, schedule).await?;
            if self.activity() != Some(activity) {
                return Err(CopyProblem::Other("a container started during the pass".to_owned()));
            }
            self.link.send_capture(capture).await?;
            self.succeeded();
            break;
        }
        Ok(())
    }

    async fn capture(
        &mut self,
        source: Source,
        (scan, scanned): (Scan, Instant),
        activity: &Activity,
        schedule: CopySchedule,
    ) -> Result<Capture, CopyProblem> {
        let (shared, containers) = (Arc::clone(&self.shared), activity.running.clone());
        let (started, limit) = (Instant::now(), Duration::from_millis(schedule.max_freeze.0));
        let read = self.link.with(move |known, meter| {
            let (source, state) = (&source, shared.state_dir());
            if let Some(capture) =
                (Reader { known: &mut *known, source, state, meter }).between_writes(scan, scanned)?
            {
                return Ok((None, Ok(capture)));
            }
            let (length, capture) = Reader { known, source, state, meter }.frozen(limit, |until| {
                let state = &mut *shared.state();
                state.frozen_until.retain(|id, _| state.seen.iter().any(|container| container.id == *id));
                state.frozen_until.extend(containers.iter().map(|id| (id.clone(), until)));
            });
            Ok((Some(length), capture))
        });
        let (freeze, capture) = read.await?;
        self.status.freeze = freeze.map(Millis::from).or(self.status.freeze);
        let work = freeze.unwrap_or_else(|| started.elapsed());
        // A freeze that fails costs clients as much as one that succeeds.
        self.rested = Instant::now() + work * REST_FACTOR * if capture.is_ok() { 1 } else { 12 };
        self.due = self.due.max(self.rested).max(scanned + stretched(work));
        capture
    }

    async fn scan(&mut self, activity: &Activity, scope: Scope) -> Result<(Source, Scan), CopyProblem> {
        let writers = match self.writers.take().filter(|(known, _)| known == activity) {
            Some((_, writers)) => writers,
            None => activity.writers(&self.shared).await?,
        };
        self.writers = Some((activity.clone(), writers.clone()));
        let source = Source::of(&self.shared, self.member, writers).await?;
        let (scan, source) = self.link.with(move |known, _| Ok((source.scan(known, scope)?, source))).await?;
        (self.status.bytes, self.status.files) = (scan.bytes, scan.files);
        self.report();
        Ok((source, scan))
    }
}

fn stretched(work: Duration) -> Duration {
    STRETCHED_MAX.min(work * STRETCH_FACTOR)
}
