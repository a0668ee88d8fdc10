//! The grammar of `muster operator`.

use clap::{Subcommand, ValueEnum};
use muster_model::ids::Name;
use muster_model::spec::Span;

/// `operator ...`
#[derive(Debug, Subcommand)]
pub enum OperatorCommand {
    /// List operators and their keys
    Ls,
    /// Issue a certificate with its key, as a context file for that person
    #[command(after_help = "\
Examples:
  muster operator add ada --role viewer --out ada.context.json
  muster operator add ci --role deployer --services web,worker --out ci.context.json

The file holds the private key: hand it over safely. There: muster context import ada.context.json")]
    Add {
        /// The operator's name
        name: Name,
        /// `viewer` is read-only; `operator` also operates services and runs drills that affect no entire host; `admin` may do everything
        #[arg(long, value_enum)]
        role: OperatorRole,
        /// The apps that a deployer may deploy
        #[arg(long, value_name = "APP,...", value_delimiter = ',', required_if_eq("role", "deployer"))]
        services: Vec<Name>,
        /// How long a deployer has access [default and limit: 365d]
        #[arg(long, value_name = "SPAN", requires = "services")]
        expires: Option<Span>,
        /// Where the context file goes; it must not exist yet
        #[arg(long, value_name = "FILE")]
        out: std::path::PathBuf,
    },
    /// Revoke all keys of an operator; open connections end within 2 s
    Revoke {
        /// The operator's name
        name: Name,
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
}

/// An operator's level of access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum OperatorRole {
    /// Read-only
    Viewer,
    /// Deploys the apps of --services
    Deployer,
    /// Operates services
    Operator,
    /// Full access
    Admin,
}
