//! One coordinator: its directory, its address, its process while it runs.

use std::fs::{File, OpenOptions};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use tokio::process::{Child, Command};

use crate::programs;

/// The time within which a process must exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(40);

/// The exit status and output of a process.
#[derive(Debug)]
pub struct Ended {
    pub ok: bool,
    /// The exit code; `None` if a signal killed it.
    pub code: Option<i32>,
    /// What it wrote to standard output.
    pub out: String,
    /// What it wrote to standard error.
    pub err: String,
}

/// One coordinator. Dropping it kills its process.
pub struct Node {
    /// State directory.
    pub dir: PathBuf,
    /// Where it listens.
    pub address: SocketAddr,
    /// Overrides the lifetime of the certificates that it signs, in seconds.
    pub life: Option<u64>,
    /// Its clock offset, in libfaketime's syntax.
    pub clock: Option<&'static str>,
    /// Alternatively, a file with the offset, which can be changed while it runs.
    pub clock_file: Option<PathBuf>,
    log: PathBuf,
    process: Option<Child>,
}

/// An unused port below the kernel's ephemeral range.
fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    const FIRST: u16 = 20_000;
    const COUNT: u16 = 12_000;
    let start = u16::try_from(std::process::id() % u32::from(COUNT)).unwrap_or_default();
    loop {
        let port = FIRST + (start + NEXT.fetch_add(1, Ordering::Relaxed)) % COUNT;
        if TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok() {
            return port;
        }
    }
}

impl Node {
    /// A stopped coordinator with the state directory `root/name`.
    #[must_use]
    pub fn new(root: &Path, name: &str, life: Option<u64>) -> Self {
        Self {
            dir: root.join(name),
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, free_port())),
            life,
            clock: None,
            clock_file: None,
            log: root.join(format!("{name}.log")),
            process: None,
        }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(programs::coordinator());
        command.args(arguments).arg("--state-dir").arg(&self.dir).stdin(Stdio::null()).kill_on_drop(true);
        if let Some(life) = self.life {
            command.env("MUSTER_CERTIFICATE_LIFE_S", life.to_string());
        }
        move_clock(&mut command, self.clock);
        if let Some(file) = &self.clock_file {
            with_faketime(&mut command).env("FAKETIME_TIMESTAMP_FILE", file).env("FAKETIME_NO_CACHE", "1");
        }
        command
    }

    /// Runs a `muster-coordinator` subcommand on this directory to completion.
    pub async fn once(&self, arguments: &[&str]) -> Ended {
        finish(self.command(arguments)).await
    }

    /// Runs the coordinator until it exits, for a start that must fail.
    pub async fn run_to_end(&self) -> Ended {
        self.once(&["run", "--listen", &self.address.to_string()]).await
    }

    /// Starts it in the background.
    ///
    /// # Panics
    /// It cannot be started.
    pub fn start(&mut self) {
        let log = || -> File {
            OpenOptions::new().create(true).append(true).open(&self.log).expect("the log can be written")
        };
        let mut command = self.command(&["run", "--listen", &self.address.to_string()]);
        command.stdout(log()).stderr(log());
        self.process = Some(command.spawn().expect("the coordinator can be started"));
    }

    /// The process ID, while it is running.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().and_then(Child::id)
    }

    /// Kills the process with SIGKILL.
    ///
    /// # Panics
    /// It cannot be killed.
    pub async fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().await.expect("our own child can be killed");
        }
    }

    /// Freezes the process with SIGSTOP, or resumes it with SIGCONT.
    ///
    /// # Panics
    /// It is not running.
    pub fn pause(&self, pause: bool) {
        let signal = if pause { rustix::process::Signal::STOP } else { rustix::process::Signal::CONT };
        rustix::process::kill_process(self.process_id(), signal).expect("our own child can be paused");
    }

    fn process_id(&self) -> rustix::process::Pid {
        let id = self.pid().and_then(|id| i32::try_from(id).ok()).and_then(rustix::process::Pid::from_raw);
        id.expect("it runs")
    }

    /// Sends SIGTERM and waits for the process to exit.
    ///
    /// # Panics
    /// It is not running, or does not exit in time.
    pub async fn terminate(&mut self) -> ExitStatus {
        rustix::process::kill_process(self.process_id(), rustix::process::Signal::TERM)
            .expect("our own child can be asked to end");
        let mut process = self.process.take().expect("it runs");
        let ended = tokio::time::timeout(EXIT_TIMEOUT, process.wait()).await;
        ended.expect("it ends when asked to").expect("our own child can be waited for")
    }

    /// Waits for the process to exit, and returns its exit code.
    ///
    /// # Panics
    /// It is not running, or does not exit in time.
    pub async fn ended(&mut self) -> Option<i32> {
        let mut process = self.process.take().expect("it runs");
        let ended = tokio::time::timeout(EXIT_TIMEOUT, process.wait()).await;
        ended.expect("the process exits").expect("our own child can be waited for").code()
    }

    /// The output of all its runs so far.
    #[must_use]
    pub fn output(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Its resident memory, MiB.
    ///
    /// # Panics
    /// It is not running.
    #[must_use]
    pub fn memory_mib(&self) -> u64 {
        self.memory("VmRSS:")
    }

    /// Its peak resident memory, in MiB.
    ///
    /// # Panics
    /// It is not running.
    #[must_use]
    pub fn peak_mib(&self) -> u64 {
        self.memory("VmHWM:")
    }

    fn memory(&self, what: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid().expect("it runs")));
        let status = status.expect("a running process has a status");
        let line = status.lines().find_map(|line| line.strip_prefix(what)).expect("it has memory");
        line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") / 1024
    }
}

/// Offsets a command's wall clock.
pub(crate) fn move_clock(command: &mut Command, by: Option<&str>) {
    if let Some(by) = by {
        with_faketime(command).env("FAKETIME", by);
    }
}

/// Preloads libfaketime. The monotonic clock is not faked, because timers would hang.
fn with_faketime(command: &mut Command) -> &mut Command {
    let library = programs::faketime().expect("only asked for where faketime is installed");
    command.env("LD_PRELOAD", library).env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("NO_FAKE_STAT", "1")
}

/// Runs a command to completion.
pub async fn finish(mut command: Command) -> Ended {
    let output = tokio::time::timeout(EXIT_TIMEOUT, command.output()).await;
    let output = output.expect("the program exits").expect("the program can be started");
    Ended {
        ok: output.status.success(),
        code: output.status.code(),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}
