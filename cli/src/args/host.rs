//! The grammar of `muster host`.

use clap::{Args, Subcommand};
use muster_model::ids::Name;
use muster_model::spec::Span;

use super::{AddArgs, ReplaceHostArgs, WaitArgs};

/// `host ...`
#[derive(Debug, Subcommand)]
pub enum HostCommand {
    /// Install Muster on more servers over SSH, and join them to the platform
    Add(AddArgs),
    /// Let a reinstalled or new server take the place of a lost host, including its coordinator
    ///
    /// The server gets the lost host's name, zone and labels. Its members are replaced at once, and the lost host is
    /// removed. Exit code 3 if that host may still be running, or if a member has no other copy of its data.
    Replace(ReplaceHostArgs),
    /// List hosts
    Ls,
    /// Show one host
    Show {
        /// The host's name or id
        host: Name,
    },
    /// Stop placing members on a host; existing members stay
    Cordon {
        /// The host's name or id
        host: Name,
    },
    /// Move primaries off a host, and replace its members on other hosts
    ///
    /// Exit code 3 if something must stay; the reasons are printed. `muster host uncordon` ends it.
    Drain {
        /// The host's name or id
        host: Name,
        /// Timeout
        #[arg(long, default_value = "30m", value_name = "SPAN")]
        timeout: Span,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Stop a host's members in order, for a reboot or other work
    ///
    /// Primaries are switched over first. Refused (exit code 3) if a service would stop without the host.
    /// Its members are not replaced, however long it takes. `muster host uncordon` ends it.
    Maintenance(MaintenanceArgs),
    /// Reboot hosts one at a time: stop the members in order, reboot, and wait until all services are healthy
    #[command(after_help = "\
Examples:
  muster host reboot h2
  muster host reboot --all --one-by-one --command 'hcloud server reboot {host}'

--command runs on this machine, with {host} and {address} replaced. A host counts as rebooted when its agent has restarted.
If a host does not return or a service does not recover, no further host is rebooted and the exit code is 4.")]
    Reboot(RebootArgs),
    /// Revoke a host's key; its agent is disconnected within 2 s
    ///
    /// The host then counts as down; its containers keep running until you stop them there.
    Revoke {
        /// The host's name or id
        host: Name,
        /// Reason, for the audit log
        #[arg(
            long = "reason",
            alias = "why",
            default_value = "",
            hide_default_value = true,
            value_name = "TEXT"
        )]
        why: String,
    },
    /// Remove a host permanently; it must have no members that are still needed
    ///
    /// Its agent's keys are revoked. Nothing is changed on the server, and a coordinator on it keeps running.
    Remove {
        /// The host's name or id
        host: Name,
    },
    /// After a control plane recovery, retire the members on a host that are not in the spec
    ///
    /// They are stopped, and their data is quarantined on the host. `muster status` lists them.
    #[command(name = "retire-orphans", alias = "settle")]
    Settle {
        /// The host's name or id
        host: Name,
    },
    /// End the holds on automatic repairs, so that the members of lost hosts are replaced
    ///
    /// When more than a third of all hosts go down within a minute, nothing is retired or replaced. After a full outage, a
    /// failover that would lose writes waits five minutes for their host. Run this only if the hosts will not return. It also
    /// resets the limit on repeated failovers.
    #[command(name = "release-hold", alias = "release-brake")]
    ReleaseBrake,
    /// End a cordon, drain or maintenance
    Uncordon {
        /// The host's name or id
        host: Name,
    },
}

/// Arguments of `host maintenance`.
#[derive(Debug, Args)]
pub struct MaintenanceArgs {
    /// The host's name or id
    pub host: Name,
    /// Proceed even if services stop without the host
    #[arg(long)]
    pub accept_outage: bool,
    /// Timeout
    #[arg(long, default_value = "15m", value_name = "SPAN")]
    pub timeout: Span,
    #[command(flatten)]
    pub wait: WaitArgs,
}

/// Arguments of `host reboot`.
#[derive(Debug, Args)]
pub struct RebootArgs {
    /// Names or ids, in this order
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    pub hosts: Vec<Name>,
    /// Every host of the platform
    #[arg(long, requires = "one_by_one")]
    pub all: bool,
    /// Required with --all; hosts are never rebooted concurrently
    #[arg(long)]
    pub one_by_one: bool,
    /// Shell command that reboots a host
    #[arg(long, default_value = "ssh root@{address} systemctl reboot", value_name = "CMD")]
    pub command: String,
    /// Proceed even if services stop without a host
    #[arg(long)]
    pub accept_outage: bool,
    /// Timeout for each step
    #[arg(long, default_value = "15m", value_name = "SPAN")]
    pub timeout: Span,
}
