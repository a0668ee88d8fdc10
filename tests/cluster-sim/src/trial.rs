//! One trial: clients read and write through three coordinators while faults are injected. Afterwards the platform must
//! converge, and the clients' history must be linearizable. Half of the trials also replace a coordinator.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use muster_agent::container::status::ContainerPhase;
use muster_cluster_tests::operator::Operator;
use muster_cluster_tests::random::Random;
use muster_cluster_tests::register::Register;
use muster_property::History;
use muster_runtime::keys::NodeKey;
use muster_runtime::simulated;
use tokio::time::sleep;
use tonic::Code;

use crate::fault::Fault;
use crate::host::Host;
use crate::network::Network;
use crate::plant::Plant;
use crate::platform::{Ended, Platform};

const VOTERS: usize = 3;
const CLIENTS: usize = 4;
const HOSTS: usize = 2;
/// The network of [`service`].
const NETWORK: &str = "  web: {subnet: 172.29.0.0/24}\n";
/// The time allowed for the platform to form, and to recover.
const SOON: Duration = Duration::from_secs(40);
/// How long faults are injected.
const FAULT_PERIOD: Duration = Duration::from_secs(30);
/// How long clients continue after that.
const QUIET_PERIOD: Duration = Duration::from_secs(5);
/// The delay between attempts to remove a coordinator.
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// Statistics of a trial that passed.
#[derive(Debug)]
pub struct Outcome {
    /// The numbers of completed operations, and of writes with an unknown outcome.
    pub operations: (usize, usize),
    pub faults: usize,
    pub leaders: usize,
    /// Whether a coordinator was replaced.
    pub replaced: bool,
    /// The digest of the trace, which depends only on the seed.
    pub trace: u64,
}

/// An app with a container on each host. It runs as the owner of `folder`, because only root can give its files to another user.
fn service(folder: &Path) -> Result<String, String> {
    let owner = folder.metadata().map_err(|error| error.to_string())?;
    Ok(format!(
        "  web: {{kind: app, image: 'web:1', command: [sleep, '1'], networks: [web], replicas: 2, user: '{}:{}'}}\n",
        owner.uid(),
        owner.gid()
    ))
}

const fn is_running(state: &ContainerPhase) -> bool {
    matches!(state, ContainerPhase::Running { .. })
}

pub struct Trial {
    random: Random,
    platform: Platform,
    replacement: Option<Replacement>,
}

/// A new coordinator joins, and then an old one is removed.
struct Replacement {
    /// When it begins.
    at: Duration,
    /// The index of the coordinator to remove.
    old: usize,
    /// Whether the removal has completed; `None` until it is requested.
    out: Option<Ended>,
}

impl Trial {
    /// Runs a trial. The data directories are created in `folder`.
    ///
    /// # Errors
    /// An invariant is violated, or the platform does not recover in time.
    pub fn run(seed: u64, folder: &Path, plant: Option<Plant>, verbose: bool) -> Result<Outcome, String> {
        let network = Network::new(seed);
        if !simulated::begin(network.clone()) {
            return Err("one trial per process: only one clock can be simulated".to_owned());
        }
        let mut random = Random::new(seed ^ 0xfa17);
        let replacement = (random.below(2) == 0).then(|| Replacement {
            at: Duration::from_millis(1_000 + random.below(20_000)),
            old: usize::try_from(random.below(VOTERS as u64)).unwrap_or_default(),
            out: None,
        });
        let platform = Platform::new(seed, network, folder, plant, verbose);
        let mut trial = Self { random, platform, replacement };
        trial.form()?;
        let clock = || turmoil::sim_elapsed().unwrap_or_default();
        let register =
            Arc::new(Register::new(seed, History::timed(clock)).beside(NETWORK, &service(folder)?));
        let hosts = trial.hosts(folder)?;
        let clients = trial.clients(&register)?;
        let faults = trial.inject_faults()?;
        trial.calm()?;
        register.end();
        trial.platform.until("the last responses", SOON, |_| clients.iter().all(|ended| ended()))?;
        trial.settle(&register)?;
        trial.containers(&hosts).map_err(|wrong| format!("{wrong}\n{}", trial.platform.history()))?;
        let history = register.history.lines();
        trial.platform.note(&format!("client history:\n{history}"));
        let operations = register.verify()?;
        let Self { platform, replacement, .. } = trial;
        let (leaders, replaced) = (platform.oracle.leaders(), replacement.is_some());
        Ok(Outcome { operations, faults, leaders, replaced, trace: platform.trace() })
    }

    /// Starts the coordinators one at a time, so that each joins a stable group.
    fn form(&mut self) -> Result<(), String> {
        for at in 0..VOTERS {
            self.platform.start_next();
            self.platform.until("a coordinator has joined", SOON, |platform| platform.group().0 > at)?;
        }
        // Learners are promoted in pairs.
        self.platform.until("every coordinator is a voter", SOON, |platform| platform.group().1 == VOTERS)
    }

    /// Two hosts with an agent each, for the whole trial.
    fn hosts(&mut self, folder: &Path) -> Result<Vec<Arc<Host>>, String> {
        // Keys are random, but the order of hosts must be deterministic.
        let mut keys: Vec<NodeKey> =
            (0..HOSTS).map(|_| NodeKey::generate().expect("keys can be made")).collect();
        keys.sort_by_key(NodeKey::digest);
        let start = |(number, key): (usize, &NodeKey)| {
            let address = self.platform.next_client();
            let host = Arc::new(Host::new(&format!("h{}", number + 1), address, folder, key));
            let lives = Arc::clone(&host);
            // The agent runs until the trial ends.
            drop(self.platform.client(async move |operators: &[Operator]| {
                let ended = lives.live(operators).await;
                panic!("{ended:?}");
            }));
            host
        };
        let hosts = keys.iter().enumerate().map(start).collect();
        self.platform.until("all hosts are ready", SOON, |platform| {
            let parts = platform.members[0].parts();
            parts.is_some_and(|parts| {
                parts.replica.state().hosts.values().filter(|h| h.is_up() && h.facts.memory_bytes > 0).count()
                    == HOSTS
            })
        })?;
        Ok(hosts)
    }

    fn clients(&mut self, register: &Arc<Register>) -> Result<Vec<Ended>, String> {
        let first = Arc::clone(register);
        let begun =
            self.platform.client(async move |operators: &[Operator]| first.begin(&operators[0]).await);
        self.platform.until("a first read", SOON, |_| begun())?;
        let client = |number| {
            let register = Arc::clone(register);
            self.platform.client(async move |operators: &[Operator]| register.client(number, operators).await)
        };
        Ok((0..CLIENTS).map(client).collect())
    }

    /// Injects faults, at most two at a time, and then ends them all. Returns their number.
    fn inject_faults(&mut self) -> Result<usize, String> {
        let (end, mut next, mut count) = (self.platform.now() + FAULT_PERIOD, self.platform.now(), 0);
        let mut leaders = self.platform.oracle.leaders();
        while self.platform.now() < end {
            let now = self.platform.now();
            // A leader is most vulnerable just after its election.
            if self.platform.oracle.leaders() != leaders && self.random.below(2) == 0 {
                next = now;
            }
            leaders = self.platform.oracle.leaders();
            if now >= next && self.platform.faults() < 2 {
                let (hosts, leader) = (self.platform.members.len(), self.platform.leader());
                let fault = Fault::random(&mut self.random, hosts, leader, now);
                next = now + Duration::from_millis(100 + self.random.below(2_500));
                count += usize::from(self.platform.begin(fault));
            }
            self.platform.end_faults(now);
            self.replace();
            self.platform.step()?;
            if self.replacement.is_none() {
                self.platform.oracle.votes(VOTERS)?;
            }
        }
        self.platform.end_faults(Duration::MAX);
        self.platform.note("faults have stopped");
        Ok(count)
    }

    /// Advances the replacement of a coordinator, if the trial has one.
    fn replace(&mut self) {
        let Some(replacement) = &mut self.replacement else { return };
        let platform = &mut self.platform;
        if platform.members.len() == VOTERS {
            if platform.now() >= replacement.at {
                platform.note("another coordinator joins");
                platform.start_next();
            }
        } else if replacement.out.is_none() && platform.members[VOTERS].is_joined() {
            let name = platform.members[replacement.old].name.clone();
            platform.note(&format!("removing {name}"));
            replacement.out = Some(platform.client(async move |operators: &[Operator]| {
                for operator in operators.iter().cycle() {
                    match operator.remove_coordinator(&name).await {
                        // An earlier attempt succeeded, but its response was lost.
                        Err(status) if status.code() == Code::NotFound => return,
                        Err(_) => sleep(RETRY_DELAY).await,
                        Ok(()) => return,
                    }
                }
            }));
        }
    }

    /// Runs the clients without faults, and completes the replacement.
    fn calm(&mut self) -> Result<(), String> {
        let end = self.platform.now() + QUIET_PERIOD;
        let late = self.platform.now() + SOON;
        let is_out =
            |trial: &Self| trial.replacement.as_ref().is_none_or(|r| r.out.as_ref().is_some_and(|out| out()));
        while self.platform.now() < end || !is_out(self) {
            if self.platform.now() > late {
                return Err(format!("a coordinator was not replaced within {SOON:?}"));
            }
            self.replace();
            self.platform.step()?;
        }
        if let Some(old) = self.replacement.as_ref().map(|replacement| replacement.old) {
            self.platform.until("the old coordinator stops", SOON, |platform| {
                platform.members[old].is_removed() && platform.members[old].parts().is_none()
            })?;
        }
        self.platform
            .until("every coordinator is a voter", SOON, |platform| platform.group() == (VOTERS, VOTERS))
    }

    /// Checks that the coordinators' faults affected no container: each was created and started exactly once.
    fn containers(&mut self, hosts: &[Arc<Host>]) -> Result<(), String> {
        self.platform.until("a container on each host", SOON, |_| {
            hosts.iter().all(|host| host.engine.containers().values().any(|(_, now)| is_running(now)))
        })?;
        for (number, host) in hosts.iter().enumerate() {
            let calls = host.engine.calls();
            self.platform.note(&format!("host {number}: {calls:?}"));
            let words: Vec<&str> = calls.iter().filter_map(|call| call.split(' ').next()).collect();
            if words != ["create", "start"] {
                return Err(format!("containers on host {number} were changed: {calls:?}"));
            }
        }
        Ok(())
    }

    /// Checks that every coordinator serves reads and catches up.
    fn settle(&mut self, register: &Arc<Register>) -> Result<(), String> {
        let old = self.replacement.as_ref().map(|replacement| replacement.old);
        let register = Arc::clone(register);
        let read = self.platform.client(async move |operators: &[Operator]| {
            for (_, operator) in operators.iter().enumerate().filter(|(at, _)| Some(*at) != old) {
                while register.read(CLIENTS, operator).await.is_none() {}
            }
        });
        self.platform.until("a response from each coordinator", SOON, |_| read())?;
        let furthest = self.platform.oracle.furthest();
        self.platform.until("the same state everywhere", SOON, |platform| {
            let states =
                platform.members.iter().filter_map(|member| Some(member.parts()?.replica.state().index.0));
            states.filter(|index| *index >= furthest).count() == VOTERS
        })
    }
}
