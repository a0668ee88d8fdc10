//! The app fills its host's disk. It must stay there, whatever fails meanwhile, until an operator resumes it.

use std::ops::Range;

use muster_agent::container::status::ContainerPhase;
use muster_core::state::OperationKind;
use muster_core::state::command::CommandKind;
use muster_model::ids::MemberId;
use muster_model::observed::{DiskReport, DiskStop, DiskStopCause, FileSystem, MemberSpace};
use muster_model::view::Scheduling;

use super::Run;
use crate::host::FakeHost;
use crate::uses::APP;
use crate::world::{RELIABLE, name};

const GIB: u64 = 1 << 30;
/// In milliseconds.
const FULL_FOR: u64 = 90_000;
/// By then the coordinators have had a report of the fault.
const KNOWN_AFTER: u64 = 20_000;

/// A member that has filled a host's disk. The agent's measurement is modelled.
#[derive(Debug, Clone)]
pub struct FullDisk {
    member: MemberId,
    /// Its stop, with the plan's number of restarts at that time.
    stop: Option<(DiskStop, u64)>,
    /// While the disk rejects writes.
    pub failing: Range<u64>,
}

impl FakeHost {
    /// The stop that the agent maintains. A restart in the plan ends it.
    #[must_use]
    pub fn disk_stop(&self) -> Option<&DiskStop> {
        let (stop, restarts) = self.full_disk.as_ref()?.stop.as_ref()?;
        (self.agent.member(stop.member)?.restarts == *restarts).then_some(stop)
    }

    /// Absent before the fault.
    #[must_use]
    pub fn disk_report(&self, now: u64) -> Option<DiskReport> {
        let disk = self.full_disk.as_ref()?;
        let free = if disk.failing.contains(&now) { 0 } else { 4 * GIB };
        let volumes = 90 * GIB - free;
        Some(DiskReport {
            file_systems: vec![FileSystem {
                bytes: 100 * GIB,
                free,
                reserve: 5 * GIB,
                ..FileSystem::default()
            }],
            members: vec![MemberSpace { member: disk.member, volumes, layer: 0, logs: 0, rate: 0 }],
            stopped: Vec::from_iter(self.disk_stop().cloned()),
            ..DiskReport::default()
        })
    }

    fn stop_for_disk_space(&mut self, now: u64) -> Option<()> {
        let (at, member) = (self.stamp(now), self.full_disk.as_ref()?.member);
        let stop = DiskStop { member, cause: DiskStopCause::Space, at, bytes: 86 * GIB, rate: 100 << 20 };
        self.full_disk.as_mut()?.stop = Some((stop, self.agent.member(member)?.restarts));
        self.containers.get_mut(&member)?.seen.state = ContainerPhase::Stopped { code: 137 };
        Some(())
    }
}

impl Run {
    /// In half of the seeds the stop comes too late, so that the disk rejects writes and the host is taken out of service.
    pub(super) fn fill_disk(&mut self) -> Result<(), String> {
        let (member, at) = *self.world.places(APP).first().ok_or("the app has no member")?;
        let (began, rng) = (self.world.now, &mut self.world.rng);
        let delay = if rng.chance(500) { rng.between(1_000, KNOWN_AFTER - 5_000) } else { 0 };
        let failing = if delay > 0 { began..began + FULL_FOR } else { 0..0 };
        self.world.message_faults = RELIABLE;
        self.world.hosts[at].full_disk = Some(FullDisk { member, stop: None, failing });
        let mut is_stopped = false;
        while self.world.now < began + FULL_FOR {
            let now = self.world.now;
            if now >= began + delay && !is_stopped {
                is_stopped = self.world.hosts[at].stop_for_disk_space(now).is_some();
            }
            self.tick()?;
            if self.world.places(APP) != [(member, at)] {
                return Err(format!("member {member} was replaced after it had filled its host's disk"));
            }
            if is_stopped && self.world.hosts[at].disk_stop().is_none() {
                return Err(format!("member {member} was resumed without an operator"));
            }
            if now >= began + KNOWN_AFTER && self.world.rng.chance(30) {
                self.disturb_full_host(at);
            }
        }
        self.schedule(at, Scheduling::Open);
        self.world.enter(CommandKind::StartOperation {
            service: name(APP),
            kind: OperationKind::Start,
            seen: None,
        });
        Ok(())
    }

    fn disturb_full_host(&mut self, at: usize) {
        let (now, until) = (self.world.now, self.world.now + self.world.rng.between(1_000, 25_000));
        match self.world.rng.below(6) {
            0 => self.world.hosts[at].power_cut(until),
            1 => self.world.hosts[at].isolate(until),
            2 => self.world.hosts[at].restart_agent(now),
            3 => self.world.lose_leader(now + 3_000),
            4 => self.schedule(at, Scheduling::Draining),
            _ => self.schedule(at, Scheduling::Maintenance),
        }
    }

    fn schedule(&mut self, at: usize, scheduling: Scheduling) {
        let host = self.world.hosts[at].id.clone();
        self.world.enter(CommandKind::SetScheduling { host, scheduling, outage: false });
    }
}
