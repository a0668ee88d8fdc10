//! The grammar of `muster top`.

use clap::{ArgGroup, Args};
use muster_model::spec::Span;

use super::Target;

/// Arguments of `top`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("sql").multiple(true).requires("target")), after_help = "\
Examples:
  muster top                            CPU and memory of all members
  muster top db --queries               the statements that take the most time now
  muster top db --locks                 who blocks whom, and the oldest transaction
  muster top db --terminate 412-9f3a    end a session of that list")]
pub struct TopArgs {
    /// Only this service and its child services; SERVICE/N selects a member instead of the primary
    #[arg(value_name = "SERVICE")]
    pub target: Option<Target>,
    /// Rank the statements of PostgreSQL or MariaDB by their time
    #[arg(long, group = "sql")]
    pub queries: bool,
    /// How long to measure, at most 5s; 0s shows the totals of the server's statistics
    #[arg(long, default_value = "3s", value_name = "SPAN", requires = "queries")]
    pub interval: Span,
    /// List the open transactions, starting with those that block others
    #[arg(long, group = "sql")]
    pub locks: bool,
    /// Cancel this session's statement
    #[arg(long, group = "sql", value_name = "SESSION", conflicts_with_all = ["queries", "locks"])]
    pub cancel: Option<String>,
    /// End this session, and roll its transaction back
    #[arg(long, group = "sql", value_name = "SESSION", conflicts_with_all = ["queries", "locks", "cancel"])]
    pub terminate: Option<String>,
}
