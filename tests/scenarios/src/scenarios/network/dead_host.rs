//! Connections between members, which show whether agents have cut off an unreachable host.

use std::process::Child;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::{EventView, MemberView};
use muster_testbed::Host;

use super::audiences::container;
use crate::clock::{now_ms, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::hosts::partial_faults::condition;

const DOCKER: Duration = Duration::from_secs(30);
/// The longest time from marking a host down until an idle connection to it is reset.
pub const RESET_MAX_MS: u64 = 1_000;

/// An idle connection from inside a member to a port of another one.
pub struct Idle {
    child: Child,
    ended: String,
    host: Host,
}

impl Idle {
    /// Connects to `to`, an address and port in the form `10.0.0.1/5432`.
    ///
    /// # Errors
    /// The connection fails.
    pub fn open(host: &Host, from: &MemberView, to: &str, name: &str) -> Result<Self> {
        let process = process_of(host, from)?;
        let ended = format!("/tmp/{name}-{}", now_ms());
        let script = format!(
            "exec 3<>/dev/tcp/{to} && echo open > {ended}.open && {{ cat <&3 >/dev/null 2>&1; date +%s%3N > {ended}; }}"
        );
        let words = ["nsenter", "-t", &process, "-n", "bash", "-c", &script];
        let child = host.spawn(&words, &format!("{name}.log"))?;
        let idle = Self { child, ended, host: host.clone() };
        wait("an idle connection", Duration::from_secs(5), || {
            exec(&idle.host, &["cat", &format!("{}.open", idle.ended)]).map(drop)
        })?;
        Ok(idle)
    }

    /// When it was closed, in Unix milliseconds, or `None` if it is open.
    ///
    /// # Errors
    /// No command can be run on its host.
    pub fn ended(&self) -> Result<Option<u64>> {
        let out = self.host.exec(&["cat", &self.ended])?;
        Ok(out.stdout.trim().parse().ok())
    }
}

impl Drop for Idle {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn process_of(host: &Host, member: &MemberView) -> Result<String> {
    let id = container(host, member)?;
    Ok(host.docker(&["inspect", "-f", "{{.State.Pid}}", &id], DOCKER)?.trim().to_owned())
}

/// Whether a new connection from a member to PostgreSQL at `to` succeeds, and the milliseconds that the attempt took.
pub fn connect(host: &Host, from: &MemberView, to: &str) -> Result<(bool, u64)> {
    let process = process_of(host, from)?;
    let script = format!("exec 3<>/dev/tcp/{to}/5432");
    let begin = Instant::now();
    let out = host.exec(&["nsenter", "-t", &process, "-n", "timeout", "5", "bash", "-c", &script])?;
    Ok((out.success(), u64::try_from(begin.elapsed().as_millis())?))
}

/// When a host was marked down at or after `after`, in Unix milliseconds.
pub fn went_down(platform: &Platform, host: &str, after: u64) -> Result<u64> {
    let events: Vec<EventView> = platform.cli.json(&["events", "--tail", "200"])?;
    let down = events.iter().find(|e| e.about == host && e.at.0 >= after && e.code == "host-went-down");
    Ok(down.context("not down yet")?.at.0)
}

/// An agent reports a condition only after it has acted on it.
pub fn wait_for_condition(platform: &Platform, host: &Host, code: &str) -> Result<()> {
    wait(&format!("condition {code} of {}", host.name()), Duration::from_secs(5), || {
        let status = platform.status()?;
        ensure!(condition(&status, host, code).is_some(), "{:?}", status.notices);
        Ok(())
    })
}
