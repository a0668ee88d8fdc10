//! The grammar of `muster import`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use muster_model::ids::Name;

use crate::import::{HostOption, MemoryOption, is_email};

/// `import ...`
#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Print a commented spec for a Docker Compose project
    ///
    /// Database containers become Muster's kinds, passwords become secrets, Traefik labels become routes and health checks
    /// become probes. Everything that is not carried over is listed in the spec and on standard error. Needs no platform.
    #[command(after_help = "\
Examples:
  muster import compose compose.yaml > platform.yaml
  muster import compose . --host shop.example.com --acme-email ops@example.com --ha > platform.yaml
  muster import compose compose.yaml compose.prod.yaml --env-file prod.env --store-secrets > platform.yaml")]
    Compose(Box<ComposeArgs>),
    /// Print the commands that load an RDB dump into a redis service
    ///
    /// Reads dumps of Redis and Valkey, with their expiry times and functions. The whole file is checked before anything is
    /// printed. Keys of the same name are replaced. The output is binary: pipe it into a member's /muster/load.sh.
    #[command(after_help = "\
Examples:
  muster import rdb dump.rdb | muster exec -i cache/1 -- sh /muster/load.sh
  muster import rdb dump.rdb --database 2 | muster exec -i cluster/11 -- sh /muster/load.sh")]
    Rdb(RdbArgs),
    /// Move a PostgreSQL database in while it is in use
    #[command(
        subcommand,
        after_help = "\
Examples:
  muster import postgres check db --from postgresql://app@old.example.com/shop
  muster import postgres start db --from postgresql://app@old.example.com/shop
  muster import postgres finish db

The source's password is read from PGPASSWORD, from standard input, or at a prompt. Each step can be repeated."
    )]
    Postgres(PostgresCommand),
}

/// `import postgres ...`
#[derive(Debug, Subcommand)]
pub enum PostgresCommand {
    /// List what prevents an import and what it would miss, and print the spec that it needs
    Check {
        /// The target.
        #[command(flatten)]
        target: PostgresTarget,
        /// A URL without a password, or SERVICE or USER@SERVICE/DATABASE on this platform
        #[arg(long, value_name = "SOURCE")]
        from: String,
        /// Leave out this schema and its extensions, such as a provider's own; can be repeated
        #[arg(long, value_name = "NAME")]
        exclude_schema: Vec<String>,
    },
    /// Copy the database, and replicate its later changes
    Start {
        /// The target.
        #[command(flatten)]
        target: PostgresTarget,
        /// As for `check`; without it, an earlier import continues
        #[arg(long, value_name = "SOURCE")]
        from: Option<String>,
        /// As for `check`
        #[arg(long, value_name = "NAME", requires = "from")]
        exclude_schema: Vec<String>,
        /// The number of tables to copy, and of indexes to build, at a time
        #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=8))]
        jobs: u8,
    },
    /// Show the progress or the replication lag
    Status(PostgresTarget),
    /// Compare all tables, stop the source's writes, and open the target
    Finish(PostgresTarget),
    /// Delete the copy, and remove the replication slot from the source
    Abort {
        /// The target.
        #[command(flatten)]
        target: PostgresTarget,
        /// Do not connect to the source, which no longer exists
        #[arg(long)]
        source_gone: bool,
    },
}

/// The database that an import fills.
#[derive(Debug, Args)]
pub struct PostgresTarget {
    /// The PostgreSQL service that receives the data
    pub service: Name,
    /// Its empty database [default: the one with the source's name]
    #[arg(long, value_name = "NAME")]
    pub database: Option<String>,
}

/// Arguments of `import rdb`.
#[derive(Debug, Args)]
pub struct RdbArgs {
    /// The dump
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Take only the keys of this database, and load them into database 0
    #[arg(long, value_name = "N")]
    pub database: Option<u64>,
}

/// Arguments of `import compose`.
#[derive(Debug, Args)]
pub struct ComposeArgs {
    /// Compose files, merged in order, or a directory with one; `-` reads standard input
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Read variables from this file instead of .env; repeatable
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
    /// Include the services of this Compose profile; repeatable
    #[arg(long, value_name = "NAME")]
    pub profile: Vec<String>,
    /// Name of the platform [default: the context's, or else the project's]
    #[arg(long, value_name = "NAME")]
    pub platform: Option<Name>,
    /// Serve a service's web port through the gateway, under this host name; repeatable
    #[arg(long, value_name = "[SERVICE[:PORT]=]NAME")]
    pub host: Vec<HostOption>,
    /// Get certificates from Let's Encrypt, with this contact address
    #[arg(long, value_name = "ADDRESS", value_parser = email)]
    pub acme_email: Option<String>,
    /// Use the ACME server with this directory URL instead
    #[arg(long, value_name = "URL", value_parser = https_url)]
    pub acme_directory: Option<String>,
    /// Replicate the databases, the gateway and volumes, with automatic failover; needs three hosts
    #[arg(long)]
    pub ha: bool,
    /// Memory limit of a service, or of every app that has none; repeatable
    #[arg(long, value_name = "[SERVICE=]SIZE")]
    pub memory: Vec<MemoryOption>,
    /// Keep this database or proxy container as an app; repeatable
    #[arg(long, value_name = "SERVICE")]
    pub keep: Vec<String>,
    /// Generate new passwords and keys instead of keeping the project's; for a new installation
    #[arg(long)]
    pub generate_secrets: bool,
    /// Store the values of the external secrets in the platform, unless they are already set
    #[arg(long)]
    pub store_secrets: bool,
}

pub(super) fn email(text: &str) -> Result<String, &'static str> {
    if is_email(text) { Ok(text.to_owned()) } else { Err("expected an address such as ops@example.com") }
}

fn https_url(text: &str) -> Result<String, &'static str> {
    if text.starts_with("https://") { Ok(text.to_owned()) } else { Err("expected an https URL") }
}
