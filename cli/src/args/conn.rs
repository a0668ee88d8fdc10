//! Arguments of `muster conn` and `muster tunnel`.

use clap::{Args, ValueEnum};
use muster_model::ids::Name;

/// A machine-readable form of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ConnFormat {
    /// The single-host URL
    Url,
    /// NAME=VALUE lines for a shell, with the names that the usual clients read
    Env,
    /// The JDBC URL (PostgreSQL and MariaDB)
    Jdbc,
    /// All parts as one JSON object
    Json,
}

/// Which connection is printed, and how.
#[derive(Debug, Args)]
pub struct LoginArgs {
    /// The service
    pub service: Name,
    /// Connect as this user of the service
    #[arg(long)]
    pub user: Option<String>,
    /// Where the client keeps the platform's CA certificate (see `muster ca`) [default: beside the context]
    #[arg(long, value_name = "FILE")]
    pub ca: Option<String>,
    /// Use the address for reads
    #[arg(long)]
    pub read: bool,
    /// Print only the single-host connection, in this form
    #[arg(long, value_enum, value_name = "FORMAT")]
    pub format: Option<ConnFormat>,
}

/// Arguments of `muster conn`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  muster conn orders                               all connection strings and parts
  muster conn orders --format env                  PGHOST, PGUSER, DATABASE_URL and so on
  muster conn orders --part password --user shop
  muster conn orders --published --format jdbc     for a client outside the platform

The service's name resolves only in apps that list it in `uses`. From this machine, use `muster tunnel`.")]
pub struct ConnArgs {
    /// The connection.
    #[command(flatten)]
    pub login: LoginArgs,
    /// Print only this part, such as host, port, user, password or database
    #[arg(long, value_name = "NAME", conflicts_with = "format")]
    pub part: Option<String>,
    /// Use the service's published port
    #[arg(long, conflicts_with = "read")]
    pub published: bool,
}

/// Arguments of `muster tunnel`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  muster tunnel orders                             prints a URL for psql or another client
  muster tunnel orders --read --local-port 15432
  muster tunnel web --port 8080                    a port of an app

It listens on 127.0.0.1 until you press Ctrl-C, and is recorded in the audit log.")]
pub struct TunnelArgs {
    /// The connection.
    #[command(flatten)]
    pub login: LoginArgs,
    /// The port of the service [default: its standard port, or an app's first one]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub port: Option<u16>,
    /// The port to listen on [default: a free one]
    #[arg(long, value_name = "PORT")]
    pub local_port: Option<u16>,
}
