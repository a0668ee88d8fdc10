//! Tests the simulator itself: it detects injected bugs, and is deterministic.

use std::process::Command;

/// Runs the simulator. Returns whether it passed, and its output.
fn trial(arguments: &[&str]) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_muster-cluster-sim")).args(arguments).output();
    let output = output.expect("the program can be started");
    (output.status.success(), String::from_utf8(output.stdout).expect("it writes text"))
}

#[test]
fn each_injected_storage_bug_is_detected() {
    // About every second seed catches one.
    for (bug, says) in [
        ("skipped-sync", "corrupt different forgotten"),
        ("cut-tail", "different forgotten"),
        ("lost-vote", "forgotten"),
    ] {
        let found = (1..=40).find_map(|seed: u32| {
            let (good, said) = trial(&["--seed", &seed.to_string(), "--plant", bug]);
            (!good).then_some(said)
        });
        let found = found.unwrap_or_else(|| panic!("{bug}: not caught by 40 seeds"));
        println!("{bug}: {found}");
        assert!(says.split(' ').any(|word| found.contains(word)), "{bug}: {found}");
    }
}

#[test]
fn an_empty_seed_range_fails() {
    for range in ["20..0", "5..5"] {
        let (good, said) = trial(&["--seeds", range]);
        assert!(!good && said.is_empty(), "{range}: {said}");
    }
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let [first, again, other] = ["7", "7", "8"].map(|seed| trial(&["--trace", "--seed", seed]));
    assert!(first.0 && other.0, "{first:?}");
    assert_eq!(first, again);
    assert_ne!(first.1.lines().nth(40), other.1.lines().nth(40));
}
