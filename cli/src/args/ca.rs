//! Arguments of `ca`.

use clap::Subcommand;
use muster_model::ids::Name;
use muster_model::spec::Span;

/// `ca ...`
#[derive(Debug, Subcommand)]
pub enum CaCommand {
    /// Show the trusted CAs and the progress of a rotation
    Show,
    /// Replace the platform's CA, for example after its key may have leaked
    ///
    /// Both are trusted until every coordinator, host and service has a certificate of the new one; then the old one is
    /// dropped. Connections stay open and nothing is restarted. During a rotation, this command only watches it.
    Rotate {
        /// Do not wait for this host: it must join again (`muster-agent join --adopt`). May be repeated
        #[arg(long, value_name = "HOST")]
        finish_without: Vec<Name>,
        /// How long to watch; the rotation continues afterwards
        #[arg(long = "timeout", alias = "within", default_value = "2m", value_name = "SPAN")]
        within: Span,
    },
}
