//! Reads one acknowledged item repeatedly, to measure how long reads are unavailable during a fault.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::slice;
use std::time::Duration;

use anyhow::Context as _;
use tokio::time::{MissedTickBehavior, timeout};

use crate::config::Config;
use crate::engine::{self, Engine, Item, Session};
use crate::ledger;
use crate::time::Clock;

/// The timeout after which the next server is tried.
const WAIT: Duration = Duration::from_secs(2);

/// Reads until the process is terminated. Each success appends its Unix time in milliseconds to `LEDGER.reads`.
///
/// # Errors
/// The configuration or the write log is unusable, or no write was acknowledged. Server failures are not errors.
pub async fn read(config: &Config) -> anyhow::Result<()> {
    let entries = ledger::read(&config.ledger).context("cannot access the write log")?;
    let acked = entries.iter().find(|(_, entry)| entry.acked_at().is_some());
    let item = acked.map(|(seq, entry)| entry.item(*seq)).context("no write has been acknowledged yet")?;
    let mut path = config.ledger.clone();
    path.as_mut_os_string().push(".reads");
    let mut reads = OpenOptions::new().create(true).append(true).open(path)?;
    let servers = engine::servers(config)?;
    let clock = Clock::start();
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / config.writes_per_second);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut open, mut at) = (None, 0);
    loop {
        ticks.tick().await;
        let server = servers[at % servers.len()].as_ref();
        open = timeout(WAIT, once(server, open, &config.run, &item)).await.ok().flatten();
        if open.is_some() {
            writeln!(reads, "{}", clock.now_ms())?;
        } else {
            at += 1;
        }
    }
}

/// Returns the session if the item was there.
async fn once(
    server: &dyn Engine,
    open: Option<Box<dyn Session>>,
    run: &str,
    item: &Item,
) -> Option<Box<dyn Session>> {
    let mut session = match open {
        Some(session) => session,
        None => server.connect().await.ok()?,
    };
    let there = session.present(run, slice::from_ref(item)).await.ok()?;
    (there.get(&item.seq) == Some(&item.value)).then_some(session)
}
