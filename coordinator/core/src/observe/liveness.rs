//! Tracks heartbeats on the leader, and the length of outages on every coordinator.
//! Only transitions become commands; heartbeats never enter Raft.

use std::collections::BTreeMap;

use muster_model::ids::{BootId, HostId, LogIndex};
use muster_model::observed::Impairment;
use muster_model::plan::{FENCING, PARTIAL_FAILURES_FEATURE};
use muster_model::spec::Detection;
use muster_model::time::{Millis, Timestamp};
use muster_model::view;

use super::impairment::Probation;
use super::soundness::{Evidence, History, Witness};
use super::symptom::{Symptom, Vitals};
use crate::facts::{impaired, mass_failure_hold};
use crate::state::command::{Command, CommandKind};
use crate::state::format::{FORMAT_4, FORMAT_5};
use crate::state::{Host, Liveness, Member, Silence, State};

/// Silence after which a host is shown as *suspect*; nothing moves because of it.
pub const SUSPECT_AFTER: Millis = Millis(1_500);

/// Time without a response to ping after which a host that is down is [`Silence::Unreachable`].
const UNREACHABLE_AFTER: Millis = Millis::seconds(1);
/// Time that every agent has to reach a new leader, whatever the others report about its host.
const RECONNECT: Millis = Millis::seconds(1);
/// Time for the mesh to follow after a host's heartbeats have resumed. WireGuard repeats a handshake every 5 s.
const MESH_GRACE: Millis = Millis::seconds(15);

/// A copy of the state in which no host has been down since before `at`. `None` if nothing changes.
#[must_use]
pub fn down_since(state: &State, at: Timestamp) -> Option<State> {
    let earlier = |host: &Host| !host.is_up() && host.since < at;
    state.hosts.values().any(earlier).then(|| {
        let mut doubted = state.clone();
        doubted.hosts.values_mut().filter(|host| earlier(host)).for_each(|host| host.since = at);
        doubted
    })
}

/// A copy of the state in which the members' durations count from `at`, the start of this leader's term, because its clock
/// may be ahead of its predecessors'. Start times are kept, because they are compared with other log times. `None` if
/// nothing changes.
#[must_use]
pub fn seen_since(state: &State, at: Timestamp) -> Option<State> {
    let earlier = |row: &Member| row.observed_at < at;
    state.members.values().any(earlier).then(|| {
        let mut seen = state.clone();
        for row in seen.members.values_mut() {
            row.observed_at = row.observed_at.max(at);
            if let Some(start) = &mut row.last_start {
                start.counts_from = at;
            }
        }
        seen
    })
}

/// The usual upper bound on the time until all coordinators have applied an entry.
const REPLICATION_DELAY: Millis = Millis::seconds(2);

/// Measures how long hosts have been down on this coordinator's own clock, across leader changes.
///
/// Log time cannot measure this: it jumps whenever a new leader's clock is ahead of the previous one's.
#[derive(Debug, Clone, Default)]
pub struct Outages {
    /// For each host that is down: since when in log time, and when this coordinator first saw that.
    hosts: BTreeMap<HostId, (Timestamp, Millis)>,
}

impl Outages {
    /// Must be called after every applied entry. `clock` is monotonic, with any origin.
    pub fn follow(&mut self, state: &State, clock: Millis) {
        let down = state.hosts.iter().filter(|(_, host)| !host.is_up());
        let known = |id: &HostId, host: &Host| self.hosts.get(id).filter(|(since, _)| *since == host.since);
        let seen = |(id, host): (&HostId, &Host)| {
            (id.clone(), known(id, host).copied().unwrap_or((host.since, clock)))
        };
        self.hosts = down.map(seen).collect();
    }

    /// A copy of the state in which outages that predate this leader's term are no longer than it has observed. `began` is
    /// the term's start, in log time and on the monotonic clock. `None` if nothing changes.
    #[must_use]
    pub fn corrected(&self, state: &State, began: (Timestamp, Millis)) -> Option<State> {
        let (at, clock) = began;
        let seen_since = |id: &HostId, host: &Host| {
            let known = self.hosts.get(id).filter(|(since, _)| *since == host.since);
            let span = known.map_or(0, |(_, seen)| clock.0.saturating_sub(seen.0));
            Timestamp(at.0.saturating_sub(span))
        };
        let down = state.hosts.iter().filter(|(_, host)| !host.is_up() && host.since < at);
        let later: BTreeMap<HostId, Timestamp> = down
            .map(|(id, host)| (id, host.since, seen_since(id, host)))
            .filter(|(_, since, seen)| seen.since(*since) > REPLICATION_DELAY)
            .map(|(id, _, seen)| (id.clone(), seen))
            .collect();
        let last = later.values().max()?;
        let mut corrected = state.clone();
        // To a restarted coordinator, separate failures look simultaneous. That must not trigger the mass-failure hold.
        if mass_failure_hold(state).is_none() {
            corrected.brake_released = corrected.brake_released.max(Some(*last));
        }
        for (id, host) in &mut corrected.hosts {
            if let Some(since) = later.get(id) {
                host.since = *since;
            }
        }
        Some(corrected)
    }
}

#[derive(Debug, Clone)]
struct Heard {
    last: Timestamp,
    /// When its heartbeats last resumed.
    since: Timestamp,
    /// The agent's boot ID; `None` until this leader has heard from it.
    boot: Option<BootId>,
    /// Whether the agent's session is open.
    connected: bool,
    /// The session ended while heartbeats were still arriving, so the agent was stopped rather than blocked.
    has_exited: bool,
}

/// The result of the other hosts' pings to one host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Testimony {
    /// Absent if one of them reaches it, or none can tell.
    Known(Option<Silence>),
    /// A recent report is missing, as after an election, and the others do not reach the host. The state stays as it is.
    Incomplete,
}

/// The heartbeats that the leader has received. Each term starts with a new tracker.
#[derive(Debug, Clone)]
pub struct Tracker {
    hosts: BTreeMap<HostId, Heard>,
    /// By reporting host: the time of its last report, and the hosts that did not respond to its pings.
    echoes: BTreeMap<HostId, (Timestamp, BTreeMap<HostId, Millis>)>,
    vitals: BTreeMap<HostId, (Timestamp, Vitals)>,
    history: History,
    probation: Probation,
    /// The hosts that others await after an outage, each with the start of an earlier wait for it.
    awaited: BTreeMap<HostId, Option<Timestamp>>,
    /// The last log entry, and when it was first seen here.
    entry: (LogIndex, Timestamp),
    began: Timestamp,
}

impl Tracker {
    /// A new leader treats every host as just heard, and doubles its timeout unless the other hosts report it as silent.
    #[must_use]
    pub fn new(now: Timestamp) -> Self {
        Self {
            hosts: BTreeMap::new(),
            echoes: BTreeMap::new(),
            vitals: BTreeMap::new(),
            history: History::default(),
            probation: Probation::default(),
            awaited: BTreeMap::new(),
            entry: (LogIndex(0), now),
            began: now,
        }
    }

    /// Records a heartbeat, or the start of a session.
    pub fn beat(&mut self, host: &HostId, boot: &BootId, now: Timestamp) {
        let is_continuous = |heard: &&Heard| {
            heard.boot.as_ref() == Some(boot) && now.since(heard.last) < Detection::Lan.down_after()
        };
        let since = self.hosts.get(host).filter(is_continuous).map_or(now, |heard| heard.since);
        let heard = Heard { last: now, since, boot: Some(boot.clone()), connected: true, has_exited: false };
        self.hosts.insert(host.clone(), heard);
    }

    /// Records for how long other hosts have not responded to the pings of `from`. It reaches those that are not listed.
    pub fn echoes(&mut self, from: &HostId, silent: BTreeMap<HostId, Millis>, now: Timestamp) {
        self.echoes.insert(from.clone(), (now, silent));
    }

    /// Records the state of a host's disk and links.
    pub fn vitals(&mut self, from: &HostId, vitals: Vitals, now: Timestamp) {
        self.vitals.insert(from.clone(), (now, vitals));
    }

    /// Records the end of a session, unless the host has since connected with another boot ID.
    pub fn closed(&mut self, host: &HostId, boot: &BootId) {
        if let Some(heard) = self.hosts.get_mut(host).filter(|heard| heard.boot.as_ref() == Some(boot)) {
            heard.connected = false;
        }
    }

    /// Marks every host as disconnected for which `open` is false.
    pub fn close_all_but(&mut self, open: impl Fn(&HostId) -> bool) {
        for (host, heard) in &mut self.hosts {
            heard.connected = heard.connected && open(host);
        }
    }

    fn silence(&self, host: &HostId, now: Timestamp) -> Millis {
        now.since(self.hosts.get(host).map_or(self.began, |heard| heard.last))
    }

    fn limit(&self, host: &HostId, detection: Detection) -> Millis {
        let once = detection.down_after();
        if self.hosts.contains_key(host) { once } else { Millis(once.0 * 2) }
    }

    fn is_overdue(&self, host: &HostId, detection: Detection, now: Timestamp) -> bool {
        self.silence(host, now) >= self.limit(host, detection)
    }

    /// The other hosts whose pings count.
    fn witnesses<'a>(
        &'a self,
        state: &'a State,
        host: &'a HostId,
        detection: Detection,
        now: Timestamp,
    ) -> impl Iterator<Item = &'a HostId> {
        let is_witness = move |(id, row): &(&HostId, &Host)| {
            *id != host && row.is_up() && row.facts.supports(FENCING) && !self.is_overdue(id, detection, now)
        };
        state.hosts.iter().filter(is_witness).map(|(id, _)| id)
    }

    /// What the other hosts that are up report about a host.
    fn testimony(&self, state: &State, host: &HostId, detection: Detection, now: Timestamp) -> Testimony {
        let (mut shortest, mut complete) = (None::<Millis>, true);
        for witness in self.witnesses(state, host, detection, now) {
            match self.echoes.get(witness).filter(|(at, _)| now.since(*at) < SUSPECT_AFTER) {
                Some((_, silent)) => {
                    let silence = silent.get(host).copied().unwrap_or_default();
                    shortest = Some(shortest.map_or(silence, |other| other.min(silence)));
                }
                None => complete = false,
            }
        }
        match shortest {
            Some(silence) if silence < UNREACHABLE_AFTER => Testimony::Known(None),
            _ if !complete => Testimony::Incomplete,
            Some(silence) if silence >= detection.down_after() => Testimony::Known(Some(Silence::Lost)),
            Some(_) => Testimony::Known(Some(Silence::Unreachable)),
            None => Testimony::Known(None),
        }
    }

    /// Whether a host that has not reached this leader was lost before or with the previous one.
    fn is_lost_unheard(&self, state: &State, host: &HostId, detection: Detection, now: Timestamp) -> bool {
        !self.hosts.contains_key(host)
            && now.since(self.began) >= RECONNECT
            && self.testimony(state, host, detection, now) == Testimony::Known(Some(Silence::Lost))
    }

    /// A disk fault can block the agent too, so it lasts until a heartbeat reports its end.
    fn disk_symptom(
        &self,
        id: &HostId,
        host: &Host,
        detection: Detection,
        now: Timestamp,
    ) -> Option<Symptom> {
        let Some((at, vitals)) = self.vitals.get(id) else {
            let cause = host.impaired.as_ref().map(|it| it.cause).filter(|cause| cause.is_of_disk())?;
            return Some(Symptom::of_disk(cause, detection.down_after(), detection));
        };
        let (cause, lasted) = vitals.disk?;
        let may_be_blocked = self.hosts.get(id).is_some_and(|heard| !heard.has_exited && heard.since <= *at);
        let unreported = if may_be_blocked { now.since(*at).0 } else { 0 };
        Some(Symptom::of_disk(cause, Millis(lasted.0.saturating_add(unreported)), detection))
    }

    /// What all other hosts observe. A single witness cannot tell which end of its link is at fault.
    fn network_symptom(
        &self,
        state: &State,
        id: &HostId,
        detection: Detection,
        now: Timestamp,
    ) -> Option<Symptom> {
        let witnesses = || self.witnesses(state, id, detection, now);
        let second = witnesses().nth(1)?;
        let is_missed = self.echoes.get(second).is_some_and(|(_, silent)| silent.contains_key(id));
        if is_missed && let Testimony::Known(Some(silence)) = self.testimony(state, id, detection, now) {
            let is_steady =
                |heard: &Heard| now.since(heard.last) < SUSPECT_AFTER && now.since(heard.since) >= MESH_GRACE;
            let is_severe = silence == Silence::Lost && self.hosts.get(id).is_some_and(is_steady);
            let spans = witnesses().filter_map(|witness| self.echoes.get(witness)?.1.get(id).copied());
            return Some(Symptom { cause: Impairment::MeshUnreachable, lasted: spans.min()?, is_severe });
        }
        let loss = |witness| self.vitals.get(witness)?.1.loss_percent.get(id).copied();
        Symptom::of_loss(witnesses().try_fold(u32::MAX, |lowest, witness| Some(lowest.min(loss(witness)?)))?)
    }

    /// The hosts that are to be out of service.
    fn impairments<'a>(
        &mut self,
        state: &'a State,
        detection: Detection,
        now: Timestamp,
    ) -> BTreeMap<&'a HostId, Impairment> {
        if state.format < FORMAT_4 {
            return BTreeMap::new();
        }
        let is_lost = |id: &HostId| {
            self.is_overdue(id, detection, now)
                && self.testimony(state, id, detection, now) == Testimony::Known(Some(Silence::Lost))
        };
        let running: Vec<(&HostId, &Host)> = state.hosts.iter().filter(|(id, _)| !is_lost(id)).collect();
        self.vitals.retain(|id, _| running.binary_search_by_key(&id, |(running, _)| running).is_ok());
        let symptoms = running.iter().filter_map(|(id, host)| {
            let found = [
                self.network_symptom(state, id, detection, now),
                self.disk_symptom(id, host, detection, now),
            ];
            Some((*id, found.into_iter().flatten().max_by_key(|symptom| symptom.is_severe)?))
        });
        let witnesses = running.iter().filter_map(|(id, host)| {
            let (heard, (at, vitals), (_, silent)) =
                (self.hosts.get(*id)?, self.vitals.get(*id)?, self.echoes.get(*id)?);
            let is_current = heard.since <= *at && now.since(*at) < SUSPECT_AFTER;
            let witness = Witness { heard_for: now.since(heard.since), vitals, silent };
            (is_current && host.facts.supports(PARTIAL_FAILURES_FEATURE)).then_some((*id, witness))
        });
        let evidence =
            Evidence { state, detection, now, symptoms: symptoms.collect(), witnesses: witnesses.collect() };
        self.history.record(&evidence);
        let verdict =
            |(id, _): &(&'a HostId, _)| Some((*id, self.probation.verdict(&evidence, &self.history, id)?));
        running.iter().filter_map(verdict).collect()
    }

    /// Whether a wait for this silent host must begin, because it failed in an outage that the others have recovered from.
    /// One witness does not suffice if there are more: its agent may merely have been restarted.
    fn starts_wait(&mut self, state: &State, id: &HostId, detection: Detection, now: Timestamp) -> bool {
        let awaits =
            |witness: &&HostId| self.vitals.get(*witness).is_some_and(|(_, it)| it.awaited.contains(id));
        let witnesses = || self.witnesses(state, id, detection, now);
        let is_awaited = witnesses().filter(awaits).count() >= witnesses().count().clamp(1, 2);
        let Some(host) = state.hosts.get(id).filter(|_| is_awaited && state.format >= FORMAT_5) else {
            self.awaited.remove(id);
            return false;
        };
        *self.awaited.entry(id.clone()).or_insert(host.awaited_since) == host.awaited_since
    }

    /// The present time by the log's clock, which does not advance between entries.
    fn log_time(&mut self, state: &State, now: Timestamp) -> Timestamp {
        if self.entry.0 != state.index {
            self.entry = (state.index, now);
        }
        state.at.after(now.since(self.entry.1))
    }

    /// Hosts whose state is no longer what the coordinators agreed on. A host's silence follows its liveness.
    #[must_use]
    pub fn transitions(&mut self, state: &State, now: Timestamp) -> Vec<Command> {
        let Some(detection) = state.spec().map(|spec| spec.detection) else { return Vec::new() };
        let (mut commands, mut silences) = (Vec::new(), Vec::new());
        for heard in self.hosts.values_mut().filter(|heard| !heard.connected) {
            heard.has_exited |= now.since(heard.last) < Detection::Lan.down_after();
        }
        let (impairments, log_time) = (self.impairments(state, detection, now), self.log_time(state, now));
        for (id, host) in &state.hosts {
            let silent =
                self.is_overdue(id, detection, now) || self.is_lost_unheard(state, id, detection, now);
            let boot = self.hosts.get(id).and_then(|heard| heard.boot.clone()).filter(|_| !silent);
            if let Some(&cause) = impairments.get(id) {
                let impaired = Some(impaired::of(state, id, cause, log_time));
                if impaired != host.impaired || boot.is_some() && boot != host.boot {
                    commands.push(Command::internal(CommandKind::HostImpaired {
                        host: id.clone(),
                        impaired,
                        boot,
                    }));
                }
                continue;
            }
            if silent && host.impaired.is_some() {
                commands.push(Command::internal(CommandKind::HostImpaired {
                    host: id.clone(),
                    impaired: None,
                    boot: None,
                }));
            }
            let is_down = silent || (!host.is_up() && boot.is_none());
            if !is_down {
                self.awaited.remove(id);
            } else if state.pins_images()
                && let Testimony::Known(silence) = self.testimony(state, id, detection, now)
            {
                let after_outage = silence.is_some() && self.starts_wait(state, id, detection, now);
                if silence != host.silence || after_outage {
                    silences.push(Command::internal(CommandKind::HostSilence {
                        host: id.clone(),
                        silence,
                        after_outage,
                    }));
                }
            }
            let liveness = match (silent, &boot) {
                (true, _) if host.is_up() => Liveness::Down,
                (false, Some(boot)) if !host.is_up() || host.boot.as_ref() != Some(boot) => Liveness::Up,
                _ => continue,
            };
            commands.push(Command::internal(CommandKind::HostLiveness { host: id.clone(), liveness, boot }));
        }
        commands.extend(silences);
        commands
    }

    /// The same State with [`State::suspects`], if there are any while a host is down.
    #[must_use]
    pub fn with_suspects(&self, state: &State, now: Timestamp) -> Option<State> {
        state.hosts.values().find(|host| !host.is_up())?;
        let is_late = |id| self.hosts.get(id).is_none_or(|heard| now.since(heard.last) >= SUSPECT_AFTER);
        let late = state.hosts.iter().filter(|(id, host)| host.is_up() && is_late(*id));
        let suspects: Vec<HostId> = late.map(|(id, _)| id.clone()).collect();
        (!suspects.is_empty()).then(|| State { suspects, ..state.clone() })
    }

    /// The host's liveness as it is shown to operators.
    #[must_use]
    pub fn shown(&self, state: &State, host: &HostId, now: Timestamp) -> view::Liveness {
        if !state.hosts.get(host).is_some_and(|row| row.is_up()) {
            return view::Liveness::Down;
        }
        let connected = self.hosts.get(host).is_none_or(|heard| heard.connected);
        if connected && self.silence(host, now) < SUSPECT_AFTER {
            view::Liveness::Ready
        } else {
            view::Liveness::Suspect
        }
    }
}
