//! `update`, `patch` and `doctor`.

use std::path::PathBuf;

use clap::Args;
use muster_model::spec::Span;

use super::SshArgs;
use crate::ssh::destination::Destination;

/// Arguments of `update`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  muster update --check          list the pending updates
  muster update                  take all that can be undone, one service at a time
  muster update db               only those of one service
  muster update db/defaults-2    one update, even if it is irreversible

After an interruption, the same command continues. Exit code 2: some of the selected updates remain.")]
pub struct UpdateArgs {
    /// SERVICE, CODE or SERVICE/CODE [default: all]
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Only list them
    #[arg(long)]
    pub check: bool,
    /// Timeout for each service
    #[arg(long, default_value = "30m", value_name = "SPAN")]
    pub timeout: Span,
}

/// Arguments of `patch`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  muster patch --check                list old images and the hosts' pending packages
  muster patch --yes                  rebuild and roll out the images, then upgrade and reboot the hosts one at a time
  muster patch --only postgres-17     one image

Exit code 0: up to date. 2: something is pending or was skipped. 3: refused. 4: a rollout or a host failed. 1: a build or SSH failed.")]
pub struct PatchArgs {
    /// Only report; this refreshes the hosts' package lists, and builds nothing
    #[arg(long)]
    pub check: bool,
    /// `images`, `hosts`, an image recipe or a host; repeatable
    #[arg(long, value_name = "NAME")]
    pub only: Vec<String>,
    /// Also patch the images and hosts whose restart interrupts a service
    #[arg(long)]
    pub accept_outage: bool,
    /// [USER@]HOST[:PORT] of a host whose SSH destination is not remembered; repeatable
    #[arg(long, value_name = "HOST")]
    pub ssh: Vec<Destination>,
    /// Timeout for each rollout, and for each step of a host
    #[arg(long, default_value = "15m", value_name = "SPAN")]
    pub timeout: Span,
    #[command(flatten)]
    pub connection: SshArgs,
}

/// Arguments of `doctor`.
#[derive(Debug, Args)]
#[command(after_help = "Exit code 0: no findings. 2: there are findings.")]
pub struct DoctorArgs {
    /// Omit the findings with this code; repeatable
    #[arg(long, value_name = "CODE[/OBJECT]", conflicts_with = "bundle")]
    pub ignore: Vec<String>,
    /// Write an archive for a bug report instead; it has no secrets, and needs no quorum
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "muster-bundle.tar.gz")]
    pub bundle: Option<PathBuf>,
}
