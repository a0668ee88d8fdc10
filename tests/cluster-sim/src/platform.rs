//! Runs the simulated coordinators and clients, and applies faults to them. The trial decides what happens when.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use muster_cluster_tests::operator::Operator;
use muster_consensus::Status;
use turmoil::Sim;

use crate::fault::{Fault, FaultKind};
use crate::member::Member;
use crate::network::{EPOCH_MS, Network};
use crate::oracle::Oracle;
use crate::plant::Plant;
use crate::sim_disk::SimDisk;

const PORT: u16 = 7400;
/// The maximum packet latency.
const LATENCY: Duration = Duration::from_millis(12);

type Links = BTreeSet<(IpAddr, IpAddr)>;

/// Whether a client has ended.
pub type Ended = Box<dyn Fn() -> bool>;

/// The simulated hosts and their active faults.
pub struct Platform {
    sim: Sim<'static>,
    network: Network,
    folder: PathBuf,
    /// The coordinators, in the order in which they were added.
    pub members: Vec<Arc<Member>>,
    coordinators: Vec<IpAddr>,
    clients: Vec<IpAddr>,
    pub oracle: Oracle,
    faults: Vec<Fault>,
    cut: Links,
    held: Links,
    plant: Option<Plant>,
    trace: DefaultHasher,
    verbose: bool,
}

impl Platform {
    /// An empty platform. The coordinators' data directories are created in `folder`.
    #[must_use]
    pub fn new(seed: u64, network: Network, folder: &Path, plant: Option<Plant>, verbose: bool) -> Self {
        let sim = turmoil::Builder::new()
            .rng_seed(seed)
            .simulation_duration(Duration::from_secs(3600))
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(LATENCY)
            .tcp_capacity(4096)
            .build();
        Self {
            sim,
            network,
            folder: folder.to_owned(),
            members: Vec::new(),
            coordinators: Vec::new(),
            clients: Vec::new(),
            oracle: Oracle::default(),
            faults: Vec::new(),
            cut: Links::new(),
            held: Links::new(),
            plant,
            trace: DefaultHasher::new(),
            verbose,
        }
    }

    /// The simulated time since the start.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.sim.elapsed()
    }

    /// Adds a line to the trace.
    pub fn note(&mut self, what: &str) {
        let line = format!("{:>6} ms {what}", self.now().as_millis());
        line.hash(&mut self.trace);
        if self.verbose {
            println!("{line}");
        }
    }

    /// The digest of the trace.
    #[must_use]
    pub fn trace(&self) -> u64 {
        self.trace.finish()
    }

    /// Adds a coordinator. The first one creates the platform, and later ones join it.
    ///
    /// # Panics
    /// The data directory cannot be written.
    pub fn start_next(&mut self) {
        let others = self.members.clone();
        let number = u8::try_from(others.len() + 1).unwrap_or(u8::MAX);
        let host = IpAddr::from(Ipv4Addr::new(10, 0, 0, number));
        let member = Member::new(&format!("c{number}"), SocketAddr::new(host, PORT), &self.folder);
        if others.is_empty() {
            member.init_platform().expect("a new directory can be written");
        }
        let (member, network) = (Arc::new(member), self.network.clone());
        self.coordinators.push(host);
        self.members.push(Arc::clone(&member));
        self.sim.host(host, move || {
            let run = Arc::clone(&member).run(network.clone(), others.clone());
            async move { run.await.map_err(|error| format!("{error:#}").into()) }
        });
    }

    /// The numbers of members and voters, according to the leader.
    #[must_use]
    pub fn group(&self) -> (usize, usize) {
        let statuses = self.members.iter().filter_map(|member| Some(member.parts()?.consensus.status()));
        let leading = statuses.filter(|status| status.am_leader);
        let count =
            |status: Status| (status.members.len(), status.members.iter().filter(|m| m.voter).count());
        leading.map(count).max().unwrap_or_default()
    }

    /// The platform's events as text, except `spec-applied`.
    #[must_use]
    pub fn history(&self) -> String {
        let Some(parts) = self.members.iter().find_map(|member| member.parts()) else { return String::new() };
        let state = parts.replica.state();
        let events = state.events.iter().filter(|event| event.code != "spec-applied");
        let line = |at: u64| at.saturating_sub(EPOCH_MS);
        events.map(|event| format!("{:>6} ms {}: {}\n", line(event.at.0), event.about, event.text)).collect()
    }

    /// The first coordinator that considers itself the leader.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        let leads = |member: &Arc<Member>| {
            member.parts().is_some_and(|parts| parts.consensus.watch_leadership().borrow().am_leader)
        };
        self.members.iter().position(leads)
    }

    /// Address of the next client.
    #[must_use]
    pub fn next_client(&self) -> IpAddr {
        let number = u8::try_from(self.clients.len() + 1).unwrap_or(u8::MAX);
        IpAddr::from(Ipv4Addr::new(10, 0, 1, number))
    }

    /// Runs `work` on a new host, with a client for each current coordinator.
    pub fn client(&mut self, work: impl AsyncFnOnce(&[Operator]) + 'static) -> Ended {
        let host = self.next_client();
        self.clients.push(host);
        let (network, members) = (self.network.clone(), self.members.clone());
        let ended = Arc::new(());
        let alive = Arc::downgrade(&ended);
        self.sim.client(host, async move {
            network.here(host);
            let operators: Vec<Operator> = members.iter().map(|member| member.operator()).collect();
            work(&operators).await;
            drop(ended);
            Ok(())
        });
        Box::new(move || alive.strong_count() == 0)
    }

    /// Advances the simulation until a condition holds.
    ///
    /// # Errors
    /// It times out, or a step fails.
    pub fn until(
        &mut self,
        what: &str,
        within: Duration,
        condition: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        let end = self.now() + within;
        while !condition(self) {
            if self.now() > end {
                return Err(format!("{what}: not within {within:?}"));
            }
            self.step()?;
        }
        Ok(())
    }

    /// Advances the simulation by one millisecond.
    ///
    /// # Errors
    /// A host failed, or an invariant is violated.
    pub fn step(&mut self) -> Result<(), String> {
        self.sim.step().map_err(|error| format!("{} ms: {error}", self.now().as_millis()))?;
        for at in 0..self.members.len() {
            match self.members[at].parts() {
                Some(parts) => {
                    if let Some(change) = self.oracle.observe(at, &parts)? {
                        self.note(&change);
                    }
                }
                None => self.oracle.stopped(at),
            }
        }
        Ok(())
    }

    /// The number of active faults.
    #[must_use]
    pub const fn faults(&self) -> usize {
        self.faults.len()
    }

    /// Injects a fault. Returns `false` without doing so if one of its hosts is already stopped.
    pub fn begin(&mut self, fault: Fault) -> bool {
        let is_stopped = |host: &usize| self.faults.iter().any(|f| f.stops() && f.hosts.contains(host));
        if fault.hosts.iter().any(is_stopped) {
            return false;
        }
        self.note(&format!("{fault:?}"));
        self.faults.push(fault.clone());
        // Cut the links first, because a host that loses power does not close its connections.
        self.relink();
        for host in fault.hosts.iter().copied().filter(|_| fault.stops()) {
            if fault.what == FaultKind::Ended {
                self.members[host].end();
                continue;
            }
            let disk = self.members[host].log();
            self.members[host].stopped(if fault.what == FaultKind::PowerLoss {
                self.disk_after_power_loss(&disk)
            } else {
                disk
            });
            self.sim.crash(self.coordinators[host]);
        }
        true
    }

    fn disk_after_power_loss(&self, disk: &SimDisk) -> SimDisk {
        let found = disk.after_power_cut();
        if let Some(plant) = self.plant {
            plant.corrupt(&found).expect("it is the disk of a log");
        }
        found
    }

    /// Ends the expired faults, and restarts the hosts that they stopped.
    pub fn end_faults(&mut self, now: Duration) {
        let (over, rest): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.faults).into_iter().partition(|fault| fault.until <= now);
        self.faults = rest;
        if over.is_empty() {
            return;
        }
        self.relink();
        for fault in over {
            self.note(&format!("over: {:?} of {:?}", fault.what, fault.hosts));
            for host in fault.hosts.iter().copied().filter(|_| fault.stops()) {
                self.members[host].stopped(self.members[host].log());
                self.oracle.stopped(host);
                self.sim.bounce(self.coordinators[host]);
            }
        }
    }

    /// Applies the active faults to the links, disks and clocks.
    fn relink(&mut self) {
        let (mut cut, mut held) = (Links::new(), Links::new());
        for fault in &self.faults {
            fault.cut(&self.coordinators, &self.clients, &mut cut);
            fault.hold(&self.coordinators, &mut held);
        }
        held.retain(|(a, b)| !cut.contains(&(*a, *b)) && !cut.contains(&(*b, *a)));
        self.held.difference(&held).for_each(|(a, b)| self.sim.release(*a, *b));
        self.cut.difference(&cut).for_each(|(from, to)| self.sim.repair_oneway(*from, *to));
        cut.difference(&self.cut).for_each(|(from, to)| self.sim.partition_oneway(*from, *to));
        held.difference(&self.held).for_each(|(a, b)| self.sim.hold(*a, *b));
        self.network.set_cut(cut.clone());
        (self.cut, self.held) = (cut, held);
        let host = |fault: &Fault| self.coordinators[fault.hosts[0]];
        let slow = self.faults.iter().filter_map(|fault| match fault.what {
            FaultKind::Slow(ms) => Some((host(fault), ms)),
            _ => None,
        });
        self.network.set_slow(slow.collect());
        let clocks = self.faults.iter().filter_map(|fault| match fault.what {
            FaultKind::Clock(ms) => Some((host(fault), ms)),
            _ => None,
        });
        self.network.set_clocks(clocks.collect());
    }
}
