//! Sets the platform's time back after a leader's clock was ahead (ADR 65).

use std::time::Duration;

use muster_core::state::command::CommandKind;
use muster_core::state::format::FORMAT_6;
use muster_model::time::{Millis, Timestamp};

use super::Leader;

/// Clocks that agree differ by less.
const AHEAD_MAX: Millis = Millis::seconds(120);
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The polls for which the time must have been ahead. A machine that boots with an old clock has set it by then.
const POLLS: u32 = 12;

impl Leader {
    /// Resolves once it has corrected the time.
    pub(super) async fn correct_time(&self) {
        let mut polls = 0;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let to = Timestamp(self.parts.clock.now_ms());
            let is_ahead = self.now().since(to) > AHEAD_MAX && self.parts.filtered_clock.is_confirmed();
            polls = if is_ahead { polls + 1 } else { 0 };
            if polls >= POLLS
                && self.parts.replica.state().format >= FORMAT_6
                && self.propose(CommandKind::CorrectTime { to }).await
            {
                return;
            }
        }
    }
}
