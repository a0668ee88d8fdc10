//! Stops a daemon for a drill. A transient systemd unit stops it, and starts it again in `ExecStopPost=`, which runs
//! however that unit ends. So the undo exists before the fault, cannot overtake it, and does not need the agent.

use muster_model::ids::TaskId;
use muster_model::plan::HOST_FAULT_DELAY;
use muster_model::time::Millis;

use crate::network::command::run;
use crate::probes::action::NotDone;

/// Socket activation would start Docker again at the agent's next request.
const DOCKER_SOCKET: &str = "docker.socket";
/// Time for `systemctl stop`, after which the transient unit is ended anyway.
const STOP_SPAN_S: u64 = 30;

/// A daemon that a drill can stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Daemon {
    Docker,
    Agent,
    /// It is killed: on SIGTERM it would hand its leadership over.
    Coordinator,
}

impl Daemon {
    const fn unit(self) -> &'static str {
        match self {
            Self::Docker => "docker.service",
            Self::Agent => "muster-agent.service",
            Self::Coordinator => "muster-coordinator.service",
        }
    }
}

async fn is_active(unit: &str) -> bool {
    run("systemctl", &["is-active", "--quiet", unit], "").await.is_ok()
}

/// Stops a daemon after [`HOST_FAULT_DELAY`], and starts it again when `lasts` has passed.
pub async fn stop_for(daemon: Daemon, task: TaskId, lasts: Millis) -> Result<(), NotDone> {
    if !is_active(daemon.unit()).await {
        return Err(NotDone::Refused(format!(
            "{} is not an active systemd unit on this host",
            daemon.unit()
        )));
    }
    let with_socket = daemon == Daemon::Docker && is_active(DOCKER_SOCKET).await;
    let arguments = arguments(daemon, with_socket, task, lasts);
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    run("systemd-run", &arguments, "").await.map(drop).map_err(|error| NotDone::Failed(error.to_string()))
}

/// The arguments of `systemd-run`. Only constants and numbers reach the shell.
fn arguments(daemon: Daemon, with_socket: bool, task: TaskId, lasts: Millis) -> Vec<String> {
    let units =
        if with_socket { format!("{DOCKER_SOCKET} {}", daemon.unit()) } else { daemon.unit().to_owned() };
    let (delay, hold) = (HOST_FAULT_DELAY.0.div_ceil(1_000), lasts.0.div_ceil(1_000));
    let kill = match daemon {
        Daemon::Coordinator => format!("systemctl kill --signal=SIGKILL {units}; "),
        Daemon::Docker | Daemon::Agent => String::new(),
    };
    vec![
        format!("--unit=muster-drill-{}", task.0),
        "--collect".to_owned(),
        "--quiet".to_owned(),
        format!("--property=RuntimeMaxSec={}", delay + hold + STOP_SPAN_S),
        format!("--property=ExecStopPost=/usr/bin/env systemctl start --no-block {units}"),
        "--".to_owned(),
        "/bin/sh".to_owned(),
        "-c".to_owned(),
        format!("sleep {delay}; {kill}systemctl stop {units} && sleep {hold}"),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_units_that_are_stopped_are_started_again() {
        for (daemon, with_socket, units) in [
            (Daemon::Docker, true, "docker.socket docker.service"),
            (Daemon::Docker, false, "docker.service"),
            (Daemon::Agent, false, "muster-agent.service"),
            (Daemon::Coordinator, false, "muster-coordinator.service"),
        ] {
            let arguments = arguments(daemon, with_socket, TaskId(7), Millis(19_500));
            let undo = format!("--property=ExecStopPost=/usr/bin/env systemctl start --no-block {units}");
            assert!(arguments.contains(&undo), "{arguments:?}");
            assert!(arguments.contains(&"--property=RuntimeMaxSec=52".to_owned()), "{arguments:?}");
            let script = arguments.last().unwrap();
            assert!(script.ends_with(&format!("systemctl stop {units} && sleep 20")), "{script}");
            assert_eq!(script.contains("SIGKILL"), daemon == Daemon::Coordinator, "{script}");
        }
    }
}
