//! The longest commit of a synchronous PostgreSQL service with backups, compared with the same service without them.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_bench::rounds::{Measure, report};

use crate::clock::now_ms;
use crate::platform::Platform;
use crate::scenarios::backups::postgres::{SERVICE, backups, settled, sql};
use crate::scenarios::backups::repository::Repository;
use crate::scenarios::network::audiences::container;
use crate::specs;

const SOON: Duration = Duration::from_secs(240);
/// Lets the replicas receive the last backup's WAL, and the primary notice that tails are archived.
const WARM_UP: Duration = Duration::from_secs(20);
/// The minute between two uploads, and the time for one upload and its report.
const RECOVERY_POINT_MS: u64 = 80_000;
/// Takes the seconds, and prints the longest commit in microseconds. The log's latency includes the lag behind the schedule.
const LOAD: &str = r#"cd /tmp; rm -f commits.*
echo "INSERT INTO commits VALUES (now(), repeat('x', 100))" >insert.sql
pgbench --no-vacuum --file=insert.sql --client=4 --rate=50 --time="$1" --log --log-prefix=commits app >/dev/null
awk '$3 - $7 > longest { longest = $3 - $7 } END { print longest }' commits.*"#;

#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Span {
    /// Rounds on each side. All rounds without backups come first, because enabling them restarts the members.
    #[arg(long, default_value_t = 1)]
    rounds: usize,
    /// Seconds of load in a round. With 60 or fewer, a round may miss the upload of WAL.
    #[arg(long, default_value_t = 300)]
    seconds: u64,
}

/// Prints the comparison, and returns the number of missed targets.
///
/// # Errors
/// The service does not start, a commit fails, or WAL is not archived in time.
pub fn beside_no_backups(platform: &Platform, span: Span) -> Result<usize> {
    platform.up()?;
    let measured = measure(platform, span);
    platform.testbed.down(false, false)?;
    report(&[measured?], "NO BACKUPS")
}

fn measure(platform: &Platform, span: Span) -> Result<Measure> {
    let services = [format!("  {SERVICE}: {{ kind: postgres }}\n")];
    let repository = Repository::start(platform)?;
    platform.apply(&specs::platform(&platform.settings, &services))?;
    platform.wait_healthy(SERVICE, SOON)?;
    sql(platform, SERVICE, "CREATE TABLE commits (at timestamptz, filler text)")?;
    let without = longest_commits(platform, span)?;
    repository.apply(platform, &["verify: never"], &services)?;
    settled(platform)?;
    let with = longest_commits(platform, span)?;
    let archived = backups(platform)?.archive.and_then(|archive| archive.archived_to);
    let age = now_ms().saturating_sub(archived.context("no WAL is archived")?.0);
    let timeout = sql(platform, SERVICE, "SHOW archive_timeout")?;
    println!("the archive ends {age} ms ago, and archive_timeout is {timeout}");
    ensure!(age <= RECOVERY_POINT_MS, "the recovery point must be at most {RECOVERY_POINT_MS} ms old");
    Ok(Measure {
        pairs: with.into_iter().zip(without).collect(),
        ..Measure::new("longest commit, ms", 1.5, false)
    })
}

/// Milliseconds, for each round.
fn longest_commits(platform: &Platform, span: Span) -> Result<Vec<f64>> {
    sleep(WARM_UP);
    let (primary, host) = platform.leader(SERVICE)?;
    let (id, seconds) = (container(&host, &primary)?, span.seconds.to_string());
    let round = |_| {
        let deadline = SOON + Duration::from_secs(span.seconds);
        let longest = host.docker(&["exec", &id, "sh", "-ec", LOAD, "sh", &seconds], deadline)?;
        Ok(longest.trim().parse::<f64>().context("no commit was logged")? / 1e3)
    };
    (0..span.rounds).map(round).collect()
}
