//! Progress of several hosts at once: one live line each on a terminal, a log elsewhere.

use std::sync::{Mutex, MutexGuard, PoisonError};

use muster_model::time::Timestamp;
use muster_runtime::clock::SystemClock;

use crate::console::Console;
use crate::output::Tone;
use crate::progress::Progress;

/// Progress that concurrent steps share.
pub struct Board(Mutex<Progress>);

impl Board {
    #[must_use]
    pub fn new(console: &Console) -> Self {
        Self(Mutex::new(Progress::new(console)))
    }

    /// Shows what is being done for `subject`.
    pub fn working(&self, subject: impl ToString, text: &str) {
        self.lock().show(now(), &subject.to_string(), Tone::Plain, text);
    }

    /// Replaces the live line of `subject` with a line that stays.
    pub fn done(&self, subject: impl ToString, text: &str) {
        let (mut progress, subject) = (self.lock(), subject.to_string());
        progress.end(&subject);
        progress.say(now(), &subject, text);
    }

    fn lock(&self) -> MutexGuard<'_, Progress> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn now() -> Timestamp {
    Timestamp(SystemClock::shared().now_ms())
}
