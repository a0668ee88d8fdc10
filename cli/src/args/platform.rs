//! The grammar of the commands that set up hosts: `platform create`, `host add` and `upgrade`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use muster_model::ids::Name;
use muster_model::spec::{Detection, Span};

use crate::ssh::destination::{HostArgument, Overrides};

/// `platform ...`
#[derive(Debug, Subcommand)]
pub enum PlatformCommand {
    /// Install Muster on servers over SSH, or on this machine, and make them a platform
    #[command(after_help = "\
Examples:
  muster platform create shop root@203.0.113.1 root@203.0.113.2 admin@203.0.113.3
  muster platform create shop db1 db2 db3             aliases from ~/.ssh/config
  muster platform create shop root@a.example.com:2222,address=10.0.0.1,name=db1,zone=fsn1
  muster platform create --local                      this machine alone

Every host is checked before any is changed. Docker and the network tools are installed with apt where they are
missing. After an interruption or an error, run the same command again: it continues where it stopped.
Hosts need 7400/tcp and 51820/udp open to each other, and 7400/tcp to this machine (or see --tunnel).")]
    Create(CreateArgs),
}

/// Arguments of `platform create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Name of the platform and of its context [default with --local: local]
    #[arg(required_unless_present = "local")]
    pub name: Option<Name>,
    /// [USER@]HOST[:PORT] as for ssh, optionally followed by ,address=IP ,name=NAME ,zone=ZONE
    #[arg(value_name = "HOST", required_unless_present = "local", conflicts_with = "local")]
    pub hosts: Vec<HostArgument>,
    /// Use this machine, without SSH; --local=address=IP,name=NAME,zone=ZONE overrides what is detected
    #[arg(long, value_name = "SETTINGS", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    pub local: Option<Overrides>,
    /// Number of coordinators: 1 or 3 [default: 3 with three or more hosts]
    #[arg(long, value_name = "1|3", value_parser = coordinators)]
    pub coordinators: Option<usize>,
    /// Reach the coordinators through SSH instead of port 7400, now and later [default: if a jump host requires it]
    #[arg(long, conflicts_with = "local")]
    pub tunnel: bool,
    #[command(flatten)]
    pub setup: SetupArgs,
}

/// Arguments of `host add`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  muster host add root@203.0.113.4
  muster host add admin@db5,zone=hel1
  muster host add --coordinator db2 db3       grow from one coordinator to three; the hosts may have joined already")]
pub struct AddArgs {
    /// [USER@]HOST[:PORT] as for ssh, optionally followed by ,address=IP ,name=NAME ,zone=ZONE
    #[arg(value_name = "HOST", required = true)]
    pub hosts: Vec<HostArgument>,
    /// Run a coordinator on each too
    #[arg(long)]
    pub coordinator: bool,
    #[command(flatten)]
    pub setup: SetupArgs,
}

/// Arguments of `host replace`.
#[derive(Debug, Clone, Args)]
pub struct ReplaceHostArgs {
    /// The lost host's name or id
    pub lost: muster_model::ids::Name,
    /// [USER@]HOST[:PORT] as for ssh, optionally followed by ,address=IP ,name=NAME ,zone=ZONE
    #[arg(value_name = "HOST")]
    pub host: HostArgument,
    #[command(flatten)]
    pub setup: SetupArgs,
}

/// Options of `platform create`, `host add` and `host replace`.
#[derive(Debug, Clone, Args)]
pub struct SetupArgs {
    /// Check the hosts and show what would be done; change nothing
    #[arg(long)]
    pub check: bool,
    /// Continue although this check fails; its name is in brackets in the error. May be repeated
    #[arg(long, value_name = "CHECK", value_delimiter = ',')]
    pub skip_check: Vec<String>,
    /// Timings of new coordinators [default: the platform's, chosen from the measured round trip]
    #[arg(long, value_name = "lan|vps|wan", value_parser = timings)]
    pub timings: Option<Detection>,
    #[command(flatten)]
    pub ssh: SshArgs,
}

/// Options of every command that uses SSH.
#[derive(Debug, Clone, Args)]
pub struct SshArgs {
    /// Use this file instead of ~/.ssh/config; remembered for the platform
    #[arg(long, env = "MUSTER_SSH_CONFIG", hide_env_values = true, value_name = "FILE")]
    pub ssh_config: Option<PathBuf>,
}

/// Arguments of `upgrade`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  muster upgrade                              list the steps; change nothing
  muster upgrade --ssh                        carry them out on the hosts of `platform create` and `host add`
  muster upgrade --ssh root@db1 root@db2      the same for a platform that was set up manually

Agents are upgraded first, then the coordinators, the leader last. No container is restarted.")]
pub struct UpgradeArgs {
    /// The target version [default: this CLI's]
    #[arg(long, value_name = "VERSION", default_value = env!("CARGO_PKG_VERSION"), conflicts_with = "ssh")]
    pub to: String,
    /// The target version is older, so coordinators come first
    #[arg(long = "downgrade", alias = "back")]
    pub back: bool,
    /// Install this installation's binaries and units over SSH, with health checks between the steps
    #[arg(long)]
    pub ssh: bool,
    /// [USER@]HOST[:PORT] of hosts whose SSH destination is not remembered, or has changed
    #[arg(value_name = "HOST", requires = "ssh")]
    pub hosts: Vec<crate::ssh::destination::Destination>,
    /// With --ssh: longest wait for the platform to be healthy after each step
    #[arg(long, default_value = "5m", value_name = "SPAN", requires = "ssh")]
    pub timeout: Span,
    #[command(flatten)]
    pub connection: SshArgs,
}

pub(super) fn coordinators(text: &str) -> Result<usize, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        _ => Err("expected 1 or 3; `muster host add --coordinator` adds more later".to_owned()),
    }
}

fn timings(text: &str) -> Result<Detection, String> {
    serde_json::from_value(text.into()).map_err(|_| "expected lan, vps or wan".to_owned())
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::args::Cli;

    #[test]
    fn a_platform_needs_hosts_or_local_but_not_both() {
        let parses = |line: &str| Cli::try_parse_from(format!("muster {line}").split(' ')).is_ok();
        for line in [
            "platform create shop root@a root@b admin@c",
            "platform create --local",
            "platform create --local shop",
            "platform create shop --local=name=one",
            "host add root@d,zone=b --coordinator",
            "upgrade --to 0.2.0 --back",
            "upgrade --ssh root@a root@b",
        ] {
            assert!(parses(line), "{line}");
        }
        for line in [
            "platform create shop",
            "platform create root@a root@b",
            "platform create shop root@a --local",
            "platform create shop a b --coordinators 2",
            "upgrade root@a",
            "upgrade --ssh --to 0.3.0",
        ] {
            assert!(!parses(line), "{line}");
        }
    }
}
