//! A few seeds pass, are reproducible, and catch every injected bug. `muster-sim` runs larger ranges.

use muster_sim::plant::Plant;
use muster_sim::scenario::{platform, run};
use muster_sim::spec::Platform;

#[test]
fn a_few_seeds_hold() {
    for seed in 0..8 {
        if let Err(failure) = run(seed, None) {
            panic!("seed {seed} at {} ms: {}\n{}", failure.at, failure.what, failure.history.join("\n"));
        }
    }
}

#[test]
fn a_few_seeds_with_apps_hold() {
    // A duplicate of a report from before a member's start is 11 s late.
    let late_report = 75_575_141_823_625;
    // A scheduled job is due after the running revision has left the history.
    let forgotten_revision = 75_575_141_824_597;
    for seed in (0..6).chain([late_report, forgotten_revision]) {
        if let Err(failure) = muster_sim::apps::run(seed) {
            panic!("seed {seed} at {} ms: {}\n{}", failure.at, failure.what, failure.history.join("\n"));
        }
    }
}

#[test]
fn a_few_growth_seeds_hold_and_going_back_too_late_is_caught() {
    // Seed 114: a late command placed proxies for a child service that had been removed.
    for seed in (0..8).chain([114]) {
        if let Err(failure) = muster_sim::growth::run(seed, true) {
            panic!("seed {seed} at {} ms: {}\n{}", failure.at, failure.what, failure.history.join("\n"));
        }
    }
    let loses_data = |seed| {
        muster_sim::growth::run(seed, false).is_err_and(|failure| failure.what.contains("acknowledged"))
    };
    assert!([103, 107].into_iter().chain(0..200).any(loses_data));
}

#[test]
fn a_few_seeds_with_rejected_settings_hold_and_a_missing_check_is_caught() {
    for seed in 0..8 {
        if let Err(failure) = muster_sim::settings::run(seed, true) {
            panic!("seed {seed} at {} ms: {}\n{}", failure.at, failure.what, failure.history.join("\n"));
        }
    }
    let unchecked = (0..8).find_map(|seed| muster_sim::settings::run(seed, false).err()).unwrap();
    assert!(unchecked.what.contains("the server rejects"), "{}", unchecked.what);
}

#[test]
fn an_undone_takeover_waits_for_a_standby_whose_host_falls_silent() {
    for seed in [215, 237, 337] {
        if let Err(failure) = muster_sim::volumes::run(seed, true) {
            panic!("seed {seed} at {} ms: {}\n{}", failure.at, failure.what, failure.history.join("\n"));
        }
    }
}

#[test]
fn the_last_copy_is_not_replaced_while_the_loss_of_its_peers_is_undetected() {
    assert_eq!([200, 584].map(|seed| run(seed, None).err().map(|failure| failure.what)), [None, None]);
}

#[test]
fn a_former_clone_stays_ordinary_when_the_data_of_a_cancelled_refresh_is_restored() {
    assert_eq!(muster_sim::restores::clones::run(1_799_040_253_523).err().map(|failure| failure.what), None);
}

#[test]
fn a_needed_host_is_not_taken_out_of_service_repeatedly() {
    assert_eq!(run(340, None).err().map(|failure| failure.what), None);
}

#[test]
fn a_few_fencing_seeds_hold_and_promote() {
    let promoted = |seed| match muster_sim::fencing::run(seed, None) {
        Ok(stats) => stats.fences.promoted,
        Err(failure) => {
            panic!("seed {seed} at {} ms: {}\n{}", failure.at, failure.what, failure.history.join("\n"))
        }
    };
    assert!((0..16).map(promoted).sum::<u64>() > 0);
}

#[test]
fn each_safeguard_of_the_release_prevents_a_loss() {
    for (name, plant) in Plant::FENCING {
        let catches = |seed| {
            let planted = muster_sim::fencing::run(seed, Some(plant));
            planted.is_err_and(|failure| failure.what.contains("acknowledge"))
                && muster_sim::fencing::run(seed, None).is_ok()
        };
        assert!((0..400).any(catches), "{name} is not caught");
    }
}

/// Regression seeds. Each once found one of these bugs:
///
/// * Replicated Redis: the old master resumed before its successor was promoted; an update waited for its own result.
/// * Redis cluster: a member was lost during creation; a forgotten master accepted writes.
/// * Redis cluster: a master was lost between the assignment of its hash slots and its first `CLUSTER MEET`.
/// * S3: an update stalled behind one earlier stop request, or behind two.
/// * MariaDB: a cold start skipped an emptied volume; an arbitrator's update blocked that of the member that it awaited.
/// * NATS: servers were stopped too early, in a new service and by a leader whose clock was ahead.
/// * Agents with a restored older plan created a member that had moved, or started members on emptied volumes.
/// * An agent never learned the system identifier of its data.
/// * An agent did not record new data while Docker was not responding, and later started S3 on the emptied volume.
/// * The oracle made a Redis restart wait for a member without data and hash slots.
/// * The oracle made the update of a Redis replica wait for a primary that lacked only that replica.
/// * The harness destroyed etcd's last voter, after the intended survivor had been retired.
#[test]
fn found_seeds_hold() {
    for seed in [
        1242,
        119_750_896_461_267,
        75_597_242_198_955,
        6915,
        7625,
        151,
        282,
        471,
        2693,
        3902,
        4457,
        5027,
        6725,
        6977,
        7710,
        10_693,
        12_917,
        38_919_439_170_774,
        55_238_449_513_870,
        1_799_040_253_552,
    ] {
        assert!(run(seed, None).is_ok(), "{seed}");
    }
}

#[test]
fn one_seed_is_one_run() {
    let once = run(3, None).unwrap();
    let again = run(3, None).unwrap();
    assert_eq!(
        (once.entries, once.refused, once.repaired_ms),
        (again.entries, again.refused, again.repaired_ms)
    );
}

/// The seed that last caught each bug. If it no longer does, the test searches for another.
const CAUGHT: [u64; 29] = [
    15, 3, 24, 68, 7, 0, 2, 14, 9, 11, 61, 725, 4, 28, 48, 28, 28, 168, 15, 45, 2, 2, 263, 103, 3, 3, 3, 2,
    50,
];

#[test]
fn every_planted_bug_is_caught() {
    // A seed that fails anyway catches nothing.
    let catches = |seed, plant| run(seed, Some(plant)).is_err() && run(seed, None).is_ok();
    for ((name, plant), last) in Plant::ALL.into_iter().zip(CAUGHT) {
        let mut seeds = std::iter::once(last).chain(0..250).filter(|seed| platform(*seed).has(plant));
        let found = seeds.find(|seed| catches(*seed, plant));
        println!("planted {name} caught by {found:?}");
        assert!(found.is_some(), "{name} is not caught");
    }
}

type Has = fn(&Platform) -> bool;

/// `--plants` skips seeds that a bug cannot affect. This checks seeds that have the engine in another mode.
#[test]
fn a_bug_of_another_mode_changes_nothing() {
    let cases: [(Has, &[Plant]); 2] = [
        (Platform::is_postgres, &[Plant::SwitchesEarly, Plant::AcksUnprotected, Plant::HoldsOn]),
        (Platform::has_galera, &[Plant::CountsAbsent, Plant::VoteRevives]),
    ];
    for (has_engine, plants) in cases {
        let is_other =
            |platform: Platform| has_engine(&platform) && !plants.iter().any(|plant| platform.has(*plant));
        let seed = (0..100).find(|seed| is_other(platform(*seed))).unwrap();
        let end = |plant| run(seed, plant).map(|stats| (stats.entries, stats.refused, stats.repaired_ms));
        let sound = end(None).unwrap();
        for plant in plants {
            assert_eq!(end(Some(*plant)).unwrap(), sound, "{plant:?}, seed {seed}");
        }
    }
}
