//! Compares the control plane with etcd: committed writes, and the write gap after the leader is killed.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;

use crate::etcd::Etcd;
use crate::gap::gap;
use crate::load::load;
use crate::muster::Muster;
use crate::side::Side;
use muster_bench::rounds::{Measure, report};

/// The numbers of clients in the two loads.
const FEW: usize = 1;
const MANY: usize = 64;

pub struct Options {
    /// The `etcd` binary.
    pub etcd: PathBuf,
    /// Each round measures both sides.
    pub rounds: usize,
    /// The duration of one load.
    pub span: Duration,
}

/// One side's results in one round.
struct Round {
    few: crate::load::Sample,
    many: crate::load::Sample,
    gap_ms: f64,
}

async fn round<S: Side>(side: &mut S, span: Duration) -> Result<Round> {
    let few = load(side, FEW, span).await?;
    let many = load(side, MANY, span).await?;
    Ok(Round { few, many, gap_ms: gap(side).await? })
}

/// Runs the comparison, and returns the number of missed targets.
///
/// # Errors
/// A side does not start, or a write fails.
pub async fn control(options: Options) -> Result<usize> {
    let mut muster = Muster::up().await?;
    let mut etcd = Etcd::up(options.etcd).await?;
    let mut measures = [
        Measure::new("write, 1 client: p50, ms", 0.8, false),
        Measure::new("write, 1 client: p99, ms", 1.0, false),
        Measure::new("writes a second, 1 client", 1.2, true),
        Measure::new("write, 64 clients: p50, ms", 0.8, false),
        Measure::new("writes a second, 64 clients", 1.2, true),
        Measure::new("leader killed, next write, ms", 0.75, false),
    ];
    for number in 0..options.rounds {
        // Alternate the order, because the second side has warmer caches and a fuller disk queue.
        let (ours, theirs) = if number % 2 == 0 {
            let ours = round(&mut muster, options.span).await?;
            (ours, round(&mut etcd, options.span).await?)
        } else {
            let theirs = round(&mut etcd, options.span).await?;
            (round(&mut muster, options.span).await?, theirs)
        };
        let of = |side: &Round| {
            [
                side.few.p50_ms,
                side.few.p99_ms,
                side.few.per_second,
                side.many.p50_ms,
                side.many.per_second,
                side.gap_ms,
            ]
        };
        for (measure, pair) in measures.iter_mut().zip(of(&ours).into_iter().zip(of(&theirs))) {
            measure.pairs.push(pair);
        }
        eprintln!("round {} of {}", number + 1, options.rounds);
    }
    report(&measures, "ETCD")
}
