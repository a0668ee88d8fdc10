//! Long scripts: a master with `defaults: 2` answers every command with `BUSY` for a while, and keeps its role. In between, it is
//! out of memory, and its clients' writes stand for deletions.

use std::ops::Range;

use super::process::Process;

/// Redis' reply meanwhile.
pub const BUSY: &str =
    "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.";
/// Scripts are started at the beginning of these times. They last longer than Muster waits for a hung server.
const TIMES: [Range<u64>; 2] = [30_000..50_000, 90_000..110_000];
/// Redis' reply to a command that needs memory.
pub const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";
const FULL: Range<u64> = 55_000..85_000;

impl Process {
    /// Whether it rejects the write check.
    pub fn is_full(&self, now: u64) -> bool {
        self.has_scripts && FULL.contains(&now)
    }

    /// Starts or ends its script. One whose writes are held, or that has not written yet, starts none.
    pub fn run_scripts(&mut self, now: u64) {
        let may_start =
            self.has_scripts && self.leads() && self.hand_over.is_none() && self.promotion.is_none();
        let starts = may_start && TIMES.iter().any(|time| time.start == now);
        self.busy = starts || self.busy && TIMES.iter().any(|time| time.contains(&now));
    }
}
