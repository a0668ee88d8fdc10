//! Arguments of `muster logs`.

use clap::Args;
use muster_model::spec::Span;

use super::Target;

/// `logs`
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  muster logs web -f
  muster logs web/1 --since 15m
  muster logs web/1 --stored --since 2d

If the slot has no member or its host is down, the lines are read from the platform's log store, if it has one.")]
pub struct LogsArgs {
    /// A service, for the lines of all its members in order of time, or one slot such as web/2
    #[arg(value_name = "SERVICE[/SLOT]")]
    pub target: Target,
    /// Number of recent lines of each member; 0 shows up to 10,000 [default: 100, or 0 with --since]
    #[arg(short = 'n', long, value_name = "N")]
    pub tail: Option<u32>,
    /// Keep printing new lines
    #[arg(short, long)]
    pub follow: bool,
    /// Only lines that are newer than this, such as 15m or 2d
    #[arg(long, value_name = "SPAN", value_parser = since)]
    pub since: Option<Span>,
    /// Read from the log store, which also has the slot's earlier containers and members
    #[arg(long, conflicts_with = "follow")]
    pub stored: bool,
    /// Read only this member's lines from the log store; `muster ps -o json` shows the numbers
    #[arg(long, value_name = "NUMBER", conflicts_with = "follow", value_parser = member)]
    pub member: Option<u64>,
}

fn since(text: &str) -> Result<Span, String> {
    let span = text.parse::<Span>().ok().filter(|span| span.0.0 > 0);
    span.ok_or_else(|| "expected a duration greater than zero, such as 30s, 15m or 2d".to_owned())
}

/// Container names end in `m17`, so that spelling is accepted too.
fn member(text: &str) -> Result<u64, String> {
    let number = text.strip_prefix('m').unwrap_or(text).parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| "expected a member number, such as 17".to_owned())
}
