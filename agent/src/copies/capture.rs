//! Reads the changes of running writers as they are at one instant.

use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use muster_model::plan::CopyProblem;

use super::source::Source;
use crate::container::writers::Access;
use crate::storage::copy::encode::{Encoded, Encoder, Frozen, Meter};
use crate::storage::copy::scan::{Change, Known, Scan, Scope, TIMESTAMP_STEP};
use crate::storage::copy::spool::Spool;

/// The attempts to read the changes between two writes.
const ATTEMPTS: u32 = 3;
/// Reading more than this would hardly end before the next write.
const BETWEEN_WRITES_MAX: u64 = 64 << 20;

/// A container can mount the volumes of several members, and one freeze must not end another.
static FREEZE: Mutex<()> = Mutex::new(());

/// A stream that takes the copy to the instant `as_of`.
pub struct Capture {
    pub scan: Scan,
    pub as_of: Instant,
    pub encoded: Encoded,
    pub spool: Spool,
}

/// What both ways of reading need.
pub struct Reader<'a> {
    pub known: &'a mut Known,
    pub source: &'a Source,
    /// The agent's directory.
    pub state: &'a Path,
    pub meter: &'a Meter,
}

impl Reader<'_> {
    /// Reads the changes of a scan that started at `as_of`, and confirms that nothing was written meanwhile. A write in
    /// progress can be incomplete in the result, as after a power loss. Absent if the writers must be frozen.
    pub fn between_writes(self, mut scan: Scan, mut as_of: Instant) -> Result<Option<Capture>, CopyProblem> {
        for attempt in 0..ATTEMPTS {
            if attempt > 0 {
                std::thread::sleep(TIMESTAMP_STEP);
                as_of = Instant::now();
                scan = self.source.scan(self.known, Scope::Changed)?;
            }
            let is_followed = |change: &Change| match scan.is_watched {
                true => change.access != Some(Access::Direct),
                false => change.is_settled(),
            };
            let to_read = scan.changes.iter().filter(|change| !self.known.digests.is_appended(&change.path));
            if !scan.changes.iter().all(is_followed)
                || scan.has_events && to_read.map(|change| change.bytes).sum::<u64>() > BETWEEN_WRITES_MAX
            {
                break;
            }
            if scan.changes.iter().any(|change| change.is_recent) {
                continue;
            }
            let mut spool = Spool::new(self.state);
            let mut encoder = Encoder::new(&self.source.root, &self.known.digests, self.meter, &mut spool)?;
            encoder.add(&scan.changes, None)?;
            let encoded = encoder.finish()?;
            if encoded.has_mapped {
                break;
            }
            if encoded.skipped.is_empty() && self.source.scan(self.known, Scope::Changed)?.confirms(&scan) {
                return Ok(Some(Capture { scan, as_of, encoded, spool }));
            }
        }
        Ok(None)
    }

    /// Reads the changes while the writers are frozen, for at most `limit`. `announce` learns when the freeze ends.
    /// Returns its length, whether or not it has succeeded.
    pub fn frozen(
        self,
        limit: Duration,
        announce: impl Fn(Instant),
    ) -> (Duration, Result<Capture, CopyProblem>) {
        let turn = FREEZE.lock().unwrap_or_else(PoisonError::into_inner);
        let (as_of, mut spool, mut length) = (Instant::now(), Spool::new(self.state), None);
        announce(as_of + limit);
        let read = || {
            let freeze = self.source.writers.freeze(limit)?;
            let scan = self.source.scan(self.known, Scope::Changed)?;
            let mut encoder = Encoder::new(&self.source.root, &self.known.digests, self.meter, &mut spool)?;
            encoder.add(&scan.changes, Some(Frozen { deadline: as_of + limit, clones: self.state }))?;
            if !freeze.end() {
                return Err(CopyProblem::FreezeTooLong);
            }
            length = Some(as_of.elapsed());
            announce(Instant::now());
            drop(turn);
            let encoded = encoder.finish()?;
            Ok((scan, encoded))
        };
        let result = read();
        if length.is_none() {
            announce(Instant::now());
        }
        let capture = result.map(|(scan, encoded)| Capture { scan, as_of, encoded, spool });
        (length.unwrap_or_else(|| as_of.elapsed()), capture)
    }
}
