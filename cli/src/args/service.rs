//! The grammar of `muster service`.

use clap::{Args, Subcommand};
use muster_model::ids::{Name, Slot};

use super::{SlotOrIndex, Target, WaitArgs};

/// `service ...`
#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// Make another member the primary
    Switchover {
        /// The service
        service: Name,
        /// Slot of the new primary [default: the best replica]
        #[arg(long, value_name = "SLOT")]
        to: Option<SlotOrIndex>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Restart a service's members one at a time, or a single member
    Restart {
        /// The service, or one slot of it
        #[arg(value_name = "SERVICE[/SLOT]")]
        target: Target,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Stop an app or a gateway until it is started again
    ///
    /// Its data is kept, and its jobs are suspended. It stays stopped through `muster apply` and restarts.
    Stop {
        /// The service
        service: Name,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Start a stopped service, or resume members that were stopped for disk space
    Start {
        /// The service
        service: Name,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Run a job of an app now, and wait for its result
    Run {
        /// The job, for example web-cleanup for the job `cleanup` of the app `web`
        job: Name,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Replace a member with a new one, on another host if one fits
    #[command(after_help = "\
Examples:
  muster service replace pg-main/2                  copies the data from its peers, then deletes the old copy
  muster service replace wiki/1                     moves an app with its volumes
  muster service replace wiki/1 --confirm-lost      starts it from its standby copy
  muster service replace bus/1 --confirm-lost       its host and its data are permanently lost")]
    Replace {
        /// The slot
        #[arg(value_name = "SERVICE/SLOT")]
        slot: Slot,
        /// Confirm that the host is permanently off, so that the old member's stop is not awaited
        #[arg(long)]
        confirm_lost: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Change the number of members
    ///
    /// It changes the spec inside the platform, not your file, and prints the line to write there.
    Scale {
        /// The service
        service: Name,
        /// The new number of members
        members: u32,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Roll out an image, one member at a time and the primary last
    ///
    /// Without --image, resumes a cancelled update to the newest revision.
    Update {
        /// The service
        service: Name,
        /// The image; its current name rolls out new content under the same tag
        #[arg(long)]
        image: Option<String>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Upgrade a database to a new major version
    ///
    /// Takes a backup, and rehearses the upgrade on a restored copy. PostgreSQL and MariaDB are then stopped and upgraded,
    /// and their old data is kept as a way back. Redis gets a rolling update.
    #[command(after_help = "\
Examples:
  muster service upgrade db --to 17 --rehearse    changes nothing, and measures the pause
  muster service upgrade db --to 17")]
    Upgrade {
        /// The service
        service: Name,
        /// The new version, such as 17 or 11.8
        #[arg(long, value_name = "VERSION")]
        to: String,
        /// Stop after the rehearsal
        #[arg(long)]
        rehearse: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// List a service's revisions: when and by whom they were created, and whether they served
    History {
        /// The service
        service: Name,
    },
    /// Roll a service back to an earlier revision
    ///
    /// Shows the difference first. Access restrictions stay, and migrations are not reverted.
    Rollback(super::RollbackArgs),
    /// Copy the objects of an s3 service to another one, such as a larger layout
    ///
    /// TARGET needs `copy_from: SOURCE` in its spec. Each run checks both services, copies what is new or changed, verifies
    /// the result, and prints the remaining steps. SOURCE is only read.
    #[command(after_help = "\
Examples:
  muster service copy files store            while apps still write; repeat it to catch up
  muster service copy files store --final    after the writers of files have stopped")]
    Copy {
        /// The service that has the objects
        source: Name,
        /// The new service
        target: Name,
        /// Also delete from TARGET what SOURCE no longer has, compare every byte, and fail if SOURCE changes meanwhile
        #[arg(long = "final")]
        is_final: bool,
        /// Continue although others have written objects to TARGET; those can be overwritten or deleted
        #[arg(long)]
        overwrite: bool,
    },
    /// After a control plane recovery, adopt a service that is running on the hosts
    ///
    /// `muster status` names what was found. Nothing is restarted; data and passwords are kept.
    Adopt {
        /// The service
        service: Name,
    },
    /// Remove a service, and keep or delete its data
    Remove {
        /// The service
        service: Name,
        #[command(flatten)]
        data: DataArgs,
        /// Do not take a last backup
        #[arg(long)]
        no_backup: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
}

/// What becomes of the data of a removed service.
#[derive(Debug, Clone, Copy, Args)]
#[group(required = true, multiple = false)]
pub struct DataArgs {
    /// Quarantine the data on its hosts
    #[arg(long)]
    pub keep_data: bool,
    /// Delete the data permanently
    #[arg(long)]
    pub destroy_data: bool,
}
