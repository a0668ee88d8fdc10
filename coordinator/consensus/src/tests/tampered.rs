//! Changes each byte of a log and its snapshots, which hold the audited actions. Every change must be reported with the
//! file name or leave the recovered data unchanged.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::time::sleep;

use super::harness::{Recorder, WAIT, config, dialer, node_at};
use super::sim_disk::SimDisk;
use crate::disk::read_all;
use crate::log::Sizes;
use crate::{Consensus, Disk, StartError, Stopped};

/// Small, so that there are several segments.
const SIZES: Sizes = Sizes { segment: 4096, reserve: 64 };
/// Entries after which a snapshot is taken.
const DUE: u64 = 40;

/// The disk of a node that has logged 100 actions and taken snapshots.
async fn written() -> SimDisk {
    let disk = SimDisk::default();
    let mut config = config(1, Arc::new(disk.clone()), false);
    // Retain enough entries that no segment is deleted.
    (config.snapshots.entries, config.snapshots.keep) = (DUE, 1_000);
    let (_awake, stalled) = watch::channel(false);
    let (machine, clock) = (Box::new(Recorder::default()), Arc::new(|| 1_000));
    let node = Consensus::start_with(config, machine, dialer(stalled), clock, SIZES).await.unwrap();
    node.initialize(node_at(1, (Ipv4Addr::LOCALHOST, 1).into())).await.unwrap();
    let behind = || {
        let now = node.status();
        now.applied - now.snapshot
    };
    let deadline = Instant::now() + WAIT;
    for to in ["cordoned", "open"] {
        for host in 0..50 {
            let what = format!(r#"{{"set_scheduling":{{"host":"h{host}","scheduling":"{to}"}}}}"#);
            node.propose(format!(r#"{{"actor":"ada","what":{what}}}"#), WAIT).await.unwrap();
        }
        // Wait until no snapshot is due or in progress.
        while behind() >= DUE {
            assert!(Instant::now() < deadline, "no snapshot in time: {:?}", node.status());
            sleep(Duration::from_millis(20)).await;
        }
    }
    node.halt().await;
    disk.after_power_cut()
}

/// The contents of all segments and snapshots.
fn files(disk: &SimDisk) -> BTreeMap<String, Vec<u8>> {
    let mut names = disk.list().unwrap();
    names.retain(|name| name.starts_with("log-") || name.ends_with(".snap"));
    let read = |name: String| {
        let bytes = read_all(&*disk.open(&name).unwrap()).unwrap();
        (name, bytes)
    };
    names.into_iter().map(read).collect()
}

/// Replays the disk and returns all recorded payloads.
fn known(disk: &Arc<dyn Disk>) -> Result<Vec<(u64, Vec<u8>)>, StartError> {
    let mut machine = Recorder::default();
    Stopped::open(disk)?.replay(&mut machine)?;
    let seen = std::mem::take(&mut *machine.seen.lock().unwrap());
    Ok(seen)
}

/// The byte ranges of a segment's frames, without padding. See `log/frame.rs`.
fn commits(segment: &[u8]) -> Vec<Range<usize>> {
    let (mut found, mut at) = (Vec::new(), 64);
    while segment[at..].starts_with(b"1rFM") {
        let length = u32::from_le_bytes(segment[at + 4..at + 8].try_into().unwrap());
        let end = at + 16 + length as usize;
        found.push(at..end);
        at = end.next_multiple_of(8);
    }
    found
}

/// Where a changed byte does no harm, and why.
fn harmless(name: &str, bytes: &[u8], newest: bool) -> Vec<(Range<usize>, &'static str)> {
    if name.ends_with(".snap") {
        return if newest { Vec::new() } else { vec![(0..bytes.len(), "a snapshot that has a newer one")] };
    }
    let commits = commits(bytes);
    let padding = |commit: &Range<usize>| (commit.end..commit.end.next_multiple_of(8), "padding");
    let mut places: Vec<_> = commits.iter().map(padding).collect();
    if let Some(last) = commits.last().filter(|_| newest) {
        // Damage here is truncated as a torn write.
        places.push((last.clone(), "the last commit, which holds no entry"));
        places.push((last.end..bytes.len(), "behind the last commit"));
    }
    places
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_changed_byte_that_a_coordinator_wrote_is_noticed_or_does_no_harm() {
    let disk = written().await;
    let files = files(&disk);
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let intact = known(&shared).unwrap();
    assert_eq!(intact.len(), 100);
    let newest = [".seg", ".snap"].map(|kind| files.keys().rfind(|name| name.ends_with(kind)).unwrap());
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for (name, bytes) in &files {
        let harmless = harmless(name, bytes, newest.contains(&name));
        let opened = disk.open(name).unwrap();
        for (at, byte) in bytes.iter().enumerate() {
            let changed = byte ^ u8::try_from(at % 255 + 1).unwrap();
            opened.write_at(&[changed], at as u64).unwrap();
            let why = harmless.iter().find(|(places, _)| places.contains(&at)).map(|(_, why)| *why);
            match (known(&shared), why) {
                (Err(StartError::Corrupt { file, .. }), None) => {
                    assert!(file.ends_with(name.as_str()), "{file} is named, and {name} was changed");
                }
                (Ok(read), Some(_)) => assert!(read == intact, "{name}: byte {at} = {changed}: another log"),
                (read, why) => {
                    panic!("{name}: byte {at} = {changed}: {:?}, {why:?}", read.map(|all| all.len()));
                }
            }
            opened.write_at(&[*byte], at as u64).unwrap();
            *counts.entry(why.unwrap_or("noticed")).or_default() += 1;
        }
    }
    println!("{} files, bytes changed: {counts:?}", files.len());
    assert!(files.len() >= 5 && counts["noticed"] > 10_000, "{} files, {counts:?}", files.len());
}
