//! The protocol between the testbed and a host's supervisor: one JSON line each way over a Unix socket.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use serde::{Deserialize, Serialize};

/// The supervisor's second socket, for `systemctl` inside the host.
pub const INSIDE_SOCKET: &str = "/run/systemd/testbed.sock";
const LINE_BYTES_MAX: u64 = 256 << 10;
const PEER_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Request {
    pub verb: Verb,
    /// Without `.service`; not used by `status`.
    pub unit: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verb {
    /// Only returns the status of all units.
    Status,
    /// Reads the unit files again.
    Reload,
    Start,
    /// Starts the units that this one names in Wants= and Requires=.
    StartWanted,
    Stop,
    Restart,
    /// SIGKILL of the main process; what follows is up to the unit's Restart=.
    Kill,
    /// SIGKILL of the main process, and it stays down until it is started.
    KillAndHold,
}

/// One unit, as the supervisor sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitStatus {
    pub name: String,
    pub state: UnitState,
    /// The main process, in the host's PID namespace.
    pub pid: Option<i32>,
    /// How often it was started since boot.
    pub starts: u64,
    /// Why it is in this state: an unmet condition, the last exit.
    pub detail: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UnitState {
    Off,
    /// Waits for units named in After=.
    Queued,
    /// Running, but has not signalled readiness yet (Type=notify).
    Starting,
    Up,
    Stopping,
    /// Exited, and restarts after RestartSec=.
    Resting,
}

#[derive(Debug, Serialize, Deserialize)]
struct Reply {
    error: Option<String>,
    units: Vec<UnitStatus>,
}

/// A request, and the channel for its response: the resulting status of all units.
pub type Incoming = (Request, Sender<Result<Vec<UnitStatus>>>);

/// Sends a request to a supervisor. Fails if it refuses, or does not respond within `deadline`.
pub fn send_request(socket: &Path, verb: Verb, unit: &str, deadline: Duration) -> Result<Vec<UnitStatus>> {
    let mut stream = UnixStream::connect(socket).context("the host's supervisor does not listen")?;
    stream.set_read_timeout(Some(deadline))?;
    stream.set_write_timeout(Some(deadline))?;
    let request = Request { verb, unit: unit.to_owned() };
    writeln!(stream, "{}", serde_json::to_string(&request)?)?;
    let line = read_line(&stream).context("the host's supervisor does not answer")?;
    let reply: Reply = serde_json::from_str(&line).context("the supervisor's answer")?;
    reply.error.map_or(Ok(reply.units), |error| Err(anyhow!(error)))
}

/// Listens indefinitely in a thread; requests go into the channel one after the other.
pub fn listen(socket: &Path, sender: Sender<Incoming>) -> Result<()> {
    if socket.exists() {
        fs::remove_file(socket).context("removing the control socket of an earlier boot")?;
    }
    let listener =
        UnixListener::bind(socket).with_context(|| format!("listening on {}", socket.display()))?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // A client that disconnects or sends an invalid request must not stop the listener.
            let _ = serve(&stream, &sender);
        }
    });
    Ok(())
}

fn serve(mut stream: &UnixStream, requests: &Sender<Incoming>) -> Result<()> {
    stream.set_read_timeout(Some(PEER_TIMEOUT))?;
    stream.set_write_timeout(Some(PEER_TIMEOUT))?;
    let request: Request = serde_json::from_str(&read_line(stream)?)?;
    let (sender, answer) = mpsc::channel();
    requests.send((request, sender))?;
    let reply = match answer.recv()? {
        Ok(units) => Reply { error: None, units },
        Err(error) => Reply { error: Some(format!("{error:#}")), units: Vec::new() },
    };
    writeln!(stream, "{}", serde_json::to_string(&reply)?)?;
    Ok(())
}

fn read_line(stream: &UnixStream) -> Result<String> {
    let mut line = String::new();
    BufReader::new(stream.take(LINE_BYTES_MAX)).read_line(&mut line)?;
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_returned_and_invalid_requests_are_survived() {
        let dir = std::env::temp_dir().join(format!("muster-testbed-control-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let socket = dir.join("s");
        let (sender, requests) = mpsc::channel();
        listen(&socket, sender).unwrap();
        thread::spawn(move || {
            for (request, answer) in requests {
                let _ = answer.send(Err(anyhow!("no unit {}", request.unit)));
            }
        });
        UnixStream::connect(&socket).unwrap().write_all(b"nonsense\n").unwrap();
        let error = send_request(&socket, Verb::Start, "ghost", PEER_TIMEOUT).unwrap_err();
        assert_eq!(error.to_string(), "no unit ghost");
        fs::remove_dir_all(&dir).unwrap();
    }
}
