//! Faults that a transient systemd unit injects for a drill. The unit's own shell undoes them, because PID 1 itself can
//! block on a frozen disk. `ExecStopPost=` repeats the undo in case that shell is killed. Neither needs the agent.

use std::fs;
use std::path::Path;

use muster_model::ids::TaskId;
use muster_model::plan::HOST_FAULT_DELAY;
use muster_model::time::Millis;

use crate::container::freezer;
use crate::network::command::run;
use crate::probes::action::ActionError;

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
pub async fn stop_for(daemon: Daemon, task: TaskId, lasts: Millis) -> Result<(), ActionError> {
    if !is_active(daemon.unit()).await {
        return Err(ActionError::Refused(format!(
            "{} is not an active systemd unit on this host",
            daemon.unit()
        )));
    }
    let with_socket = daemon == Daemon::Docker && is_active(DOCKER_SOCKET).await;
    start(&arguments(daemon, with_socket, task, lasts)).await
}

/// Suspends the processes that listen on a port in the network namespace of `first`.
pub async fn hang(first: u32, port: u16, task: TaskId, lasts: Millis) -> Result<(), ActionError> {
    let words = ["-t", &first.to_string(), "-n", "ss", "-ltnpH", "sport", "=", &format!(":{port}")];
    let sockets = run("nsenter", &words, "").await.map_err(|error| ActionError::Failed(error.to_string()))?;
    let owners =
        sockets.split(r#"",pid="#).skip(1).filter_map(|rest| rest.split(',').next()?.parse::<u32>().ok());
    // A program chooses its own name in that output, so each number is checked.
    let namespace = |process: u32| fs::read_link(format!("/proc/{process}/ns/pid")).ok();
    let owners: Vec<String> =
        owners.filter(|owner| namespace(*owner) == namespace(first)).map(|it| it.to_string()).collect();
    if owners.is_empty() {
        return Err(ActionError::Refused(format!("no process of the member listens on port {port}")));
    }
    let owners = owners.join(" ");
    start(&unit(task, lasts, &format!("kill -STOP {owners}"), &format!("sh -c 'kill -CONT {owners}'"))).await
}

/// Suspends writes to the file system of `directory`. Reads continue, so the undo can be started from the same one.
pub async fn stall_disk(directory: &Path, task: TaskId, lasts: Millis) -> Result<(), ActionError> {
    let words = [
        "--noheadings",
        "--raw",
        "--output",
        "FSROOT,FSTYPE,TARGET",
        "--target",
        &directory.to_string_lossy(),
    ];
    let mounts = run("findmnt", &words, "").await.map_err(|error| ActionError::Failed(error.to_string()))?;
    let Some(mount) = freezable(&mounts) else {
        let why =
            format!("{} must be on an ext4 or XFS file system that is not a bind mount", directory.display());
        return Err(ActionError::Refused(why));
    };
    start(&unit(task, lasts, &format!("fsfreeze --freeze {mount}"), &format!("fsfreeze --unfreeze {mount}")))
        .await
}

/// Safety: freezing a bind mount would freeze a file system that belongs to something else, such as a container's host.
fn freezable(mounts: &str) -> Option<&str> {
    match mounts.lines().last()?.split(' ').collect::<Vec<_>>()[..] {
        ["/", "ext4" | "xfs", mount] if is_plain(mount) => Some(mount),
        _ => None,
    }
}

fn is_plain(path: &str) -> bool {
    path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte))
}

/// Thaws a cgroup shortly after `lasts`, in case the agent cannot.
pub async fn thaw_after(switch: &Path, task: TaskId, lasts: Millis) -> Result<(), ActionError> {
    let path = switch.to_str().filter(|path| is_plain(path));
    let path =
        path.ok_or_else(|| ActionError::Refused(format!("unsupported cgroup path {}", switch.display())))?;
    start(&unit(task, lasts, "true", &format!("sh -c 'echo {} >{path}'", freezer::thawed(switch)))).await
}

async fn start(arguments: &[String]) -> Result<(), ActionError> {
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    run("systemd-run", &arguments, "").await.map(drop).map_err(|error| ActionError::Failed(error.to_string()))
}

fn arguments(daemon: Daemon, with_socket: bool, task: TaskId, lasts: Millis) -> Vec<String> {
    let units =
        if with_socket { format!("{DOCKER_SOCKET} {}", daemon.unit()) } else { daemon.unit().to_owned() };

    let kill = match daemon {
        Daemon::Coordinator => format!("systemctl kill --signal=SIGKILL {units}; "),
        Daemon::Docker | Daemon::Agent => String::new(),
    };
    unit(
        task,
        lasts,
        &format!("{kill}systemctl stop {units}"),
        &format!("systemctl start --no-block {units}"),
    )
}

/// The arguments of `systemd-run`. Only constants, numbers and checked paths reach the shell.
fn unit(task: TaskId, lasts: Millis, fault: &str, undo: &str) -> Vec<String> {
    let (delay, hold) = (HOST_FAULT_DELAY.0.div_ceil(1_000), lasts.0.div_ceil(1_000));
    vec![
        format!("--unit=muster-drill-{}", task.0),
        "--collect".to_owned(),
        "--quiet".to_owned(),
        format!("--property=RuntimeMaxSec={}", delay + hold + STOP_SPAN_S),
        format!("--property=ExecStopPost=-/usr/bin/env {undo}"),
        // Dirty pages and blocked processes accumulate while a disk is frozen.
        "--property=OOMScoreAdjust=-1000".to_owned(),
        "--".to_owned(),
        "/bin/sh".to_owned(),
        "-c".to_owned(),
        format!(r#"trap "{undo}" EXIT; trap exit TERM; sleep {delay}; {fault} && sleep {hold}"#),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_file_system_with_a_plain_path_is_frozen() {
        assert_eq!(freezable("/ ext4 /\n"), Some("/"));
        assert_eq!(
            freezable("/hosts/h1 ext4 /var/lib/muster\n/ xfs /var/lib/muster\n"),
            Some("/var/lib/muster")
        );
        for mounts in ["/hosts/h1 ext4 /var/lib/muster", "/ overlay /", "/ ext4 /mnt/a;b", ""] {
            assert_eq!(freezable(mounts), None, "{mounts}");
        }
    }

    #[test]
    fn the_shell_undoes_a_fault_without_systemd() {
        for fault in ["echo fault", "echo fault; kill $$"] {
            let script = unit(TaskId(7), Millis(0), fault, "sh -c 'echo undo'").pop().unwrap();
            let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(output.stdout, b"fault\nundo\n", "{script}");
        }
    }

    #[test]
    fn exactly_the_units_that_are_stopped_are_started_again() {
        for (daemon, with_socket, units) in [
            (Daemon::Docker, true, "docker.socket docker.service"),
            (Daemon::Docker, false, "docker.service"),
            (Daemon::Agent, false, "muster-agent.service"),
            (Daemon::Coordinator, false, "muster-coordinator.service"),
        ] {
            let arguments = arguments(daemon, with_socket, TaskId(7), Millis(19_500));
            let undo = format!("--property=ExecStopPost=-/usr/bin/env systemctl start --no-block {units}");
            assert!(arguments.contains(&undo), "{arguments:?}");
            assert!(arguments.contains(&"--property=RuntimeMaxSec=52".to_owned()), "{arguments:?}");
            let script = arguments.last().unwrap();
            assert!(script.ends_with(&format!("systemctl stop {units} && sleep 20")), "{script}");
            assert_eq!(script.contains("SIGKILL"), daemon == Daemon::Coordinator, "{script}");
        }
    }
}
