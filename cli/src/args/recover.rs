//! Arguments of `recover`.

use std::path::PathBuf;

use clap::Args;
use muster_model::ids::Name;
use muster_model::time::Timestamp;

use super::SetupArgs;
use crate::ssh::destination::{HostArgument, Overrides};

/// Arguments of `recover`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  muster recover --repository https://s3.example.com/backups/prod root@203.0.113.1 root@203.0.113.2 root@203.0.113.3
  muster recover --repository https://s3.example.com/backups/prod --check     only show what can be recovered
  muster recover --repository https://s3.example.com/backups/prod             into the context's empty platform
  muster recover --repository https://s3.example.com/backups/prod --drill --clean-up root@198.51.100.7

The repository's keys and the passphrase are read from files, from MUSTER_BACKUP_ACCESS_KEY, MUSTER_BACKUP_SECRET_KEY and
MUSTER_BACKUP_PASSPHRASE, or at a prompt. After an interruption or an error, run the same command again: it continues.")]
pub struct RecoverArgs {
    /// The new servers, as for `platform create`; with ,name=NAME of a lost host, a server gets that host's labels
    #[arg(value_name = "HOST", conflicts_with = "local")]
    pub hosts: Vec<HostArgument>,
    /// The spec's `backup.repository`: https://HOST[:PORT]/BUCKET[/PATH]
    #[arg(long, value_name = "URL")]
    pub repository: String,
    /// The bucket's region [default: us-east-1]
    #[arg(long)]
    pub region: Option<String>,
    /// The certificate of the repository's CA, if it is not a public one
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Read the repository's access key from this file
    #[arg(long, value_name = "FILE")]
    pub access_key_file: Option<PathBuf>,
    /// Read the repository's secret key from this file
    #[arg(long, value_name = "FILE")]
    pub secret_key_file: Option<PathBuf>,
    /// Read the passphrase from this file
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
    /// Recover the spec, the secrets and the data of this time, written as for `restore` [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = crate::instant::parse)]
    pub at: Option<Timestamp>,
    /// Take the spec and the secrets from this platform snapshot
    #[arg(long, value_name = "ID")]
    pub snapshot: Option<String>,
    /// Start this service without its data. May be repeated
    #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
    pub empty: Vec<Name>,
    /// Test the recovery on spare servers, cut off from the outside, and record the result on the context's platform
    #[arg(long, conflicts_with_all = ["check", "empty"])]
    pub drill: bool,
    /// After the drill, remove the copy with its data and secrets from the servers
    #[arg(long, requires = "drill")]
    pub clean_up: bool,
    /// Never write to the repository. Unlike in a drill, apps and jobs run with their access to the outside
    #[arg(long)]
    pub read_only: bool,
    /// Read the repository from the first server [default: if this machine has no Docker]
    #[arg(long)]
    pub read_on_server: bool,
    /// Read the repository with this copy of the image muster/backup, instead of building it
    #[arg(long, value_name = "IMAGE", value_parser = image)]
    pub image: Option<String>,
    /// Use this machine as the only server; see `platform create`
    #[arg(long, value_name = "SETTINGS", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    pub local: Option<Overrides>,
    /// Number of coordinators: 1 or 3 [default: 3 with three or more hosts]
    #[arg(long, value_name = "1|3", value_parser = super::platform::coordinators)]
    pub coordinators: Option<usize>,
    /// Reach the coordinators through SSH; see `platform create`
    #[arg(long, conflicts_with = "local")]
    pub tunnel: bool,
    #[command(flatten)]
    pub setup: SetupArgs,
}

fn image(text: &str) -> Result<String, String> {
    if muster_model::image::is_image_name(text) && !text.starts_with('-') {
        Ok(text.to_owned())
    } else {
        Err("expected an image name such as registry.example.com/muster/backup:3".to_owned())
    }
}
