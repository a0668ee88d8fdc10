//! The grammar of `muster ui`, `muster notify` and `muster api`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use muster_model::ids::Name;

/// `ui`
#[derive(Debug, Args)]
pub struct UiArgs {
    /// The port on 127.0.0.1 [default: any free one]
    #[arg(long)]
    pub port: Option<u16>,
    /// Print the link without opening a browser
    #[arg(long)]
    pub no_browser: bool,
}

/// `notify ...`
#[derive(Debug, Subcommand)]
pub enum NotifyCommand {
    /// Send a test message from the leading coordinator
    Test {
        /// A receiver under `notify` in the spec [default: all]
        receiver: Option<Name>,
    },
}

/// `api ...`
#[derive(Debug, Subcommand)]
pub enum ApiCommand {
    /// Serve the gRPC API on a Unix socket that only you can open, with this context's key
    Proxy {
        /// The socket to create
        socket: PathBuf,
    },
    /// Print the API's Protocol Buffers definition
    Proto,
    /// Print the JSON Schema of the API's views and of `-o json`
    Schema,
}
