//! Sends one member's volumes: consistent passes for a standby, and continuous ones for a move.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use muster_model::ids::MemberId;
use muster_model::plan::{CopyProblem, CopySchedule, CopyStage, SendOrder, Sent};
use muster_model::time::Millis;
use rustix::fs::FileType;

use super::protocol::{Accepted, Request, call};
use super::source::{Activity, Source};
use super::{SPOOL, blocking, rsync};
use crate::shared::{Shared, next_plan};
use crate::storage::copy::scan::{Known, Scan};
use crate::storage::copy::spool;

const POLL: Duration = Duration::from_millis(100);
/// The pause between the passes of a move, and after a failed pass.
const PAUSE: Duration = Duration::from_secs(2);
/// A move has caught up after a live pass this short, or after [`LIVE_PASSES_MAX`] of them.
const SHORT_PASS: Duration = Duration::from_secs(4);
const LIVE_PASSES_MAX: u32 = 4;
/// More settled changes than this are sent before a freeze.
const FROZEN_BYTES_MAX: u64 = 16 << 20;
const FROZEN_FILES_MAX: usize = 200;
/// The time between two freezes is at least this multiple of a freeze.
const REST_FACTOR: u32 = 5;
/// A transfer is abandoned when its receiver has not responded to ping for this long.
const SILENCE_MAX: Millis = Millis::seconds(10);

/// A container can mount the volumes of several members, and one freeze must not end another.
static FREEZE: Mutex<()> = Mutex::new(());

struct Sender {
    shared: Arc<Shared>,
    member: MemberId,
    to: Ipv4Addr,
    known: Arc<Mutex<Known>>,
    sequence: Option<u64>,
    status: Sent,
    /// When the next pass of the standby is due.
    due: Instant,
    /// Those of the present move.
    live_passes: u32,
    sealed: Option<u64>,
}

pub async fn run(shared: Arc<Shared>, member: MemberId, to: Ipv4Addr) {
    let (mut plans, status) = (shared.plans.subscribe(), Sent { to: Some(to), ..Sent::default() });
    let agent = Arc::clone(&shared);
    let mut sender = Sender {
        shared,
        member,
        to,
        known: Arc::default(),
        sequence: None,
        status,
        due: Instant::now(),
        live_passes: 0,
        sealed: None,
    };
    loop {
        let Some(order) =
            plans.borrow_and_update().as_ref().and_then(|plan| plan.copies.send.get(&member).cloned())
        else {
            next_plan(&mut plans, None).await;
            continue;
        };
        let result = tokio::select! {
            result = Box::pin(sender.step(&order)) => result,
            () = until_silent(&agent, to) => Err(CopyProblem::Other("the receiver is unreachable".to_owned())),
        };
        let pause = result.unwrap_or_else(|problem| sender.failed(problem));
        sender.report();
        let changed = plans
            .wait_for(|plan| plan.as_ref().and_then(|plan| plan.copies.send.get(&member)) != Some(&order));
        drop(tokio::time::timeout(pause, changed).await);
    }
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

impl Sender {
    fn report(&self) {
        self.shared.report_copies(|reports| drop(reports.sent.insert(self.member, self.status.clone())));
    }

    fn failed(&mut self, problem: CopyProblem) -> Duration {
        if problem == CopyProblem::OutOfSequence {
            (self.known, self.sequence, self.due) = (Arc::default(), None, Instant::now());
        }
        if self.status.problem.as_ref() != Some(&problem) {
            tracing::warn!(member = %self.member, %problem, "cannot copy the volumes");
        }
        (self.status.problem, self.status.caught_up, self.live_passes) = (Some(problem), false, 0);
        PAUSE
    }

    /// Runs the pass that is due, if any. Returns the time until the next.
    async fn step(&mut self, order: &SendOrder) -> Result<Duration, CopyProblem> {
        rsync::require("member's")?;
        let started = Instant::now();
        let schedule = order.schedule.filter(|_| started >= self.due);
        if order.stage != CopyStage::Moving {
            (self.status.caught_up, self.live_passes) = (false, 0);
        }
        let Some(activity) = self.activity() else { return Ok(POLL) };
        match (order.stage, schedule) {
            (CopyStage::Sealing(seal), _) if self.sealed == Some(seal) => return Ok(Duration::MAX),
            (CopyStage::Sealing(_), _) if !activity.is_stopped() => return Ok(POLL),
            (CopyStage::Sealing(seal), _) => {
                let (source, scan) = self.scan(&activity).await?;
                self.transfer(&source.root, scan, false).await?;
                if self.activity() == Some(activity) {
                    self.commit(started, Some(seal)).await?;
                }
            }
            (CopyStage::Moving, _) if schedule.is_none() || !self.status.caught_up => {
                let (source, scan) = self.scan(&activity).await?;
                self.transfer(&source.root, scan, true).await?;
                self.live_passes += 1;
                self.status.caught_up |=
                    started.elapsed() < SHORT_PASS || self.live_passes >= LIVE_PASSES_MAX;
            }
            (_, Some(schedule)) => self.standby_pass(schedule).await?,
            (_, None) => return Ok(order.schedule.map_or(Duration::MAX, |_| self.due - started)),
        }
        Ok(if self.status.caught_up { PAUSE } else { POLL })
    }

    fn activity(&self) -> Option<Activity> {
        Activity::of(&self.shared.state(), self.member)
    }

    /// Sends as much as possible while the writers run, and freezes them only if files keep changing.
    async fn standby_pass(&mut self, schedule: CopySchedule) -> Result<(), CopyProblem> {
        let every = Duration::from_millis(schedule.every.0);
        for round in 0..=LIVE_PASSES_MAX {
            let (started, Some(activity)) = (Instant::now(), self.activity()) else { break };
            let (source, mut scan) = self.scan(&activity).await?;
            if self.sequence.is_some() && lock(&self.known).is_current(&scan) {
                self.commit(started, None).await?;
                self.due = started + every;
                break;
            }
            let all = scan.changes.len();
            scan.changes.retain(|change| change.is_settled() || change.kind == FileType::Directory);
            let is_quiet = scan.changes.len() == all && scan.changes.iter().all(|change| change.is_settled());
            let is_large = scan.changes.len() > FROZEN_FILES_MAX
                || scan.changes.iter().map(|it| it.bytes).sum::<u64>() > FROZEN_BYTES_MAX;
            // After a failure, the writers are not frozen until the receiver has responded again.
            let is_doubtful = self.sequence.is_none()
                || self.status.problem.as_ref().is_some_and(|it| *it != CopyProblem::FreezeTooLong);
            if round < LIVE_PASSES_MAX && (is_large || round == 0 && (is_quiet || is_doubtful)) {
                self.transfer(&source.root, scan, true).await?;
                continue;
            }
            self.due = started + every;
            return self.frozen_pass(source, activity, Duration::from_millis(schedule.max_freeze.0)).await;
        }
        Ok(())
    }

    async fn frozen_pass(
        &mut self,
        source: Source,
        activity: Activity,
        limit: Duration,
    ) -> Result<(), CopyProblem> {
        let (known, spools) = (Arc::clone(&self.known), self.shared.state_dir().join(SPOOL));
        let (shared, containers) = (Arc::clone(&self.shared), activity.running.clone());
        let announce = move |until: Instant| {
            let state = &mut *shared.state();
            state.frozen_until.retain(|id, _| state.seen.iter().any(|container| container.id == *id));
            state.frozen_until.extend(containers.iter().map(|id| (id.clone(), until)));
        };
        let (directory, started, length, saved) = blocking(move || {
            std::fs::create_dir_all(&spools)?;
            let (directory, _turn) = (tempfile::tempdir_in(spools)?, lock(&FREEZE));
            let started = Instant::now();
            announce(started + limit);
            let freeze = source.writers.freeze(limit)?;
            let saved = scan(&known, &source).and_then(|scan| {
                spool::save(&source.root, &scan.changes, directory.path(), started + limit).map(|()| scan)
            });
            let saved = if freeze.end() { saved } else { Err(CopyProblem::FreezeTooLong) };
            announce(Instant::now());
            Ok((directory, started, started.elapsed(), saved))
        })
        .await?;
        self.status.freeze = Some(length.into());
        // A freeze that fails costs clients as much as one that succeeds.
        self.due = self.due.max(Instant::now() + length * REST_FACTOR * if saved.is_ok() { 1 } else { 12 });
        let result = match saved {
            _ if self.activity() != Some(activity) => {
                Err(CopyProblem::Other("a container started during the pass".to_owned()))
            }
            Ok(scan) => self.transfer(directory.path(), scan, false).await,
            Err(problem) => Err(problem),
        };
        tokio::task::spawn_blocking(|| drop(directory));
        result?;
        self.commit(started, None).await
    }

    async fn scan(&mut self, activity: &Activity) -> Result<(Source, Scan), CopyProblem> {
        let (source, known) =
            (Source::of(&self.shared, self.member, activity).await?, Arc::clone(&self.known));
        let (scan, source) = blocking(move || Ok((scan(&known, &source)?, source))).await?;
        (self.status.bytes, self.status.files) = (scan.bytes, scan.files);
        Ok((source, scan))
    }

    async fn transfer(&mut self, root: &Path, mut scan: Scan, is_live: bool) -> Result<(), CopyProblem> {
        let (bytes, files) = match self.sequence {
            Some(_) if lock(&self.known).is_current(&scan) && self.status.problem.is_none() => return Ok(()),
            Some(_) => (scan.changes.iter().map(|change| change.bytes).sum(), scan.changes.len() as u64),
            None => (scan.bytes, scan.files),
        };
        let (compares, stream) =
            call(self.to, self.member, &Request::Transfer { sequence: self.sequence, bytes, files }).await?;
        // The transfer can take hours, and an earlier failure must not be reported for that long.
        let sending = rsync::send(
            self.shared.state_dir(),
            stream,
            root,
            &scan.changes,
            rsync::Mode { compares, is_live },
        );
        let mut sending = Box::pin(sending);
        match tokio::time::timeout(SHORT_PASS, &mut sending).await {
            Ok(sent) => sent?,
            Err(_) => {
                self.status.problem = None;
                self.report();
                (&mut sending).await?;
            }
        }
        drop(sending);
        let request = Request::Accept { listings: std::mem::take(&mut scan.listings) };
        let (Accepted { sequence, received }, _) = call(self.to, self.member, &request).await?;
        (self.sequence, self.status.problem) = (Some(sequence), None);
        let missing = lock(&self.known).sent(scan, &received, !is_live).filter(|_| !is_live);
        missing.map_or(Ok(()), |path| Err(CopyProblem::Other(format!("{} did not arrive", path.display()))))
    }

    async fn commit(&mut self, as_of: Instant, seal: Option<u64>) -> Result<(), CopyProblem> {
        let sequence = self.sequence.ok_or(CopyProblem::OutOfSequence)?;
        call::<()>(self.to, self.member, &Request::Commit { sequence, age: as_of.elapsed().into(), seal })
            .await?;
        (self.sealed, self.status.problem) = (seal, None);
        Ok(())
    }
}

fn scan(known: &Mutex<Known>, source: &Source) -> Result<Scan, CopyProblem> {
    Ok(lock(known).scan(&source.root, &source.directories, &source.writers.open_files()?)?)
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
