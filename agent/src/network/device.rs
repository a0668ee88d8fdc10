//! `muster-agent mesh-device`: creates and supervises the mesh device. It is a separate unit, so that an agent restart
//! interrupts no traffic. The agent configures the addresses, peers and keys (`mesh.rs`).

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use super::bridges::interface_exists;
use super::command::run;
use super::names::{DEVICE, DEVICE_SOCKET};

/// Userspace implementation, used where the kernel has none.
const PROGRAM: &str = "gotatun";

/// Where packages and the quickstart install it. Searched after `PATH`.
const LIBRARY: &str = "/usr/local/lib/muster";

/// Interval of the check that the device exists.
const WATCH: Duration = Duration::from_millis(500);
/// Delay after a failure to create it.
const TRY_AGAIN: Duration = Duration::from_secs(10);

/// Timeout for the userspace process to create the device and its control socket.
const APPEARS: Duration = Duration::from_secs(5);

/// Creates the device whenever it or its control socket is missing, until SIGTERM or SIGINT.
///
/// A kernel device outlives this process, so restarting the unit interrupts nothing. An existing device is only monitored.
/// `program` overrides the path of `gotatun`.
///
/// A failure to create the device is logged and retried, because a single host works without it.
///
/// # Errors
/// The signal handlers cannot be installed.
pub async fn serve(program: Option<PathBuf>) -> anyhow::Result<()> {
    let mut term = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    let mut int = signal(SignalKind::interrupt()).context("cannot listen for SIGINT")?;
    let mut child = None;
    loop {
        let mut pause = WATCH;
        let usable = if child.is_some() { userspace_is_usable() } else { interface_exists(DEVICE) };
        if !usable {
            stop(child.take()).await;
            match make(program.clone()).await {
                Ok(made) => child = made,
                Err(error) => {
                    tracing::error!("{error:#}");
                    pause = TRY_AGAIN;
                }
            }
        }
        tokio::select! {
            _ = term.recv() => break,
            _ = int.recv() => break,
            () = sleep(pause) => {}
        }
    }
    stop(child).await;
    Ok(())
}

/// Creates a kernel device, or else starts and returns the userspace process.
async fn make(program: Option<PathBuf>) -> anyhow::Result<Option<Child>> {
    let kernel = run("ip", &["link", "add", DEVICE, "type", "wireguard"], "").await;
    let Err(refused) = kernel else {
        tracing::info!(device = DEVICE, "kernel WireGuard device created");
        return Ok(None);
    };
    let Some(program) = program.or_else(find) else {
        bail!(
            "the kernel has no WireGuard ({refused}) and {PROGRAM} is neither in PATH nor in {LIBRARY}; \
             install one of them, or set MUSTER_GOTATUN to its path"
        );
    };
    // The socket of a killed process must not be taken for that of the new one.
    tokio::fs::remove_file(DEVICE_SOCKET).await.ok();
    let mut child = Command::new(&program)
        .args(["-f", DEVICE, "--disable-drop-privileges"])
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("cannot start {}", program.display()))?;
    let step = Duration::from_millis(20);
    let mut waited = Duration::ZERO;
    while !userspace_is_usable() {
        if let Some(status) = child.try_wait()? {
            bail!(
                "{} exited with {status} before creating the device; check /dev/net/tun",
                program.display()
            );
        }
        if waited > APPEARS {
            bail!(
                "{} did not create {DEVICE} and {DEVICE_SOCKET} within {} s",
                program.display(),
                APPEARS.as_secs()
            );
        }
        sleep(step).await;
        waited += step;
    }
    tracing::info!(device = DEVICE, program = %program.display(), "userspace WireGuard device created");
    Ok(Some(child))
}

/// Without its socket, the device can never be configured again. `wg` deletes a socket that refuses a connection, which
/// includes one that a starting process has bound but does not listen on yet.
fn userspace_is_usable() -> bool {
    interface_exists(DEVICE) && Path::new(DEVICE_SOCKET).exists()
}

/// Kills the userspace process, which does not exit when its device is deleted.
async fn stop(child: Option<Child>) {
    if let Some(mut child) = child
        && let Err(error) = child.kill().await
    {
        tracing::warn!(%error, "cannot stop {PROGRAM}");
    }
}

/// Finds `gotatun` in `PATH` or in Muster's library directory.
#[must_use]
pub fn find() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain([PathBuf::from(LIBRARY)])
        .map(|dir| dir.join(PROGRAM))
        .find(|file| file.is_file())
}
