//! Read-only mounts of host paths: what can be mounted, and the paths that never can.

use std::path::Path;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The agent feature that applies host mounts and a member's own egress.
pub const HOST_ACCESS_FEATURE: &str = "host-access";

/// A read-only, non-recursive mount of a host path.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct HostMount {
    /// What is mounted.
    pub source: HostSource,
    /// Absolute path in the container.
    pub path: String,
}

/// What a host mount shows.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HostSource {
    /// A directory or file that an admin granted.
    Path(String),
    /// An empty directory on the root file system, for measuring its usage.
    RootFileSystem,
    /// An empty directory on the file system that holds members' data.
    DataFileSystem,
    /// The host's `/proc/net/dev`.
    NetworkCounters,
}

/// The mounts that need no grant, by name.
pub const BUILT_IN: [(&str, HostSource); 3] = [
    ("root-fs", HostSource::RootFileSystem),
    ("data-fs", HostSource::DataFileSystem),
    ("network-counters", HostSource::NetworkCounters),
];

impl HostSource {
    /// The built-in mount of this name.
    #[must_use]
    pub fn built_in(name: &str) -> Option<Self> {
        BUILT_IN.into_iter().find(|(known, _)| *known == name).map(|(_, source)| source)
    }
}

impl std::fmt::Display for HostSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Path(path) => path,
            Self::RootFileSystem => "an empty directory on the root file system",
            Self::DataFileSystem => "an empty directory on the file system of Muster's data",
            Self::NetworkCounters => "the network interface counters",
        })
    }
}

/// The default locations that no mount may expose, and what each contains. `*` matches one component.
pub const PROTECTED: [(&str, &str); 16] = [
    ("/var/lib/muster", "Muster's state, keys and members' data"),
    ("/etc/muster", "Muster's configuration"),
    ("/root/.config/muster", "operators' keys"),
    ("/home/*/.config/muster", "operators' keys"),
    ("/run", "the Docker socket and members' secrets"),
    ("/var/run", "the Docker socket and members' secrets"),
    ("/proc", "the environment and files of other containers"),
    ("/dev", "the host's devices"),
    ("/var/lib/docker", "Docker's data"),
    ("/var/snap/docker", "Docker's data"),
    ("/var/lib/containerd", "containerd's data"),
    ("/etc/docker", "Docker's configuration and keys"),
    ("/root/.docker", "Docker's credentials"),
    ("/home/*/.docker", "Docker's credentials"),
    ("/sys/kernel/debug", "the kernel's debugging interface"),
    ("/sys/kernel/tracing", "the kernel's tracing interface"),
];

/// The protected location that this absolute path is, contains or lies in. Symbolic links are not resolved.
#[must_use]
pub fn exposes(path: &Path) -> Option<(&'static str, &'static str)> {
    PROTECTED.into_iter().find(|(protected, _)| {
        Path::new(protected).iter().zip(path).all(|(pattern, part)| pattern == "*" || pattern == part)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ancestors_and_descendants_of_protected_paths_are_refused_and_siblings_are_not() {
        let ancestors = ["/", "/var", "/var/lib", "/etc", "/root", "/home", "/home/ann", "/home/ann/.config"];
        let inside = ["/run/docker.sock", "/proc/1/root", "/var/lib/muster/agent/members/3", "/dev/sda"];
        for path in ancestors.iter().chain(&inside).chain(&["/var/lib/docker", "/home/ann/.config/muster/x"])
        {
            assert!(exposes(Path::new(path)).is_some(), "{path}");
        }
        for path in
            ["/etc/ssl/certs", "/var/log", "/var/lib/muster-site", "/running", "/home/ann/site", "/srv"]
        {
            assert_eq!(exposes(Path::new(path)), None, "{path}");
        }
    }
}
