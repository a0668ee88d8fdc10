//! The grammar of `muster service`.

use clap::{Args, Subcommand};
use muster_model::ids::{Name, Slot};

use super::{SlotOrIndex, Target, WaitArgs};

/// `service ...`
#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// Another member leads
    Switchover {
        /// The service
        service: Name,
        /// Slot that is to lead [default: the best]
        #[arg(long, value_name = "SLOT")]
        to: Option<SlotOrIndex>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Restart its members one after the other, or one of them
    Restart {
        /// The service, or one slot of it
        #[arg(value_name = "SERVICE[/SLOT]")]
        target: Target,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Put a new member into a slot, on another host if one fits
    #[command(after_help = "\
Examples:
  muster service replace pg-main/2                  its data is copied anew; the old data is set aside
  muster service replace bus/1 --confirm-lost       its host never comes back, and its data with it")]
    Replace {
        /// The slot
        #[arg(value_name = "SERVICE/SLOT")]
        slot: Slot,
        /// Its host never comes back: do not wait until the old member is known to have stopped
        #[arg(long)]
        confirm_lost: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Change the number of its members
    ///
    /// It changes the spec inside the platform, not your file, and prints the line to write there.
    Scale {
        /// The service
        service: Name,
        /// How many
        members: u32,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Move its members to another image, one after the other, the leader last
    ///
    /// Without --image to the newest revision of its spec: goes on with an update that was cancelled.
    Update {
        /// The service
        service: Name,
        /// The image, which every host of the service must have
        #[arg(long)]
        image: Option<String>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Back to its previous revision
    Rollback {
        /// The service
        service: Name,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// After a recovery: take back one that was found on hosts, as it runs
    ///
    /// `muster status` names what was found. Nothing is started again; data and passwords stay.
    Adopt {
        /// The service
        service: Name,
    },
    /// Remove it, and say what becomes of its data
    Remove {
        /// The service
        service: Name,
        #[command(flatten)]
        data: DataArgs,
        #[command(flatten)]
        wait: WaitArgs,
    },
}

/// What becomes of the data of a removed service.
#[derive(Debug, Clone, Copy, Args)]
#[group(required = true, multiple = false)]
pub struct DataArgs {
    /// Set the data aside on its hosts
    #[arg(long)]
    pub keep_data: bool,
    /// Delete the data for good
    #[arg(long)]
    pub destroy_data: bool,
}
