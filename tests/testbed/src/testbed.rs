//! All hosts of a testbed, and the network between them.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::fs::{FlockOperation, flock};

use crate::cgroup::Cgroups;
use crate::config::{Config, is_hostname};
use crate::detour::{BadLinks, Detour};
use crate::disk::{Disk, hosts_on_disk, remove_tree};
use crate::golden::{Golden, SCRATCH, SCRATCH_INDEX};
use crate::host::Host;
use crate::registry::{HUB_MIRROR_PORT, Registry};
use crate::ssh::Ssh;
use crate::wan::{Wan, delete_namespace};

const LOAD: Duration = Duration::from_secs(600);
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(20);
/// The cgroup of the operator's machine. No host can have this name: it has a dot.
const WORKSTATION: &str = "operator.workstation";

/// One testbed. Dropping it changes nothing: hosts outlive the program that started them.
pub struct Testbed {
    config: Arc<Config>,
}

impl Testbed {
    /// The testbed that the environment configures. Fails for an invalid variable, or without root.
    pub fn from_env() -> Result<Self> {
        Self::new(Config::from_env()?)
    }

    pub fn new(config: Config) -> Result<Self> {
        ensure!(rustix::process::geteuid().is_root(), "the testbed needs root");
        Ok(Self { config: Arc::new(config) })
    }

    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Creates and boots the first `count` hosts, and waits until Docker responds on each. Idempotent.
    pub fn up(&self, count: usize) -> Result<Vec<Host>> {
        let _lock = self.lock()?;
        ensure!(count >= 1, "at least one host");
        let names = (1..=count).map(|position| self.config.hostname(position)).collect::<Result<Vec<_>>>()?;
        self.wan().up()?;
        let mut hosts = Vec::new();
        for name in names {
            hosts.push(self.make(&name)?);
        }
        in_parallel(&hosts, Host::start)?;
        Ok(hosts)
    }

    /// Boots one host of `hosts()` again.
    pub fn start(&self, name: &str) -> Result<()> {
        let host = self.host(name)?;
        let lock = self.lock()?;
        self.wan().up()?;
        // Hosts can boot concurrently.
        drop(lock);
        host.start()
    }

    /// Stops everything, and empties the testbed's directory. `keep` preserves the disks and the scenarios' files. The
    /// golden store is removed only with `all`. Idempotent.
    pub fn down(&self, keep: bool, all: bool) -> Result<()> {
        if !self.config.dir.exists() && !self.wan().exists() && !self.any_cgroup()? {
            return Ok(());
        }
        let lock = self.lock()?;
        let mut hosts = self.hosts()?;
        hosts.push(self.scratch());
        in_parallel(&hosts, Host::kill)?;
        self.remove_orphans()?;
        self.wan().down()?;
        if all {
            remove_tree(&self.config.dir.join("golden"))?;
        }
        if !keep {
            in_parallel(&hosts, Host::discard)?;
            self.clear()?;
        }
        drop(lock);
        Ok(())
    }

    /// Removes a host and its disk.
    pub fn remove(&self, host: &Host) -> Result<()> {
        let _lock = self.lock()?;
        host.kill()?;
        host.discard()
    }

    /// Every host that has a disk, running or not, in the order of their numbers.
    pub fn hosts(&self) -> Result<Vec<Host>> {
        hosts_on_disk(&self.config)?.iter().map(|name| self.host(name)).collect()
    }

    /// Fails if the host does not exist.
    pub fn host(&self, name: &str) -> Result<Host> {
        ensure!(is_hostname(name), "{name}: not the name of a host");
        let index = Disk::new(&self.config, name).index().with_context(|| format!("no host {name}"))?;
        Ok(Host::new(Arc::clone(&self.config), name, index))
    }

    /// This machine's address as hosts see it.
    pub fn machine_address(&self) -> Ipv4Addr {
        self.wan().machine_address()
    }

    /// How the operator logs in to empty hosts.
    pub fn ssh(&self) -> Ssh {
        Ssh::new(&self.config)
    }

    /// A command with the CPU share of one host, for a client that needs much CPU and would have its own machine.
    /// Any other client shares a seventeenth of the CPU with its shell session while the hosts are busy.
    pub fn on_workstation(&self, program: &str) -> Result<Command> {
        let cgroups = Cgroups::detect()?;
        cgroups.make(&self.config.cgroup(), WORKSTATION, None)?;
        let mut command = cgroups.inside(&self.config.cgroup(), WORKSTATION);
        command.arg(program);
        Ok(command)
    }

    /// Starts a registry on a port of `machine_address`, open or with one user and password.
    pub fn registry(&self, port: u16, login: Option<(&str, &str)>) -> Result<Registry> {
        let _lock = self.lock()?;
        self.wan().up()?;
        let registry = Registry::new(&self.config, port, login);
        registry.start().map(|()| registry)
    }

    /// Starts the hosts' Docker Hub mirror. They pull `NAME:TAG` from what was pushed to it as `library/NAME:TAG`.
    pub fn hub_mirror(&self) -> Result<Registry> {
        self.registry(HUB_MIRROR_PORT, None)
    }

    /// Partitions a host from all others and from this machine. `exec` and its Docker socket still work.
    pub fn isolate(&self, host: &Host) -> Result<()> {
        self.wan().isolate(host.address())
    }

    /// Partitions two hosts from each other.
    pub fn partition(&self, one: &Host, other: &Host) -> Result<()> {
        self.partition_oneway(one, other)?;
        self.partition_oneway(other, one)
    }

    /// Drops the packets from `from` to `to`, but not the reverse.
    pub fn partition_oneway(&self, from: &Host, to: &Host) -> Result<()> {
        ensure!(from.name() != to.name(), "{} cannot be cut off from itself", from.name());
        self.wan().cut(from.address(), to.address())
    }

    /// Drops every packet between hosts that matches an nftables expression, until `heal`.
    pub fn filter(&self, expression: &str) -> Result<()> {
        self.wan().filter(expression)
    }

    /// Delays, reorders and duplicates packets between the existing hosts, until `heal`.
    pub fn bad_links(&self, links: BadLinks) -> Result<()> {
        let hosts: Vec<u8> = self.hosts()?.iter().map(Host::index).collect();
        Detour::new(&self.config).open(links, &hosts)
    }

    /// Ends all partitions, filters and bad links. Paused hosts stay paused.
    pub fn heal(&self) -> Result<()> {
        self.wan().heal()?;
        Detour::new(&self.config).close()
    }

    /// The active network faults, one per line.
    pub fn faults(&self) -> Result<Vec<String>> {
        let mut faults = self.wan().faults()?;
        faults.extend(Detour::new(&self.config).is_open()?.then(|| "bad links".to_owned()));
        Ok(faults)
    }

    /// Loads an image archive into every running host, sequentially because they share one disk.
    pub fn load(&self, archive: &Path) -> Result<()> {
        for host in self.hosts()?.iter().filter(|host| host.is_running()) {
            host.docker(&["load", "-q", "-i", &archive.to_string_lossy()], LOAD)?;
        }
        Ok(())
    }

    /// Puts images into the golden store, which hosts made from now on share. Archives whose images are
    /// all in it already are a no-op. Returns whether anything was done.
    pub fn seed(&self, archives: &[&Path]) -> Result<bool> {
        let _lock = self.lock()?;
        let golden = Golden::new(&self.config);
        let missing = golden.missing(archives)?;
        if missing.is_empty() {
            return Ok(false);
        }
        let scratch = self.scratch();
        scratch.kill()?;
        scratch.discard()?;
        self.wan().up()?;
        let built = golden.build(&scratch, &missing);
        scratch.kill()?;
        let stored = built.and_then(|()| golden.store(&scratch, &missing));
        scratch.discard()?;
        if self.hosts()?.is_empty() {
            self.wan().down()?;
            Cgroups::detect()?.remove(&self.config.cgroup(), CLEANUP_TIMEOUT)?;
            golden.prune()?;
        }
        stored.map(|()| true)
    }

    fn make(&self, name: &str) -> Result<Host> {
        let disk = Disk::new(&self.config, name);
        if disk.exists() {
            return self.host(name);
        }
        let mut taken = Vec::new();
        for host in hosts_on_disk(&self.config)? {
            taken.push(Disk::new(&self.config, &host).index()?);
        }
        let free = (1..SCRATCH_INDEX).find(|index| !taken.contains(index)).context("no address is left")?;
        disk.make(&self.config, name, free)?;
        self.host(name)
    }

    /// The host that builds the golden store. `hosts` omits it, because its name contains a dot.
    fn scratch(&self) -> Host {
        let mut config = Config::clone(&self.config);
        (config.flavor.empty, config.flavor.own_disks) = (false, false);
        Host::new(Arc::new(config), SCRATCH, SCRATCH_INDEX)
    }

    /// Removes the processes and namespaces of hosts without a disk, whose state may have been deleted manually.
    fn remove_orphans(&self) -> Result<()> {
        Cgroups::detect()?.end(&self.config.cgroup(), CLEANUP_TIMEOUT)?;
        let start = format!("{}-", self.config.prefix);
        for entry in fs::read_dir("/run/netns").into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with(&start) {
                delete_namespace(&name)?;
            }
        }
        Ok(())
    }

    fn any_cgroup(&self) -> Result<bool> {
        Ok(!Cgroups::detect()?.existing(&self.config.cgroup()).is_empty())
    }

    fn wan(&self) -> Wan<'_> {
        Wan::new(&self.config)
    }

    /// Takes the lock for creating and removing hosts, and blocks until it is free.
    fn lock(&self) -> Result<File> {
        let dir = &self.config.dir;
        loop {
            fs::create_dir_all(dir).with_context(|| format!("making {}", dir.display()))?;
            // `down` empties the directory, so it must belong to a testbed.
            let empty = fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none());
            let ours = empty || self.lock_file().exists() || !dir.exists();
            ensure!(ours, "MUSTER_TB_DIR={} holds something that is no testbed's", dir.display());
            let Ok(file) = File::create(self.lock_file()) else {
                ensure!(!dir.exists(), "{} cannot be written", dir.display());
                continue;
            };
            flock(&file, FlockOperation::LockExclusive).context("waiting for another testbed command")?;
            // A concurrent `down` may have deleted the file while this process waited for its lock.
            if fs::metadata(self.lock_file())
                .is_ok_and(|named| file.metadata().is_ok_and(|ours| ours.ino() == named.ino()))
            {
                return Ok(file);
            }
        }
    }

    fn lock_file(&self) -> PathBuf {
        self.config.dir.join("testbed.lock")
    }

    /// Empties the testbed's directory except for the golden store. Without a store, removes the directory too.
    fn clear(&self) -> Result<()> {
        let mut golden = false;
        for entry in fs::read_dir(&self.config.dir)?.flatten() {
            let path = entry.path();
            if path == self.config.dir.join("golden") {
                golden = true;
            } else if entry.file_type()?.is_dir() {
                remove_tree(&path)?;
            } else if path != self.lock_file() {
                fs::remove_file(&path).with_context(|| format!("removing {}", path.display()))?;
            }
        }
        if !golden {
            // The lock file marks the directory as a testbed's, so it is removed last, and while still locked (see `lock`).
            fs::remove_file(self.lock_file()).context("removing the lock")?;
            return match fs::remove_dir(&self.config.dir) {
                // Another process may already have created a new lock file.
                Err(error) if error.kind() != ErrorKind::DirectoryNotEmpty => {
                    Err(error).context("removing the folder")
                }
                _ => Ok(()),
            };
        }
        Ok(())
    }
}

/// Runs `action` on all hosts concurrently, waits for all, and returns the first error.
fn in_parallel(hosts: &[Host], action: impl Fn(&Host) -> Result<()> + Sync) -> Result<()> {
    let action = &action;
    let results: Vec<Result<()>> = thread::scope(|scope| {
        let running: Vec<_> = hosts.iter().map(|host| scope.spawn(move || action(host))).collect();
        running.into_iter().map(|one| one.join().unwrap_or_else(|_| bail!("a thread panicked"))).collect()
    });
    results.into_iter().collect()
}
