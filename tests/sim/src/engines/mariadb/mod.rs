//! A model of MariaDB with Galera: views and quorum, positions, histories (cluster UUIDs), joiners and donors, the row that
//! names the writer, and the supervisor's startup logic. It checks that no acknowledged row is lost, that two components
//! never both acknowledge, and that the database is initialized only once.

mod calls;
mod process;
mod recover;
mod rows;
mod views;

use std::collections::{BTreeMap, BTreeSet};

use muster_agent::container::status::ContainerPhase;
use muster_model::ids::MemberId;

use self::process::{LastView, Process, Stage};
use self::rows::{Row, Rows};
use self::views::Group;
use super::{ARBITRATOR, MARIADB, Moment, file, runs};
use crate::plant::Plant;

/// The silence after which a member is evicted from the view.
const SUSPECT: u64 = 5_000;
/// The time after which a server that lost its primary component is restarted.
const NON_PRIMARY_MAX: u64 = 5_000;
/// How long a bootstrap mark is valid.
const MARK_TTL: u64 = 600_000;
/// The longest time that a restarted member waits for its eviction from the old view.
const EVICTION_WAIT: u64 = 40_000;
/// The durations of initialization, incremental state transfer and full state transfer, in milliseconds.
const INITIALIZATION: u64 = 2_000;
const CATCH_UP: u64 = 1_000;
const COPY: (u64, u64) = (2_000, 6_000);

/// A member's data directory.
#[derive(Debug, Clone, Default)]
struct Disk {
    /// Its position. `None` without a history, or during an incomplete full state transfer.
    at: Option<Row>,
    /// The saved last view, which a clean shutdown removes.
    view: Option<LastView>,
    /// The last view for which it has every row committed before that view.
    complete: Option<u64>,
    /// It was the last member to shut down cleanly.
    last_to_stop: bool,
    /// A bootstrap mark: the position from which the next start may bootstrap the cluster, and when it was set.
    mark: Option<(Row, u64)>,
    /// It was last written without Galera, so it has no position.
    standalone: bool,
}

/// A primary component.
#[derive(Debug, Clone)]
struct View {
    members: Group,
    /// The last row committed before this view.
    begun: Row,
    at: Row,
    missing_since: Option<u64>,
}

#[derive(Debug, Default)]
pub struct Galera {
    plant: Option<Plant>,
    rows: Rows,
    disks: BTreeMap<MemberId, Disk>,
    processes: BTreeMap<MemberId, Process>,
    /// The arbitrators, including stopped ones.
    arbiters: BTreeSet<MemberId>,
    views: BTreeMap<u64, View>,
    last_view: u64,
    histories: u32,
    acknowledged: Option<Row>,
    /// The newest row that every disk has, which no confirmation may lose.
    kept: Option<Row>,
}

impl Galera {
    pub fn new(plant: Option<Plant>) -> Self {
        Self { plant, ..Self::default() }
    }

    /// Advances the model by one tick, and returns any broken invariant.
    pub fn tick(&mut self, moment: &mut Moment<'_>) -> Result<(), String> {
        let mut running = runs(moment.hosts, MARIADB, moment.now);
        running.extend(runs(moment.hosts, ARBITRATOR, moment.now));
        if running.is_empty() && self.disks.is_empty() {
            return Ok(());
        }
        let has_data = |id: &MemberId| {
            let mut remaining = moment.hosts.iter().filter(|host| !host.removed);
            remaining.any(|host| host.volumes.get(id).is_some_and(|volume| volume.data))
        };
        self.disks.retain(|id, _| has_data(id));
        let leaving: Vec<MemberId> =
            self.processes.iter().filter(|(_, process)| process.leaving).map(|(id, _)| *id).collect();
        for member in leaving {
            self.leave(moment, member, &running);
            self.processes.remove(&member);
        }
        self.processes.retain(|id, process| running.contains(&(*id, process.host)));
        for (member, at) in &running {
            if !self.processes.contains_key(member) {
                self.start(moment, *member, *at);
            }
        }
        self.note();
        self.starts(moment)?;
        let groups = self.groups(moment);
        self.split(&groups, moment);
        self.recover(&groups, moment.now);
        self.restart_non_primary(moment);
        self.join(&groups, moment)?;
        self.write(&groups, moment)
    }

    /// Starts a process, in the stage that the supervisor chooses from its configuration and data.
    fn start(&mut self, moment: &Moment<'_>, member: MemberId, at: usize) {
        let host = &moment.hosts[at];
        let Some(container) = host.containers.get(&member) else { return };
        let own = container.seen.addresses.values().next().copied();
        if container.seen.slot.service.as_str() == ARBITRATOR {
            let peers = process::arbitrator_peers(file(host, member, "/muster/garbd.cnf"));
            let process = Process::new(at, moment.now, own, peers, Stage::NonPrimary);
            self.arbiters.insert(member);
            self.processes.insert(member, Process { arbiter: true, ..process });
            return;
        }
        let form = container.seen.first;
        let peers = process::member_peers(file(host, member, "/muster/member.json"));
        let cluster =
            container.created_from.rendered.files.iter().any(|file| file.path == "/muster/peers.cnf");
        let disk = self.disks.get_mut(&member);
        let initializes = disk.is_none() && (form || !cluster);
        if let Some(disk) = disk {
            disk.last_to_stop = false;
            disk.standalone |= !cluster;
            disk.view = disk.view.take().filter(|_| !disk.standalone);
        }
        let stage = match () {
            () if initializes => Stage::Initializing { until: moment.now + INITIALIZATION },
            () if !cluster => Stage::Bootstraps { by_mark: false },
            () => Stage::AwaitsEviction,
        };
        let process = Process { cluster, ..Process::new(at, moment.now, own, peers, stage) };
        self.processes.insert(member, process);
    }

    /// Advances the startup stages: initialization, bootstrap, and the wait for eviction.
    fn starts(&mut self, moment: &mut Moment<'_>) -> Result<(), String> {
        let members: Vec<MemberId> = self.processes.keys().copied().collect();
        for member in members {
            let now = moment.now;
            let (stage, begun) = (self.processes[&member].stage, self.processes[&member].begun);
            match stage {
                Stage::Initializing { until } if until <= now => self.initialize(moment, member)?,
                Stage::Bootstraps { by_mark } => {
                    if by_mark {
                        self.check_bootstrap(moment, member)?;
                    }
                    let at = self.disks.get(&member).and_then(|disk| disk.at);
                    if let Some(at) = at {
                        self.install([member].into(), at, now);
                    }
                }
                Stage::AwaitsEviction if self.is_evicted(moment, member, now - begun >= EVICTION_WAIT) => {
                    let by_mark = self.take_bootstrap_mark(moment, member);
                    if let Some(process) = self.processes.get_mut(&member) {
                        process.stage =
                            if by_mark { Stage::Bootstraps { by_mark } } else { Stage::NonPrimary };
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether no reachable peer still has the member in its view, or the wait has timed out. If so, its saved view is
    /// discarded when a peer has a live view, or when it may lack rows from before the saved one.
    fn is_evicted(&mut self, moment: &Moment<'_>, member: MemberId, late: bool) -> bool {
        let me = &self.processes[&member];
        let views: Vec<u64> = self
            .processes
            .values()
            .filter(|other| other.own.is_some_and(|address| me.peers.contains(&address)))
            .filter(|other| moment.links(me.host, other.host, MARIADB) && other.stage == Stage::Synced)
            .filter_map(|other| other.view)
            .collect();
        let there = |view: &u64| self.views.get(view).is_some_and(|view| view.members.contains(&member));
        if !late && views.iter().any(there) {
            return false;
        }
        if let Some(disk) = self.disks.get_mut(&member) {
            let complete = disk.complete;
            disk.view = disk.view.take().filter(|(id, _)| views.is_empty() && complete == Some(*id));
        }
        true
    }

    /// The supervisor restarts a server that lost its primary component, so that it can recover the saved view with other
    /// restarted members. A server that has never responded keeps waiting.
    fn restart_non_primary(&self, moment: &mut Moment<'_>) {
        for (member, process) in &self.processes {
            let serves_none = process.stage == Stage::NonPrimary && process.responded && !process.arbiter;
            let fell = process.fell.filter(|_| serves_none);
            if fell.is_some_and(|(since, _)| moment.now - since >= NON_PRIMARY_MAX)
                && let Some(container) = moment.hosts[process.host].containers.get_mut(member)
            {
                container.seen.state = ContainerPhase::Stopped { code: 1 };
            }
        }
    }

    /// Consumes the bootstrap mark, and returns whether it is valid: it has not expired, matches the position, and no
    /// reachable peer has a view or is bootstrapping.
    fn take_bootstrap_mark(&mut self, moment: &Moment<'_>, member: MemberId) -> bool {
        let lies = self.plant == Some(Plant::PositionLies);
        let me = &self.processes[&member];
        let begun = self.processes.values().any(|other| {
            let known = other.own.is_some_and(|address| me.peers.contains(&address)) && !other.arbiter;
            let begins = other.view.is_some() || matches!(other.stage, Stage::Bootstraps { .. });
            known && begins && moment.links(me.host, other.host, MARIADB)
        });
        let Some(disk) = self.disks.get_mut(&member) else { return false };
        let marked = disk.mark.take().filter(|(_, since)| !begun && moment.now - since <= MARK_TTL);
        marked.is_some_and(|(mark, _)| Some(mark) == disk.at || lies)
    }

    fn initialize(&mut self, moment: &mut Moment<'_>, member: MemberId) -> Result<(), String> {
        let cluster = self.processes[&member].cluster;
        if cluster && (self.acknowledged.is_some() || self.disks.values().any(|disk| disk.at.is_some())) {
            return Err(format!("member {member} made a second database"));
        }
        self.histories += 1;
        let at = self.rows.start(self.histories, member);
        self.disks.insert(member, Disk { at: Some(at), standalone: !cluster, ..Disk::default() });
        let host = self.processes[&member].host;
        moment.hosts[host].volumes.entry(member).or_default().data = true;
        self.install([member].into(), at, moment.now);
        Ok(())
    }

    /// Checks a bootstrap: no other primary component may exist, and no readable volume may be ahead.
    fn check_bootstrap(&self, moment: &Moment<'_>, member: MemberId) -> Result<(), String> {
        if self.views.values().any(|view| !view.members.is_empty()) {
            return Err(format!("member {member} begins a second cluster"));
        }
        let at = self.disks.get(&member).and_then(|disk| disk.at);
        let kept = |id: &MemberId| {
            let on = moment.hosts.iter().find(|host| host.volumes.contains_key(id));
            on.is_some_and(|host| host.on(moment.now) && host.agent.member(*id).is_some())
        };
        let ahead = self.disks.iter().find(|(id, disk)| {
            let ahead = disk
                .at
                .is_some_and(|theirs| at.is_none_or(|mine| self.rows.seqno(theirs) > self.rows.seqno(mine)));
            **id != member && ahead && kept(id)
        });
        match ahead {
            Some((id, _)) => {
                Err(format!("the cluster begins from member {member} although {id} is ahead of it"))
            }
            None => Ok(()),
        }
    }

    /// Requests a clean shutdown.
    pub fn stop(&mut self, member: MemberId) {
        if let Some(process) = self.processes.get_mut(&member) {
            process.leaving = true;
        }
    }

    /// A clean shutdown hands over the writer role and leaves the view. If a peer does not respond, it looks like a crash to
    /// the others. A server that has never responded ignores the signal, and is killed.
    fn leave(&mut self, moment: &Moment<'_>, member: MemberId, running: &[(MemberId, usize)]) {
        let Some(process) = self.processes.get_mut(&member).filter(|process| process.responded) else {
            return;
        };
        let (from, view) = (process.host, process.view.take());
        if let Some(disk) = self.disks.get_mut(&member) {
            disk.view = None;
        }
        let Some(id) = view else { return };
        let Some(mut view) = self.views.get(&id).cloned() else { return };
        let alive = |other: &MemberId| {
            let process = self.processes.get(other);
            let answers =
                |p: &Process| running.contains(&(*other, p.host)) && moment.links(from, p.host, MARIADB);
            process.is_some_and(|p| answers(p) && p.view == Some(id))
        };
        if view.members.iter().any(|other| *other != member && !alive(other)) {
            return;
        }
        let successor = self.processes.iter().find(|(other, process)| {
            **other != member
                && process.view == Some(id)
                && process.stage == Stage::Synced
                && !process.leaving
        });
        let successor = successor.map(|(other, _)| *other);
        let synced = self.processes[&member].stage == Stage::Synced;
        if synced
            && view.missing_since.is_none()
            && self.rows.writer(view.at) == member
            && let Some(successor) = successor
        {
            view.at = self.rows.write(view.at, successor);
        }
        if let Some(disk) = self.disks.get_mut(&member) {
            if synced {
                disk.at = Some(view.at);
            }
            disk.last_to_stop = synced && view.members.len() == 1;
        }
        let mut members = view.members.clone();
        members.remove(&member);
        self.views.remove(&id);
        if !members.is_empty() {
            self.renew(members, view.at, moment.now);
            if let Some(next) = self.views.get_mut(&self.last_view) {
                next.missing_since = view.missing_since;
            }
        }
    }

    /// Whether at least two other members are synced in a complete view.
    pub fn is_redundant(&self, member: MemberId) -> bool {
        let mut complete = self.views.values().filter(|view| view.missing_since.is_none());
        let Some(view) = complete.next() else { return false };
        let synced = |id: &&MemberId| self.processes.get(id).is_some_and(|p| p.stage == Stage::Synced);
        view.members.iter().filter(synced).filter(|id| **id != member).count() >= 2
    }

    /// Flushes to disk what synced servers have received, which includes every acknowledged row.
    pub fn flush_received(&mut self) {
        for (member, process) in self.processes.iter().filter(|(_, process)| process.stage == Stage::Synced) {
            if let Some(disk) = self.disks.get_mut(member) {
                disk.at = process.at.or(disk.at);
            }
        }
        self.kept = self.acknowledged;
    }

    /// Accepts the loss of acknowledged rows that no remaining disk has. The writer acknowledges before the others apply.
    pub fn accept_mariadb_loss(&mut self) {
        let left = self.disks.values().filter_map(|disk| disk.at).chain(self.kept);
        let left = left.max_by_key(|at| self.rows.seqno(*at));
        self.acknowledged = match (self.acknowledged, left) {
            (Some(last), Some(left)) if self.rows.seqno(left) < self.rows.seqno(last) => Some(left),
            (last, _) => last,
        };
    }

    /// Whether the member is synced, or a running arbitrator.
    pub fn ready(&self, member: MemberId) -> bool {
        self.processes.get(&member).is_some_and(|process| process.arbiter || process.stage == Stage::Synced)
    }

    /// Why the cluster has not converged, if it has not.
    pub fn missing(&self) -> Option<String> {
        let acknowledged = self.acknowledged?;
        let mut views = self.views.values();
        let Some(view) = views.next() else { return Some("mariadb: no component has a majority".to_owned()) };
        if views.next().is_some() {
            return Some("mariadb: two components have a majority".to_owned());
        }
        let strange = |(id, process): &(&MemberId, &Process)| process.arbiter && !view.members.contains(id);
        if self.processes.iter().any(|pair| strange(&pair)) {
            return Some("mariadb: the arbitrator is in no view".to_owned());
        }
        let lacks = view.members.iter().filter(|id| !self.arbiters.contains(id)).find(|id| {
            let at = self.disks.get(id).and_then(|disk| disk.at);
            // The last few rows may not be applied yet.
            at.is_none_or(|at| self.rows.seqno(acknowledged) - self.rows.seqno(at) > 5)
        });
        lacks.map(|id| format!("mariadb: member {id} lacks acknowledged rows"))
    }
}
