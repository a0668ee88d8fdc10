//! Measures how long the disk takes to make a small write durable.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use super::finding::Finding;

/// Number of timed writes. The median is used, so one slow write does not decide the result.
const WRITES: usize = 15;
/// Bytes of one write: about a commit record.
const SIZE: usize = 4_096;
/// Time limit of the whole measurement.
const LIMIT: Duration = Duration::from_secs(5);

/// A commit waits for two flushes, here and on a standby. Applications notice more than 20 ms. Above 100 ms, a Raft write of
/// a coordinator or etcd takes a large part of the one-second election timeout.
const SLOW: Duration = Duration::from_millis(20);
const TOO_SLOW: Duration = Duration::from_millis(100);

/// Times small writes to an unnamed temporary file in `dir` or its nearest existing ancestor.
pub fn flush_time(dir: &Path) -> Finding {
    let check = "flush time";
    let existing = dir.ancestors().find(|dir| dir.exists()).unwrap_or_else(|| Path::new("/"));
    match measure(existing) {
        Ok(median) => classify(median, existing),
        Err(error) => Finding::fail(
            check,
            format!("{}: {error}", existing.display()),
            "the agent needs write access; run `muster-agent doctor` as root and check the mount",
        ),
    }
}

fn measure(dir: &Path) -> std::io::Result<Duration> {
    let mut file: File = tempfile::tempfile_in(dir)?;
    let begin = Instant::now();
    let mut times = Vec::new();
    while times.len() < WRITES && begin.elapsed() < LIMIT {
        let one = Instant::now();
        file.write_all(&[0x6d; SIZE])?;
        file.sync_data()?;
        times.push(one.elapsed());
    }
    times.sort_unstable();
    Ok(times.get(times.len() / 2).copied().unwrap_or(LIMIT))
}

fn classify(median: Duration, dir: &Path) -> Finding {
    let check = "flush time";
    let millis = median.as_secs_f64() * 1_000.0;
    let text =
        format!("flushing a 4 KiB write takes {millis:.1} ms at {} (median of {WRITES})", dir.display());
    let remedy =
        "use a local SSD or NVMe disk; network disks and shared spinning disks are too slow for databases";
    if median > TOO_SLOW {
        Finding::fail(check, text, remedy)
    } else if median > SLOW {
        Finding::warn(check, text, remedy)
    } else {
        Finding::ok(check, text)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::*;

    #[test]
    fn slow_is_a_warning_and_too_slow_a_failure() {
        let verdict = |ms| classify(Duration::from_millis(ms), Path::new("/x")).verdict;
        assert_eq!([verdict(20), verdict(21), verdict(101)], [Verdict::Ok, Verdict::Warn, Verdict::Fail]);
    }

    #[test]
    fn a_real_directory_is_timed_and_nothing_stays_in_it() {
        let dir = tempfile::tempdir().unwrap();
        let finding = flush_time(dir.path());
        assert!(finding.finding.contains("4 KiB write takes"), "{}", finding.finding);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
