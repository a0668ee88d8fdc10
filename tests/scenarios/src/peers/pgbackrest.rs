//! `muster backup run` and `muster restore`, compared with pgBackRest by hand on the same server and repository.
//!
//! Both sides have the same options, and are timed from the command to a complete backup, or to a server that accepts writes.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use muster_bench::rounds::{Measure, median, report};

use crate::platform::{Platform, exec};
use crate::scenarios::backups::commands;
use crate::scenarios::backups::postgres::{SERVICE, settled};
use crate::scenarios::backups::repository::Repository;
use crate::scenarios::network::audiences::container;

const LONG: Duration = Duration::from_secs(1_800);
/// What one unit of pgbench's scale adds to a database.
const SCALE_MB: u64 = 15;
const UNITS: [&str; 2] = ["muster-agent", "muster-coordinator"];
/// Follows the line that sets `url` and `lineage`.
const CONFIGURE: &str = r#"address=${url#https://}; path=${address#*/}; address=${address%%/*}
umask 077; export PGBACKREST_CONFIG=/tmp/by-hand.conf PGBACKREST_STANZA=main
cat >$PGBACKREST_CONFIG <<END
[global]
repo1-type=s3
repo1-s3-endpoint=${address%:*}
repo1-storage-port=${address#*:}
repo1-storage-ca-file=/muster/repository-ca.pem
repo1-s3-uri-style=path
repo1-s3-region=us-east-1
repo1-s3-bucket=${path%%/*}
repo1-path=/${path#*/}/$lineage/postgres
repo1-s3-key=$(cat /muster/secrets/access-key)
repo1-s3-key-secret=$(cat /muster/secrets/secret-key)
repo1-cipher-type=aes-256-cbc
repo1-cipher-pass=$(cat /muster/secrets/key)
repo1-bundle=y
compress-type=zst
process-max=$(($(nproc) < 4 ? $(nproc) : 4))
log-level-file=off
END
"#;
const BACKUP: &str = "pgbackrest backup --type=full --start-fast --pg1-path=/data/pgdata --pg1-socket-path=/data --pg1-user=postgres";
const RESTORE: &str = r#"export PGDATA=/work/by-hand
pgbackrest restore --pg1-path=$PGDATA --type=immediate --target-action=promote --archive-mode=off
pg_ctl start -l /tmp/by-hand.log -o "-k /tmp -h '' -c hba_file=$PGDATA/pg_hba.conf -c ident_file=$PGDATA/pg_ident.conf \
  -c ssl=off -c shared_buffers=64MB -c dynamic_shared_memory_type=mmap"
until [ "$(psql -XAt -h /tmp -c 'SELECT pg_is_in_recovery()')" = f ]; do sleep 0.05; done"#;
const CLEAN_UP: &str = "pg_ctl stop -D /work/by-hand -m immediate; rm -r /work/by-hand";

#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Sizes {
    /// Rounds at each size; both sides in each.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// The size of the small database.
    #[arg(long, default_value_t = 200)]
    small_mb: u64,
    /// The size of the large database.
    #[arg(long, default_value_t = 2_000)]
    large_mb: u64,
}

/// The results at one size.
struct Measured {
    /// Backup and restore.
    times: [Measure; 2],
    /// The peak resident MiB of the largest process of each of [`UNITS`].
    memory: [f64; 2],
}

struct Bench<'a> {
    platform: &'a Platform,
    repository: Repository,
}

/// Prints the comparison, and returns the number of missed targets.
///
/// # Errors
/// The service does not start, or a backup or a restore fails.
pub fn beside_pgbackrest(platform: &Platform, sizes: Sizes) -> Result<usize> {
    platform.up()?;
    let measured = Bench::create(platform).and_then(|bench| {
        Ok((bench.measure(sizes.small_mb, sizes.rounds)?, bench.measure(sizes.large_mb, sizes.rounds)?))
    });
    platform.testbed.down(false, false)?;
    let (small, large) = measured?;
    println!("At {} MB, where the targets do not apply:", sizes.small_mb);
    report(&small.times, "BY HAND")?;
    println!("At {} MB:", sizes.large_mb);
    let missed = report(&large.times, "BY HAND")?;
    let per_gb = |index: usize| {
        let of = |at: &Measured, mb: u64| {
            median(at.times[index].pairs.iter().map(|pair| pair.0)) * 1e3 / mb as f64
        };
        (of(&large, sizes.large_mb), of(&small, sizes.small_mb))
    };
    let growth = [
        ("backup, seconds per GB", per_gb(0)),
        ("restore, seconds per GB", per_gb(1)),
        ("peak memory of an agent, MiB", (large.memory[0], small.memory[0])),
        ("peak memory of a coordinator, MiB", (large.memory[1], small.memory[1])),
    ];
    let growth = growth.map(|(what, pair)| Measure { pairs: vec![pair], ..Measure::new(what, 1.25, false) });
    println!("Muster at {} MB, beside itself at {} MB:", sizes.large_mb, sizes.small_mb);
    Ok(missed + report(&growth, "SMALL")?)
}

fn seconds<T>(act: impl FnOnce() -> Result<T>) -> Result<f64> {
    let start = Instant::now();
    act().map(|_| start.elapsed().as_secs_f64())
}

impl<'a> Bench<'a> {
    fn create(platform: &'a Platform) -> Result<Self> {
        let repository = Repository::start(platform)?;
        let service =
            format!("  {SERVICE}: {{ kind: postgres, mode: single, resources: {{ memory: 1GiB }} }}\n");
        repository.apply(platform, &["verify: never"], &[service])?;
        settled(platform)?;
        Ok(Self { platform, repository })
    }

    fn measure(&self, mb: u64, rounds: usize) -> Result<Measured> {
        let load = format!("pgbench --initialize --init-steps=dtGvp --scale={} app", mb.div_ceil(SCALE_MB));
        self.shell(SERVICE, &load)?;
        // It ends only when the WAL of the load is archived.
        commands::back_up(self.platform, SERVICE)?;
        let mut times =
            ["full backup, seconds", "restore, seconds"].map(|what| Measure::new(what, 1.15, false));
        for round in 0..rounds {
            let ours = || seconds(|| self.platform.cli.run(&["backup", "run", SERVICE, "--full"]));
            times[0].pairs.push(if round % 2 == 0 {
                (ours()?, self.by_hand(BACKUP)?)
            } else {
                let theirs = self.by_hand(BACKUP)?;
                (ours()?, theirs)
            });
            // Muster's restore is always second, because it closes the lineage.
            let id = commands::status(self.platform, SERVICE)?["last"]["id"].take();
            let id = id.as_str().context("no backup")?;
            let theirs = self.by_hand(RESTORE)?;
            self.by_hand(CLEAN_UP)?;
            let ours = seconds(|| commands::restore(self.platform, &[SERVICE, "--backup", id]))?;
            times[1].pairs.push((ours, theirs));
            self.platform.cli.run(&[
                "--yes",
                "data",
                "rm",
                &commands::newest_kept(self.platform, SERVICE)?,
            ])?;
            settled(self.platform)?;
        }
        Ok(Measured { times, memory: [self.peak_mib(UNITS[0])?, self.peak_mib(UNITS[1])?] })
    }

    /// Runs a script in the backup container, and returns its seconds.
    fn by_hand(&self, script: &str) -> Result<f64> {
        let lineage = format!("services/{SERVICE}/{}", settled(self.platform)?);
        let script = format!("url={} lineage={lineage}\n{CONFIGURE}{script}", self.repository.url());
        self.shell(&format!("{SERVICE}-backup"), &script)
    }

    fn shell(&self, service: &str, script: &str) -> Result<f64> {
        let member = self.platform.service(service)?.members.pop().context("no member")?;
        let host = self.platform.testbed.host(member.host.as_str())?;
        let id = container(&host, &member)?;
        seconds(|| host.docker(&["exec", &id, "sh", "-ec", script], LONG))
    }

    fn peak_mib(&self, unit: &str) -> Result<f64> {
        let mut peak = 0.0_f64;
        for host in self.platform.hosts()? {
            let Some(pid) = host.unit_status(unit)?.pid else { continue };
            let kib = exec(&host, &["awk", "/^VmHWM/ { print $2 }", &format!("/proc/{pid}/status")])?;
            peak = peak.max(kib.trim().parse::<f64>()? / 1024.0);
        }
        Ok(peak)
    }
}
