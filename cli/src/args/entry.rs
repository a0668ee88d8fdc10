//! The grammar of `muster entry`.

use clap::Subcommand;
use muster_model::ids::Name;

use super::WaitArgs;

/// `entry ...`
#[derive(Debug, Subcommand)]
pub enum EntryCommand {
    /// Move a gateway's floating address to a host
    Move {
        /// A host with a ready member of the gateway
        host: Name,
        /// The gateway [default: the only one on that host]
        #[arg(long)]
        gateway: Option<Name>,
        #[command(flatten)]
        wait: WaitArgs,
    },
}
