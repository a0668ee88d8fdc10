//! The arguments of `muster backup`.

use clap::Subcommand;
use muster_model::ids::Name;

/// `backup ...`
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Take backups now, and wait for them
    ///
    /// An app with volumes is stopped briefly, one member at a time, unless it has `backup: { live: true }`.
    Run {
        /// The services; default: all that are backed up, and the platform's spec and secrets
        #[arg(value_name = "SERVICE")]
        services: Vec<Name>,
        /// Take a full backup, even if a differential one would do
        #[arg(long)]
        full: bool,
        /// Return without waiting for the result
        #[arg(long, alias = "no-wait")]
        detach: bool,
    },
    /// List the backups in the repository
    Ls {
        /// The service, which may have been removed; default: all
        service: Option<Name>,
    },
    /// Show what can be restored for a service, or the details of one backup
    Show {
        /// The service
        service: Name,
        /// The backup's id
        id: Option<String>,
    },
    /// Restore a backup into a temporary container, check it, and remove it
    Verify {
        /// The service
        service: Name,
        /// The backup's id; default: the newest
        #[arg(long, value_name = "ID")]
        backup: Option<String>,
        /// Return without waiting for the result
        #[arg(long, alias = "no-wait")]
        detach: bool,
    },
    /// Permanently delete all backups of a closed lineage
    Rm {
        /// The service, which may have been removed
        service: Name,
        /// The lineage, from `muster backup ls`
        #[arg(long, value_name = "ID")]
        lineage: String,
    },
    /// Print the encryption key and repository paths of a service's backups, for a restore without Muster
    Key {
        /// The service
        service: Name,
    },
}
