//! One emulated host: boot, power cut, freeze, commands, its Docker daemon and its units.

use std::fs;
use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::cgroup::Cgroups;
use crate::command::{Output, checked, poll, run};
use crate::config::Config;
use crate::control::{UnitState, UnitStatus, Verb, send_request};
use crate::disk::{Disk, remove_tree};
use crate::unit::plain_name;
use crate::wan::{Wan, namespace_file};

/// In the environment of every process that the testbed starts; its value is `<prefix>/<host>`.
pub const HOST_MARK: &str = "MUSTER_TB_HOST";
const COMMAND_PATH: &str =
    "/usr/local/lib/muster:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const BOOT: Duration = Duration::from_secs(20);
const ENGINE: Duration = Duration::from_secs(60);
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(20);
const CONTROL: Duration = Duration::from_secs(5);
const COMMAND: Duration = Duration::from_secs(60);
const UNIT_STOP: Duration = Duration::from_secs(120);

/// A host that has a disk; it may be off.
#[derive(Debug, Clone)]
pub struct Host {
    config: Arc<Config>,
    name: String,
    index: u8,
    disk: Disk,
}

impl Host {
    pub(crate) fn new(config: Arc<Config>, name: &str, index: u8) -> Self {
        let disk = Disk::new(&config, name);
        Self { config, name: name.to_owned(), index, disk }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its public address; the same at each boot.
    pub fn address(&self) -> Ipv4Addr {
        self.config.address_of(self.index)
    }

    /// Its folder on the machine: `log/<unit>.log`, `docker/`, `muster/` and so on.
    pub fn dir(&self) -> &Path {
        &self.disk.dir
    }

    /// The log file of a unit, such as `docker`.
    pub fn log_file(&self, unit: &str) -> PathBuf {
        self.disk.log_file(&plain_name(unit))
    }

    /// The path of its Docker socket on the machine. It is stable across reboots, and dangles while the host is off.
    pub fn docker_socket(&self) -> PathBuf {
        self.disk.docker_socket()
    }

    /// The machine-wide PID of its init process, or `None` if it is off.
    pub fn pid(&self) -> Option<i32> {
        let text = fs::read_to_string(self.disk.pid_file()).ok()?;
        let (pid, start_time) = text.trim().split_once(' ')?;
        let pid = pid.parse().ok()?;
        // PIDs are reused, so compare the start time too.
        let stat = stat_of(pid)?;
        (stat.start_time.to_string() == start_time && stat.state != 'Z').then_some(pid)
    }

    pub fn is_running(&self) -> bool {
        self.pid().is_some()
    }

    pub fn is_paused(&self) -> bool {
        self.cgroups().is_ok_and(|cgroups| cgroups.is_frozen(&self.config.cgroup(), &self.name))
    }

    /// Boots the host if it is off, and waits until Docker responds. Fails if it is paused or does not start.
    pub fn start(&self) -> Result<()> {
        if !self.is_running() {
            self.boot().with_context(|| format!("booting {}", self.name))?;
            self.wait_for_engine()?;
            return self.wait_for_ssh();
        }
        ensure!(!self.is_paused(), "{} is paused; resume it first", self.name);
        self.engine_start()
    }

    /// Cuts its power: the cable first, so that no peer is notified; then its own disks, and every process. Harmless when off.
    pub fn kill(&self) -> Result<()> {
        let (top, name) = (self.config.cgroup(), &self.name);
        let (wan, cgroups, path) = (Wan::new(&self.config), self.cgroups()?, format!("{top}/{name}"));
        wan.unplug(self.index)?;
        self.repair_disk();
        if let Some(pid) = self.pid() {
            let dropped = self.drop_unsynced_writes();
            signal(pid, Signal::KILL).and(dropped)?;
            // The signal reaches a frozen process only when it thaws.
            if cgroups.is_frozen(&top, name) {
                cgroups.freeze(&top, name, false)?;
            }
            poll(CLEANUP_TIMEOUT, || (!self.is_running()).then_some(()))
                .with_context(|| format!("{name} does not die"))?;
        }
        // Kill the commands that were started from outside, and the remains of an interrupted boot.
        cgroups.end(&path, CLEANUP_TIMEOUT)?;
        wan.detach(&self.namespace(), self.index)?;
        if wan.exists() {
            wan.stall(self.address(), false)?;
        }
        for file in [self.disk.pid_file(), self.disk.control_socket(), self.docker_socket()] {
            // The file is missing if the host was already off.
            let _ = fs::remove_file(file);
        }
        Ok(())
    }

    /// Powers it off as systemd would: the units stop in their order, and the disks are flushed.
    pub fn shut_down(&self) -> Result<()> {
        checked(&mut self.command(&["touch", crate::systemctl::STOPPING])?, "", COMMAND)?;
        let units = self.units()?;
        for name in ["muster-agent", "muster-coordinator", "muster-shutdown", "docker", "muster-mesh"] {
            if units.iter().any(|unit| unit.name == name) {
                self.unit_stop(name)?;
            }
        }
        checked(&mut self.command(&["sync", "-f", "/var/lib/muster", "/var/lib/docker"])?, "", COMMAND)?;
        self.kill()
    }

    /// Freezes the host, as a hypervisor can: its processes stop, and its packets are dropped.
    pub fn pause(&self) -> Result<()> {
        self.require_running()?;
        Wan::new(&self.config).stall(self.address(), true)?;
        self.cgroups()?.freeze(&self.config.cgroup(), &self.name, true)
    }

    pub fn resume(&self) -> Result<()> {
        self.require_running()?;
        self.cgroups()?.freeze(&self.config.cgroup(), &self.name, false)?;
        Wan::new(&self.config).stall(self.address(), false)
    }

    /// Sets the MTU on both ends of its uplink.
    pub fn mtu(&self, mtu: u32) -> Result<()> {
        self.require_running()?;
        Wan::new(&self.config).mtu(&self.namespace(), self.index, mtu)
    }

    /// Changes its address within its /24 until the next boot. Network faults still apply to `address()`.
    pub fn readdress(&self, address: Ipv4Addr) -> Result<()> {
        self.require_running()?;
        Wan::new(&self.config).readdress(&self.namespace(), self.index, address)
    }

    /// Builds a command that runs on the host as root, with a clean environment.
    pub fn command<S: AsRef<str>>(&self, words: &[S]) -> Result<Command> {
        let pid = self.require_running()?;
        if self.has_own_kernel() {
            let environment = self.clean_environment();
            return self
                .over_ssh(environment.iter().map(String::as_str).chain(words.iter().map(AsRef::as_ref)));
        }
        let mut command = self.cgroups()?.inside(&self.config.cgroup(), &self.name);
        command.args([
            "nsenter",
            "--target",
            &pid.to_string(),
            "--mount",
            "--uts",
            "--ipc",
            "--net",
            "--pid",
            "--",
        ]);
        command.args(self.clean_environment()).args(words.iter().map(AsRef::as_ref));
        Ok(command)
    }

    /// Runs a command on the host. Fails if the host is off or after 60 s, but not for a failing exit status.
    pub fn exec<S: AsRef<str>>(&self, words: &[S]) -> Result<Output> {
        self.exec_within(words, COMMAND)
    }

    pub fn exec_within<S: AsRef<str>>(&self, words: &[S], deadline: Duration) -> Result<Output> {
        run(&mut self.command(words)?, "", deadline)
    }

    /// Starts a background command that appends to `log/<log>.log`. It outlives the caller, and ends with the host.
    pub fn spawn<S: AsRef<str>>(&self, words: &[S], log: &str) -> Result<Child> {
        let file = fs::OpenOptions::new().create(true).append(true).open(self.disk.log_file(log))?;
        let mut command = self.command(words)?;
        command.process_group(0).stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        command.spawn().context("starting a command inside")
    }

    /// Builds a `docker` command that runs on the machine and connects to the host's daemon.
    pub fn docker_command<S: AsRef<str>>(&self, arguments: &[S]) -> Command {
        let mut command = Command::new("docker");
        command.arg("-H").arg(format!("unix://{}", self.docker_socket().display()));
        command.args(arguments.iter().map(AsRef::as_ref));
        command
    }

    /// Runs `docker` and returns what it printed. Errors: it failed, or took longer than `deadline`.
    pub fn docker<S: AsRef<str>>(&self, arguments: &[S], deadline: Duration) -> Result<String> {
        checked(&mut self.docker_command(arguments), "", deadline)
    }

    /// Freezes dockerd and containerd. Containers keep running.
    pub fn engine_pause(&self) -> Result<()> {
        // Safety of this order: dockerd first, else it would see containerd hang and act on it.
        self.signal_engine(["dockerd", "containerd"], Signal::STOP)
    }

    pub fn engine_resume(&self) -> Result<()> {
        self.signal_engine(["containerd", "dockerd"], Signal::CONT)
    }

    /// Kills Docker, which stays down until `engine_start`. Containers keep running.
    pub fn engine_kill(&self) -> Result<()> {
        self.send_request(Verb::KillAndHold, "docker")?;
        self.wait_for_unit("docker", UNIT_STOP, |unit| unit.state == UnitState::Off)
    }

    /// Starts Docker if necessary, and waits until it responds.
    pub fn engine_start(&self) -> Result<()> {
        if self.has_own_kernel() {
            return self.unit_start("docker");
        }
        self.send_request(Verb::Start, "docker")?;
        self.wait_for_engine()
    }

    /// All units, by name.
    pub fn units(&self) -> Result<Vec<UnitStatus>> {
        self.send_request(Verb::Status, "")
    }

    pub fn unit_status(&self, unit: &str) -> Result<UnitStatus> {
        let name = plain_name(unit);
        let found = self.units()?.into_iter().find(|status| status.name == name);
        found.with_context(|| format!("{} has no unit {name}", self.name))
    }

    /// Starts a unit. Errors: its condition is not met, it cannot be started, or it is not up within a minute.
    pub fn unit_start(&self, unit: &str) -> Result<()> {
        if self.has_own_kernel() {
            return checked(&mut self.command(&["systemctl", "start", unit])?, "", ENGINE).map(drop);
        }
        let before = self.unit_status(unit)?.starts;
        self.send_request(Verb::Start, unit)?;
        let failed = |unit: &UnitStatus| unit.state == UnitState::Resting && unit.starts > before;
        let decided =
            |unit: &UnitStatus| matches!(unit.state, UnitState::Up | UnitState::Off) || failed(unit);
        self.wait_for_unit(unit, ENGINE, decided)?;
        let status = self.unit_status(unit)?;
        ensure!(status.state == UnitState::Up, "{} on {}: {}", status.name, self.name, status.detail);
        Ok(())
    }

    /// Stops a unit, and waits until it has exited.
    pub fn unit_stop(&self, unit: &str) -> Result<()> {
        self.send_request(Verb::Stop, unit)?;
        self.wait_for_unit(unit, UNIT_STOP, |unit| unit.state == UnitState::Off)
    }

    pub fn unit_restart(&self, unit: &str) -> Result<()> {
        let before = self.unit_status(unit)?.starts;
        self.send_request(Verb::Restart, unit)?;
        self.wait_for_unit(unit, UNIT_STOP, |unit| unit.state == UnitState::Up && unit.starts > before)
    }

    /// SIGKILL of a unit's main process; its Restart= decides what follows.
    pub fn unit_kill(&self, unit: &str) -> Result<()> {
        self.send_request(Verb::Kill, unit).map(drop)
    }

    /// Waits until Docker responds to a ping.
    pub fn wait_for_engine(&self) -> Result<()> {
        let socket = self.docker_socket();
        let answered =
            poll(ENGINE, || if self.is_running() { ping(&socket).then_some(true) } else { Some(false) });
        match answered {
            Some(true) => Ok(()),
            Some(false) => bail!("{} is off; {}", self.name, self.tail("init")),
            None => bail!("the engine of {} does not answer; {}", self.name, self.tail("docker")),
        }
    }

    fn wait_for_ssh(&self) -> Result<()> {
        if !self.disk.flavor()?.empty {
            return Ok(());
        }
        let listens = || self.exec(&["ss", "-Hltn", "sport = :22"]).ok().filter(|out| !out.stdout.is_empty());
        ensure!(poll(BOOT, listens).is_some(), "sshd of {} does not listen; {}", self.name, self.tail("ssh"));
        Ok(())
    }

    /// Removes its disk; only for a host that is off.
    pub(crate) fn discard(&self) -> Result<()> {
        ensure!(!self.is_running(), "{} still runs", self.name);
        // The kernel releases a host's mounts shortly after its last process exits.
        poll(CLEANUP_TIMEOUT, || remove_tree(&self.disk.dir).ok())
            .map_or_else(|| remove_tree(&self.disk.dir), Ok)
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) fn index(&self) -> u8 {
        self.index
    }

    pub(crate) fn disk(&self) -> &Disk {
        &self.disk
    }

    pub(crate) fn namespace(&self) -> String {
        format!("{}-{}", self.config.prefix, self.name)
    }

    /// Resident memory of all its processes, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        let resident = |pid: i32| {
            let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
            let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
            line.trim().trim_end_matches(" kB").parse::<u64>().ok()
        };
        self.processes().into_iter().filter_map(resident).sum::<u64>() * 1024
    }

    /// Connects it to a network that all hosts share. Returns an address there that none of them has.
    pub fn join_segment(&self) -> Result<Ipv4Addr> {
        let wan = Wan::new(&self.config);
        wan.join_segment(&self.namespace(), self.index).map(|()| wan.segment_address(253))
    }

    /// Gives it a public IPv6 address, and returns that.
    pub fn join_ipv6(&self) -> Result<std::net::Ipv6Addr> {
        Wan::new(&self.config)
            .join_ipv6(&self.namespace(), self.index)
            .map(|()| self.config.ipv6_of(self.index, 2))
    }

    fn boot(&self) -> Result<()> {
        // Clean up after an interrupted boot or kill, before the same names are reused.
        self.kill()?;
        self.disk.make(&self.config, &self.name, self.index)?;
        self.disk.flavor()?.docker.provide(&self.config)?;
        Wan::new(&self.config).attach(&self.namespace(), self.index)?;
        self.cgroups()?.make(&self.config.cgroup(), &self.name, self.config.memory_bytes)?;
        let log = fs::File::create(self.disk.log_file("init"))?;
        let net = format!("--net={}", namespace_file(&self.namespace()).display());
        let mut command = Command::new("setsid");
        let inner = self.cgroups()?.inside(&self.config.cgroup(), &self.name);
        command.arg("--fork").arg(inner.get_program()).args(inner.get_args()).args(["nsenter", &net, "--"]);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        if self.has_own_kernel() {
            return self.boot_own_kernel(command);
        }
        command.args(self.clean_environment());
        command.args(self.config.environment().into_iter().map(|(key, value)| format!("{key}={value}")));
        command.args([
            "unshare",
            "--mount",
            "--uts",
            "--ipc",
            "--pid",
            "--fork",
            "--propagation",
            "private",
            "--",
        ]);
        command.arg(self.config.init_program()?).args(["init", &self.name]);
        ensure!(command.status().context("starting the first process")?.success(), "setsid failed");
        let up = poll(BOOT, || self.send_request(Verb::Status, "").ok());
        ensure!(up.is_some(), "its supervisor does not come up; {}", self.tail("init"));
        Ok(())
    }

    fn clean_environment(&self) -> [String; 7] {
        let mark = format!("{HOST_MARK}={}/{}", self.config.prefix, self.name);
        let path = format!("PATH={COMMAND_PATH}");
        ["env", "-i", &path, "HOME=/root", "LANG=C.UTF-8", "TERM=dumb", &mark].map(str::to_owned)
    }

    fn signal_engine(&self, programs: [&str; 2], what: Signal) -> Result<()> {
        self.require_running()?;
        let processes = self.processes();
        let mut found = false;
        for program in programs {
            for pid in
                processes.iter().copied().filter(|pid| stat_of(*pid).is_some_and(|stat| stat.name == program))
            {
                signal(pid, what)?;
                found = true;
            }
        }
        ensure!(found, "the engine of {} does not run", self.name);
        Ok(())
    }

    /// Its processes, by their ids on this machine.
    pub fn processes(&self) -> Vec<i32> {
        let path = format!("{}/{}", self.config.cgroup(), self.name);
        self.cgroups().map(|cgroups| cgroups.processes(&path)).unwrap_or_default()
    }

    fn send_request(&self, verb: Verb, unit: &str) -> Result<Vec<UnitStatus>> {
        self.require_running()?;
        send_request(&self.disk.control_socket(), verb, &plain_name(unit), CONTROL)
            .with_context(|| format!("asking {}", self.name))
    }

    fn wait_for_unit(
        &self,
        unit: &str,
        deadline: Duration,
        until: impl Fn(&UnitStatus) -> bool,
    ) -> Result<()> {
        let mut last = self.unit_status(unit)?;
        let reached = poll(deadline, || {
            if let Ok(status) = self.unit_status(unit) {
                last = status;
            }
            until(&last).then_some(())
        });
        reached.with_context(|| {
            format!("{} on {}: still {:?}, {}", last.name, self.name, last.state, last.detail)
        })
    }

    fn require_running(&self) -> Result<i32> {
        self.pid().with_context(|| format!("{} is off", self.name))
    }

    /// Sets or removes a quota of requests per second on the data disk. It does not apply to containers.
    pub fn limit_disk(&self, limit: Option<u32>) -> Result<()> {
        self.cgroups()?.limit_io(&self.config.cgroup(), &self.name, &self.data_device()?, limit)
    }

    fn cgroups(&self) -> Result<Cgroups> {
        Cgroups::detect()
    }

    pub(crate) fn tail(&self, log: &str) -> String {
        let file = self.disk.log_file(log);
        let text = fs::read(&file).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().rev().take(5).collect();
        format!("{}: {}", file.display(), lines.into_iter().rev().collect::<Vec<_>>().join(" | "))
    }
}

/// Fields of /proc/PID/stat.
pub struct Stat {
    pub name: String,
    pub state: char,
    /// The start time, in clock ticks since boot. Together with the PID it identifies a process.
    pub start_time: u64,
}

pub fn stat_of(pid: i32) -> Option<Stat> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (head, tail) = text.rsplit_once(") ")?;
    let (_, name) = head.split_once('(')?;
    let fields: Vec<&str> = tail.split(' ').collect();
    Some(Stat {
        name: name.to_owned(),
        state: fields.first()?.chars().next()?,
        start_time: fields.get(19)?.parse().ok()?,
    })
}

fn signal(pid: i32, what: Signal) -> Result<()> {
    let pid = Pid::from_raw(pid).context("not a process")?;
    kill_process(pid, what).context("sending a signal")
}

fn ping(socket: &Path) -> bool {
    let answer = || -> std::io::Result<bool> {
        let mut stream = UnixStream::connect(socket)?;
        stream.set_read_timeout(Some(Duration::from_secs(2)))?;
        stream.write_all(b"GET /_ping HTTP/1.0\r\n\r\n")?;
        let mut head = [0; 12];
        stream.read_exact(&mut head)?;
        Ok(head.ends_with(b" 200"))
    };
    answer().unwrap_or(false)
}
