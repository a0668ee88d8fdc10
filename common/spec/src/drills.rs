//! The built-in drills, embedded from `deploy/examples/drills`.

/// A drill that needs no file.
#[derive(Debug, serde::Serialize)]
pub struct BuiltIn {
    /// Its name on the command line and in a spec.
    pub name: &'static str,
    /// What it does, in one line.
    pub summary: &'static str,
    /// Its definition, in the format of a drill file.
    pub yaml: &'static str,
}

macro_rules! built_in {
    ($name:literal, $summary:literal) => {
        BuiltIn {
            name: $name,
            summary: $summary,
            yaml: include_str!(concat!("../../../deploy/examples/drills/", $name, ".yaml")),
        }
    };
}

/// All built-in drills.
pub const ALL: &[BuiltIn] = &[
    built_in!("kill-primary", "Kill the container of the primary"),
    built_in!("kill-replica", "Kill the container of a replica"),
    built_in!("kill-host", "Isolate the host of the primary and kill its members, for 40 s"),
    built_in!("freeze", "Freeze the container of the primary for 15 s (not for PostgreSQL)"),
    built_in!("full-outage", "Kill all members at once and keep them down for 10 s"),
    built_in!("partition", "Partition the host of the primary from the other hosts, for 30 s"),
    built_in!("partition-one-way", "Drop what the other hosts send to the host of the primary, for 30 s"),
    built_in!("hang-process", "Suspend the server process of the primary under load, for 30 s"),
    built_in!("slow-disk", "Stall the disk of the primary's host under load, for 30 s"),
    built_in!("lossy-network", "Drop 30 % of the packets to the host of the primary under load, for 60 s"),
    built_in!("stop-docker", "Stop Docker on the host of the primary, for 20 s"),
    built_in!("stop-agent", "Stop the agent on the host of the primary, for 20 s"),
    built_in!("kill-coordinator", "Kill the leading coordinator and keep it down for 20 s"),
    built_in!("kill-gateway-host", "Isolate a host of an app's gateway and kill its members, for 30 s"),
];

/// The built-in drill of this name.
#[must_use]
pub fn named(name: &str) -> Option<&'static BuiltIn> {
    ALL.iter().find(|drill| drill.name == name)
}
