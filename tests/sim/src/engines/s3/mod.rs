//! A model of MinIO: one erasure set over all members' drives, its quorums, formatting, healing, the write delay after a
//! start, and the comparison of configurations. It checks that acknowledged objects stay readable, that the set is formatted
//! once, that an emptied drive is never reused as a new one, and that no planned stop breaks the write quorum.

mod calls;
mod heal;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use muster_model::ids::MemberId;

use super::{Moment, S3, file, runs};
use crate::host::FakeHost;
use crate::plant::Plant;

/// The longest time for which a restarted server refuses writes, in milliseconds.
const WRITE_DELAY_MAX: u64 = 6_000;
/// The range of the time to heal a new drive.
const HEALING: (u64, u64) = (2_000, 8_000);
/// The objects that a stale drive recovers per tick.
const HEALED: usize = 50;

/// The drive of one member.
#[derive(Debug, Clone, Default)]
struct Drive {
    objects: BTreeSet<u32>,
    heals_until: Option<u64>,
}

/// One server.
#[derive(Debug, Clone)]
struct Process {
    host: usize,
    slot: u32,
    at: Ipv4Addr,
    /// The image, command and environment, which servers compare when they start.
    config: String,
    /// It has found enough peers with the same configuration.
    online: bool,
    writable_at: u64,
    stopping: bool,
}

/// The number of servers in `http://store-{1...3}:9000/data1`, or 1 for a plain path.
fn servers(drives: &str) -> usize {
    let last = drives.split_once("{1...").and_then(|(_, rest)| rest.split_once('}'));
    last.and_then(|(last, _)| last.parse().ok()).unwrap_or(1)
}

/// One deployment.
#[derive(Debug, Default)]
pub struct Minio {
    plant: Option<Plant>,
    drives: BTreeMap<MemberId, Drive>,
    slots: BTreeMap<MemberId, u32>,
    processes: BTreeMap<MemberId, Process>,
    formatted: bool,
    had_data: BTreeSet<MemberId>,
    /// The members that were shut down, and are not online again.
    stopped: BTreeSet<MemberId>,
    /// The configuration with which each server last started.
    configs: BTreeMap<MemberId, String>,
    objects: u32,
    hosts: usize,
}

impl Minio {
    pub fn new(plant: Option<Plant>) -> Self {
        Self { plant, ..Self::default() }
    }

    /// The number of drives that may be lost.
    const fn parity(&self) -> usize {
        match self.hosts {
            0 | 1 => 0,
            2 | 3 => 1,
            _ => 2,
        }
    }

    const fn read_quorum(&self) -> usize {
        self.hosts - self.parity()
    }

    const fn write_quorum(&self) -> usize {
        let data = self.read_quorum();
        if data == self.parity() { data + 1 } else { data }
    }

    /// Advances the model by one tick, and returns any broken invariant.
    pub fn tick(&mut self, moment: &mut Moment<'_>) -> Result<(), String> {
        let running = runs(moment.hosts, S3, moment.now);
        if running.is_empty() && self.drives.is_empty() {
            return Ok(());
        }
        // Stops are checked first, against the state that their guards saw. A drive can be lost between a guard and its
        // stop, and nothing can prevent that.
        self.check_stops(moment)?;
        let has_data = |id: &MemberId| {
            moment.hosts.iter().any(|host| host.volumes.get(id).is_some_and(|volume| volume.data))
        };
        let before = self.drives.len();
        self.drives.retain(|id, _| has_data(id));
        self.stopped.retain(|id| has_data(id));
        if self.drives.len() < before {
            self.check_objects()?;
        }
        self.processes.retain(|id, process| {
            running.iter().any(|(member, at)| member == id && *at == process.host && !process.stopping)
        });
        for (member, at) in &running {
            if !self.processes.contains_key(member) {
                self.start(moment, *member, *at);
            }
        }
        self.meet(moment);
        self.format(moment)?;
        self.heal(moment);
        self.put(moment);
        Ok(())
    }

    fn start(&mut self, moment: &mut Moment<'_>, member: MemberId, at: usize) {
        let host = &moment.hosts[at];
        let Some(container) = host.containers.get(&member) else { return };
        let Some(address) = container.seen.addresses.values().next().copied() else { return };
        let rendered = &container.created_from.rendered;
        self.hosts = rendered.command.last().map_or(1, |drives| servers(drives));
        let slot = container.seen.slot.index;
        let process = Process {
            host: at,
            slot,
            at: address,
            config: format!("{} {:?} {:?}", rendered.image, rendered.command, rendered.env),
            online: false,
            writable_at: moment.now + moment.rng.between(500, WRITE_DELAY_MAX),
            stopping: false,
        };
        self.slots.insert(member, slot);
        self.configs.insert(member, process.config.clone());
        self.processes.insert(member, process);
    }

    /// The unfenced peers that a member reaches at the addresses in its `/etc/hosts`.
    fn peers(&self, hosts: &[FakeHost], member: MemberId, now: u64) -> Vec<MemberId> {
        let Some(me) = self.processes.get(&member) else { return Vec::new() };
        let names = file(&hosts[me.host], member, "/etc/hosts");
        let addresses: Vec<Ipv4Addr> =
            names.lines().filter_map(|line| line.split_whitespace().next()?.parse().ok()).collect();
        let refuses = |host: usize, other: Ipv4Addr| {
            self.plant != Some(Plant::LetsIn)
                && (hosts[host].fenced.contains(&other)
                    || hosts[host].agent.plan().is_some_and(|plan| plan.network.shut_out.contains(&other)))
        };
        let near = |other: &Process| {
            addresses.contains(&other.at)
                && super::reach(&hosts[me.host], &hosts[other.host], now)
                && !refuses(me.host, other.at)
                && !refuses(other.host, me.at)
        };
        self.processes.iter().filter(|(id, other)| **id != member && near(other)).map(|(id, _)| *id).collect()
    }

    /// The members whose drives a member reaches, including itself.
    fn reaches(&self, hosts: &[FakeHost], member: MemberId, now: u64) -> Vec<MemberId> {
        let mut all = self.peers(hosts, member, now);
        all.push(member);
        all.retain(|id| self.processes[id].online && self.drives.contains_key(id));
        all
    }

    /// Brings a server online once enough peers have its configuration. It does not compare again later.
    fn meet(&mut self, moment: &Moment<'_>) {
        let waiting: Vec<MemberId> =
            self.processes.iter().filter(|(_, process)| !process.online).map(|(id, _)| *id).collect();
        for member in waiting {
            let config = &self.processes[&member].config;
            let peers = self.peers(moment.hosts, member, moment.now);
            let same = peers.iter().filter(|id| self.processes[id].config == *config).count();
            if same >= (self.hosts - 1) / 2
                && let Some(process) = self.processes.get_mut(&member)
            {
                process.online = true;
                self.stopped.remove(&member);
            }
        }
    }

    /// Formats the set once all servers are present. A new drive in a formatted set starts to heal.
    fn format(&mut self, moment: &mut Moment<'_>) -> Result<(), String> {
        let fresh: Vec<MemberId> = self
            .processes
            .iter()
            .filter(|(id, process)| process.online && !self.drives.contains_key(id))
            .map(|(id, _)| *id)
            .collect();
        let Some(first) = fresh.first().copied() else { return Ok(()) };
        let all = self.peers(moment.hosts, first, moment.now).len() + 1 >= self.hosts;
        let whole_set = fresh.len() >= self.hosts && all;
        if whole_set && self.formatted {
            return Err("the drives were formatted a second time".to_owned());
        }
        for member in fresh {
            let filled = self.reaches(moment.hosts, member, moment.now).len() >= self.read_quorum();
            if !(whole_set || self.formatted && filled) {
                continue;
            }
            if !self.had_data.insert(member) {
                return Err(format!("the emptied drive of member {member} was taken as a new one"));
            }
            let until = moment.now + moment.rng.between(HEALING.0, HEALING.1);
            let heals_until = (!whole_set).then_some(until);
            self.drives.insert(member, Drive { heals_until, ..Drive::default() });
            let host = self.processes[&member].host;
            moment.hosts[host].volumes.entry(member).or_default().data = true;
        }
        self.formatted |= whole_set;
        Ok(())
    }

    /// Copies missing objects to each drive in the background.
    fn heal(&mut self, moment: &Moment<'_>) {
        let lacking = self.drives.iter().filter(|(_, drive)| !self.is_full(drive));
        let lacking: Vec<MemberId> = lacking.map(|(id, _)| *id).collect();
        for member in lacking {
            let near = match self.processes.get(&member) {
                Some(process) if process.online => self.reaches(moment.hosts, member, moment.now),
                _ => continue,
            };
            let due = self.drives[&member].heals_until.is_none_or(|until| until <= moment.now);
            if near.len() < self.read_quorum() || !due {
                continue;
            }
            let copies =
                |object: u32| near.iter().filter(|id| self.drives[id].objects.contains(&object)).count();
            let lacks = (0..self.objects).filter(|object| !self.drives[&member].objects.contains(object));
            let lacks: Vec<u32> = lacks.filter(|object| copies(*object) >= self.read_quorum()).collect();
            let fresh = self.drives[&member].heals_until.is_some();
            let count = if fresh { lacks.len() } else { HEALED };
            if let Some(drive) = self.drives.get_mut(&member) {
                drive.objects.extend(lacks.into_iter().take(count));
                drive.heals_until = None;
            }
        }
    }

    /// Writes one object through the first member that accepts it.
    fn put(&mut self, moment: &Moment<'_>) {
        let members: Vec<MemberId> = self.processes.keys().copied().collect();
        let through =
            members.into_iter().find(|member| self.accepts_writes(moment.hosts, *member, moment.now));
        let Some(through) = through else { return };
        let object = self.objects;
        self.objects += 1;
        for member in self.reaches(moment.hosts, through, moment.now) {
            if let Some(drive) = self.drives.get_mut(&member) {
                drive.objects.insert(object);
            }
        }
    }

    /// Whether a write through this member succeeds.
    fn accepts_writes(&self, hosts: &[FakeHost], member: MemberId, now: u64) -> bool {
        let Some(process) = self.processes.get(&member) else { return false };
        let spared = usize::from(self.plant == Some(Plant::WeakQuorum));
        process.online
            && process.writable_at <= now
            && self.reaches(hosts, member, now).len() + spared >= self.write_quorum()
    }

    /// Whether the drive has every object, and is not healing.
    fn is_full(&self, drive: &Drive) -> bool {
        drive.objects.len() == self.objects as usize && drive.heals_until.is_none()
    }

    /// The number of slots with a matching drive.
    fn count_slots(&self, wanted: impl Fn(&Drive) -> bool) -> usize {
        let drives = self.drives.iter().filter(|(_, drive)| wanted(drive));
        drives.filter_map(|(id, _)| self.slots.get(id)).collect::<BTreeSet<_>>().len()
    }

    /// Checks that every acknowledged object is on a read quorum of drives, reachable or not.
    fn check_objects(&self) -> Result<(), String> {
        let need = self.read_quorum();
        // Usually enough drives are complete, which saves checking each object.
        if self.count_slots(|drive| self.is_full(drive)) >= need {
            return Ok(());
        }
        for object in 0..self.objects {
            let left = self.count_slots(|drive| drive.objects.contains(&object));
            if left < need {
                return Err(format!("object {object} is on {left} drives, {need} are needed to read it"));
            }
        }
        Ok(())
    }

    /// Requests a clean shutdown.
    pub fn stop(&mut self, member: MemberId) {
        if let Some(process) = self.processes.get_mut(&member) {
            process.stopping = true;
        }
    }

    /// Checks that the shutdowns of this tick leave a write quorum, if there was one before.
    fn check_stops(&mut self, moment: &Moment<'_>) -> Result<(), String> {
        let stopping = self.processes.iter().filter(|(_, process)| process.stopping);
        let stopping: Vec<(MemberId, String)> =
            stopping.map(|(id, process)| (*id, process.config.clone())).collect();
        for (member, config) in stopping {
            // An updated server needs peers with its configuration, so the first ones are updated back to back. One of them
            // may have lost its host by now.
            let changed = |id: &MemberId| self.configs.get(id).is_some_and(|other| *other != config);
            let joins = self.processes.values().any(|process| !process.online && process.config != config)
                || self.stopped.iter().any(changed);
            let drives = |without: bool| {
                let others = self.processes.iter().filter(|(_, process)| !process.stopping);
                let near = others.map(|(id, _)| self.reaches(moment.hosts, *id, moment.now));
                let counts = near.map(|near| near.iter().filter(|id| !without || **id != member).count());
                counts.max().unwrap_or(0)
            };
            let (before, after, need) = (drives(false), drives(true), self.write_quorum());
            if before >= need && after < need && !joins {
                return Err(format!(
                    "member {member} was stopped: {after} drives are left, a write needs {need}"
                ));
            }
            if self.drives.contains_key(&member) {
                self.stopped.insert(member);
            }
        }
        Ok(())
    }

    /// Whether every object is on enough other drives.
    pub fn is_redundant(&self, member: MemberId) -> bool {
        let others = self.drives.iter().filter(|(id, _)| **id != member);
        self.hosts > 1
            && self.formatted
            && others.filter(|(_, drive)| self.is_full(drive)).count() >= self.read_quorum()
    }

    pub fn ready(&self, hosts: &[FakeHost], member: MemberId, now: u64) -> bool {
        self.accepts_writes(hosts, member, now)
    }

    /// Why the deployment has not converged, if it has not.
    pub fn missing(&self) -> Option<String> {
        self.check_objects().err().or_else(|| {
            let heals = self.drives.values().any(|drive| drive.heals_until.is_some());
            heals.then(|| "s3: a drive heals".to_owned())
        })
    }
}

#[cfg(test)]
mod tests {
    use muster_agent::container::status::ContainerPhase;

    use super::*;
    use crate::oracle::unfinished;
    use crate::spec::Platform;
    use crate::world::World;

    /// Destroys the data of one of three servers, and stops another `steps` ticks later. Returns whether its guard would
    /// have refused, and the result of the invariant check.
    fn stop_after_a_loss(steps: usize) -> (bool, Result<(), String>) {
        let mut world = World::new(1, 3, None);
        world.apply_spec(Platform::only(S3, 3).spec("good-0", 2));
        while let Some(missing) = unfinished(&world) {
            assert!(world.now < 200_000, "{missing}");
            world.tick().unwrap();
        }
        let servers = world.places(S3);
        let ((lost, there), (member, here)) = (servers[0], servers[1]);
        world.hosts[there].volumes.remove(&lost);
        let container = world.hosts[there].containers.get_mut(&lost).unwrap();
        container.seen.state = ContainerPhase::Stopped { code: 137 };
        for _ in 0..steps {
            world.tick().unwrap();
        }
        let guard = world.hosts[here].agent.member(member).and_then(|plan| plan.asked()).unwrap();
        let refused = world.engines.refused(&world.hosts, here, member, guard, world.now).is_some();
        world.engines.stop(&world.hosts[here].containers[&member], world.now);
        (refused, world.tick())
    }

    #[test]
    fn a_stop_is_checked_against_the_drives_that_its_guard_saw() {
        assert_eq!(stop_after_a_loss(0), (false, Ok(())));
        let (refused, verdict) = stop_after_a_loss(1);
        assert!(refused, "the loss is known by then");
        assert!(verdict.unwrap_err().contains("was stopped"));
    }
}
