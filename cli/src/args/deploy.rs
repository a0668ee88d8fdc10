//! The grammar of `muster deploy`, `muster spec` and `muster service rollback`.

use clap::{Args, Subcommand, ValueEnum};
use muster_model::ids::Name;
use muster_model::spec::Span;

use super::WaitArgs;

/// Build apps and roll them out
#[derive(Debug, Args)]
pub struct DeployArgs {
    /// The apps [default: all that have `build` in the file]
    #[arg(value_name = "APP")]
    pub apps: Vec<Name>,
    /// The spec file; only `platform` and each `build` are read [default: platform.yaml or muster.yaml]
    #[arg(short, long, value_name = "FILE")]
    pub file: Option<String>,
    /// Deploy this image from this machine's Docker instead of building one; needs no file
    #[arg(long, requires = "apps", conflicts_with_all = ["file", "options"])]
    pub image: Option<String>,
    /// The commit for the history [default: that of the build context's Git repository]
    #[arg(long)]
    pub commit: Option<String>,
    /// Deploy nothing: run the before-rollout jobs against a temporary clone of PostgreSQL, and report their locks
    #[arg(long, conflicts_with = "detach")]
    pub rehearse: bool,
    /// Return when the rollout has started
    #[arg(long)]
    pub detach: bool,
    /// Longest wait for the upload, and for the rollout
    #[arg(long, default_value = "30m", value_name = "SPAN")]
    pub timeout: Span,
    /// Further options of `docker build`
    #[arg(last = true, value_name = "BUILD-OPTION")]
    pub options: Vec<String>,
}

/// Roll a service back to an earlier revision
#[derive(Debug, Args)]
pub struct RollbackArgs {
    /// The service
    pub service: Name,
    /// A revision from `muster service history` [default: the last different one that served]
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    pub to: Option<u64>,
    /// Roll back only an app's image, and keep its settings
    #[arg(long)]
    pub image_only: bool,
    /// Also roll back the access restrictions of routes and published ports (admins only)
    #[arg(long, conflicts_with = "image_only")]
    pub remove_restrictions: bool,
    /// Whether to wait
    #[command(flatten)]
    pub wait: WaitArgs,
}

/// `spec ...`
#[derive(Debug, Clone, Copy, Subcommand)]
pub enum SpecCommand {
    /// Print the spec in force, as a file that `muster apply` accepts
    Show {
        /// Print the last applied file instead, with its variables filled in
        #[arg(long)]
        applied: bool,
    },
    /// Show what commands have changed since the last apply; exits with code 2 if anything has
    Diff,
}

/// The services that `apply` waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum WaitFor {
    /// Every service of the spec
    All,
    /// Those that this apply changes
    Changed,
}
