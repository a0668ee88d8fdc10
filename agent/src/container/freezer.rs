//! Freezes and thaws a container's processes through the cgroup freezer, v1 or v2.

use std::fs;
use std::path::{Path, PathBuf};

const ROOT: &str = "/sys/fs/cgroup";
/// The control file in cgroup v1.
const STATE: &str = "freezer.state";
/// The control file in cgroup v2.
const FREEZE: &str = "cgroup.freeze";

/// The freezer control file (the switch) of a process's cgroup.
///
/// # Errors
/// The process is gone, or its control group cannot be frozen.
pub fn switch(process: u32) -> Result<PathBuf, String> {
    let path = format!("/proc/{process}/cgroup");
    let groups = fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
    let found = candidates(&groups).into_iter().find(|switch| switch.exists());
    found.ok_or_else(|| format!("process {process} has no cgroup that can be frozen"))
}

fn candidates(groups: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for line in groups.lines() {
        let mut parts = line.splitn(3, ':');
        let (Some(_), Some(controllers), Some(path)) = (parts.next(), parts.next(), parts.next()) else {
            continue;
        };
        let path = path.trim_start_matches('/');
        // Freezing the root cgroup would freeze the whole host.
        if path.is_empty() {
            continue;
        }
        if controllers.split(',').any(|name| name == "freezer") {
            found.insert(0, Path::new(ROOT).join("freezer").join(path).join(STATE));
        } else if controllers.is_empty() {
            found.push(Path::new(ROOT).join(path).join(FREEZE));
        }
    }
    found
}

/// Suspends all processes of the cgroup.
///
/// # Errors
/// The switch cannot be written.
pub fn freeze(switch: &Path) -> Result<(), String> {
    set(switch, if switch.ends_with(STATE) { "FROZEN" } else { "1" })
}

/// Resumes the processes. Succeeds if the cgroup no longer exists.
///
/// # Errors
/// The switch cannot be written.
pub fn thaw(switch: &Path) -> Result<(), String> {
    if switch.exists() { set(switch, thawed(switch)) } else { Ok(()) }
}

/// What is written to a switch to thaw its processes.
#[must_use]
pub fn thawed(switch: &Path) -> &'static str {
    if switch.ends_with(STATE) { "THAWED" } else { "0" }
}

/// Whether the cgroup of this process is frozen, as after `docker pause`.
#[must_use]
pub fn is_frozen(process: u32) -> bool {
    let state = switch(process).ok().and_then(|switch| fs::read_to_string(switch).ok());
    state.is_some_and(|state| matches!(state.trim(), "FROZEN" | "1"))
}

/// Whether every process has stopped, which takes a moment after the request.
#[must_use]
pub fn has_frozen(switch: &Path) -> bool {
    let file =
        if switch.ends_with(STATE) { switch.to_owned() } else { switch.with_file_name("cgroup.events") };
    fs::read_to_string(file).is_ok_and(|text| text.lines().any(|line| matches!(line, "FROZEN" | "frozen 1")))
}

fn set(switch: &Path, word: &str) -> Result<(), String> {
    fs::write(switch, word).map_err(|error| format!("{}: {error}", switch.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_are_found_and_a_whole_host_is_never_frozen() {
        let first = candidates("7:cpu,cpuacct:/docker/abc\n3:freezer:/docker/abc\n0::/docker/abc\n");
        assert_eq!(
            first,
            [
                Path::new("/sys/fs/cgroup/freezer/docker/abc/freezer.state"),
                Path::new("/sys/fs/cgroup/docker/abc/cgroup.freeze")
            ]
        );
        let second = candidates("0::/system.slice/docker-abc.scope\n");
        assert_eq!(second, [Path::new("/sys/fs/cgroup/system.slice/docker-abc.scope/cgroup.freeze")]);
        assert!(candidates("3:freezer:/\n0::/\n").is_empty());
    }

    #[test]
    fn the_script_thaws_before_timeout_exits() {
        let switch = tempfile::NamedTempFile::new().unwrap();
        let slow = r#"file=$2; timeout() {
            command timeout "$@"; for _ in $(seq 100); do grep -x 0 "$file" >&2 && return; sleep 0.1; done
        }"#;
        let script = format!("{slow}\n{}", include_str!("freeze.sh"));
        let output = std::process::Command::new("sh")
            .args(["-c", &script, "freeze", "60"])
            .arg(switch.path())
            .output();
        assert_eq!(output.unwrap().stderr, b"0\n");
    }

    #[test]
    fn the_kernels_values_are_written_and_a_missing_cgroup_needs_no_thaw() {
        let dir = tempfile::tempdir().unwrap();
        for (name, on, off) in [(STATE, "FROZEN", "THAWED"), (FREEZE, "1", "0")] {
            let switch = dir.path().join(name);
            fs::write(&switch, "").unwrap();
            freeze(&switch).unwrap();
            assert_eq!(fs::read_to_string(&switch).unwrap(), on);
            thaw(&switch).unwrap();
            assert_eq!(fs::read_to_string(&switch).unwrap(), off);
        }
        thaw(&dir.path().join("gone").join(STATE)).unwrap();
        assert!(freeze(&dir.path().join("gone").join(STATE)).is_err());
    }
}
