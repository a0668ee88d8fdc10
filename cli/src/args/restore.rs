//! The grammar of `muster restore` and `muster data`.

use clap::{Args, Subcommand};
use muster_model::ids::{Name, Slot};
use muster_model::time::Timestamp;

use super::WaitArgs;

/// Arguments of `restore`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  muster restore pg-main --at '10m ago' --as pg-before    into a new service; pg-main is not touched
  muster restore pg-main --at '2026-03-01 14:05 UTC'      in place; the present data is kept
  muster restore pg-main --into pg-staging                refresh a clone
  muster restore wiki                                     the newest state in the repository

The backup is downloaded and checked while the service continues to run. `muster backup ls SERVICE` shows what can be restored.")]
pub struct RestoreArgs {
    /// The service whose backup is restored; it may have been removed
    pub service: Name,
    /// The instant to restore, such as '2026-03-01 14:05' (local time), '2026-03-01 14:05 UTC' or '10m ago'
    #[arg(long, value_name = "TIME", value_parser = crate::instant::parse)]
    pub at: Option<Timestamp>,
    /// Restore this backup of `muster backup ls`
    #[arg(long, value_name = "ID")]
    pub backup: Option<String>,
    /// Restore the newest state of this lineage of `muster backup ls`
    #[arg(long, value_name = "ID", conflicts_with_all = ["at", "backup", "empty"])]
    pub lineage: Option<String>,
    /// Restore into a new service of this name
    #[arg(long = "as", value_name = "NEW")]
    pub as_name: Option<Name>,
    /// Replace the data of this service, which declares `copy_of: SERVICE`
    #[arg(long, value_name = "CLONE", conflicts_with_all = ["as_name", "empty"])]
    pub into: Option<Name>,
    /// Confirm that the service's hosts that are down are permanently off
    #[arg(long, conflicts_with = "as_name")]
    pub confirm_lost: bool,
    /// Let a service that is waiting for a restore start without data, or accept the incomplete data of a failed restore
    #[arg(long, conflicts_with_all = ["at", "backup", "as_name", "confirm_lost"])]
    pub empty: bool,
    /// Whether the command waits.
    #[command(flatten)]
    pub wait: WaitArgs,
}

/// `data ...`
#[derive(Debug, Subcommand)]
pub enum DataCommand {
    /// List the data that hosts keep without using it
    Ls {
        /// Only this service
        service: Option<Name>,
    },
    /// List the files in kept data, or copy them to this machine
    #[command(after_help = "\
Examples:
  muster data files h1/7-1772373900000                                list all files
  muster data files h1/7-1772373900000 data/uploads --copy-to .       copy a directory
  muster data files 12 --member wiki/2 --copy-to - > wiki.tar         write a tar archive")]
    Files {
        /// From `muster data ls`
        id: String,
        /// A volume's name, followed by a path in it; the default is all volumes
        path: Option<String>,
        /// The member to read, if the data is of several
        #[arg(long, value_name = "SERVICE/N")]
        member: Option<Slot>,
        /// Copy to this local path, as `muster cp` does; `-` writes a tar archive to standard output
        #[arg(long, value_name = "DESTINATION")]
        copy_to: Option<String>,
    },
    /// Stop reporting the writes that a service's takeovers left behind; nothing is deleted
    Dismiss {
        /// The service
        service: Name,
    },
    /// Bring kept data back; the data that it replaces is kept in turn
    Restore {
        /// From `muster data ls`
        id: String,
        /// Give a single directory to this member instead of the one that it came from
        #[arg(long, value_name = "SERVICE/N")]
        into: Option<Slot>,
        /// Let the volumes that a single directory lacks start empty
        #[arg(long)]
        allow_empty: bool,
        /// Whether the command waits.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Delete kept data permanently
    Rm {
        /// From `muster data ls`
        id: String,
    },
}
