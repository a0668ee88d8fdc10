//! The cause of a full disk, for each pattern of growth.

use Class::{App, Background, Control, Engine};

use super::*;

const MIB: i64 = 1 << 20;
/// Four samples a second.
const TICK: Millis = Millis(250);
/// Per tick: 100 MiB/s.
const FAST: i64 = 25 * MIB;
/// Of the disk of 40 GiB.
const RESERVE: i64 = 2_048 * MIB;

/// A disk whose members are numbered from 0.
struct Disk {
    watch: Watch,
    scale: Scale,
    now: Timestamp,
    tick: Millis,
    free: i64,
    writers: Vec<Writer>,
}

impl Disk {
    fn new(classes: &[Class]) -> Self {
        Self::with(Scale::of_bytes(40 << 30), 3 * RESERVE, classes)
    }

    fn with(scale: Scale, free: i64, classes: &[Class]) -> Self {
        let writer = |(class, number): (&Class, u64)| Writer {
            member: MemberId(number),
            class: *class,
            grown: 0,
            is_exempt: false,
        };
        let writers = classes.iter().zip(0..).map(writer).collect();
        let mut disk = Self { watch: Watch::default(), scale, now: Timestamp(0), tick: TICK, free, writers };
        disk.run(4, &[], 0);
        disk
    }

    /// Lets each member that is not stopped, and something foreign, grow by so much per tick. Returns who was stopped.
    fn run(&mut self, ticks: usize, growth: &[i64], foreign: i64) -> Vec<u64> {
        let mut stopped = Vec::new();
        for _ in 0..ticks {
            for (writer, growth) in self.writers.iter_mut().zip(growth).filter(|(it, _)| !it.is_exempt) {
                let growth = self.free.min(*growth);
                (writer.grown, self.free) = (writer.grown + growth, self.free - growth);
            }
            self.free -= foreign.min(self.free);
            self.now = self.now.after(self.tick);
            let free = self.free.cast_unsigned();
            if let Some(cause) = self.watch.observe(self.now, self.scale, free, &self.writers) {
                self.writers[cause.member.0 as usize].is_exempt = true;
                stopped.push(cause.member.0);
            }
        }
        stopped
    }
}

const NOBODY: [u64; 0] = [];

#[test]
fn a_filler_is_stopped_just_above_the_reserve_on_any_disk() {
    for gib in [2, 5, 40, 2_000] {
        let scale = Scale::of_bytes(gib << 30);
        let reserve = scale.reserve.cast_signed();
        let mut disk = Disk::with(scale, reserve + 1_024 * MIB, &[Engine, App, App, Control]);
        assert_eq!(disk.run(100, &[MIB / 16, MIB / 16, FAST, MIB / 16], 0), [2], "{gib} GiB");
        assert!((reserve..reserve + 200 * MIB).contains(&disk.free), "{gib} GiB: {}", disk.free / MIB);
    }
}

#[test]
fn two_fillers_are_stopped_together_or_in_turn() {
    let mut disk = Disk::new(&[App, App, App]);
    assert_eq!(disk.run(400, &[FAST, FAST * 3 / 4, MIB / 16], 0), [0, 1]);
    assert!(disk.free > RESERVE / 2);

    let mut disk = Disk::new(&[App, App, App]);
    assert_eq!(disk.run(400, &[FAST, 0, MIB / 16], 0), [0]);
    assert_eq!(disk.run(400, &[0, FAST, MIB / 16], 0), [1]);
    assert!(disk.free > RESERVE / 2);
}

#[test]
fn many_small_fillers_are_all_stopped() {
    let mut disk = Disk::new(&[App; 12]);
    assert_eq!(disk.run(1_000, &[2 * MIB; 12], 0).len(), 12);
    assert!(disk.free > RESERVE / 4, "{}", disk.free / MIB);
}

#[test]
fn a_leak_of_months_is_told_from_a_small_writer() {
    let mut disk = Disk::new(&[App, App, Engine]);
    disk.tick = Millis::seconds(3_600);
    assert_eq!(disk.run(2_500, &[MIB / 8, 2 * MIB, MIB / 8], 0), [1]);
    assert!(disk.watch.history.len() < 80, "{}", disk.watch.history.len());
}

#[test]
fn a_foreign_cause_stops_nobody_until_a_member_takes_the_rest() {
    let mut disk = Disk::new(&[App, Engine]);
    assert_eq!(disk.run(220, &[MIB / 4, MIB / 4], FAST), NOBODY);
    assert!(disk.free < RESERVE / 2);
    assert_eq!(disk.run(1_000, &[0, 0], 0), NOBODY);
    assert_eq!(disk.run(20, &[FAST, 0], 0), [0]);
    assert!(disk.free > 0);
}

#[test]
fn a_member_that_grew_earlier_is_not_blamed() {
    for foreign in [MIB, FAST, 2 * RESERVE] {
        let mut disk = Disk::new(&[App]);
        assert_eq!(disk.run(3_750, &[MIB], 0), NOBODY);
        assert_eq!(disk.run(3_000, &[0], foreign), NOBODY, "{foreign}");
    }
}

#[test]
fn growth_that_others_made_room_for_is_not_blamed() {
    let mut disk = Disk::new(&[App, App]);
    assert_eq!(disk.run(400, &[FAST, -FAST], 0), NOBODY);
    assert_eq!(disk.run(5, &[0, 0], 3 * RESERVE), NOBODY);
}

#[test]
fn a_measurement_that_the_disk_does_not_confirm_stops_nobody() {
    let mut disk = Disk::with(Scale::of_bytes(40 << 30), RESERVE * 3 / 4, &[App]);
    // As with reflinks, whose blocks are counted twice.
    assert_eq!(disk.run(100, &[FAST], -FAST), NOBODY);
}

#[test]
fn one_allocation_is_blamed_only_if_it_reaches_the_reserve() {
    let mut disk = Disk::new(&[App, App]);
    assert_eq!(disk.run(1, &[2 * RESERVE - 100 * MIB], 0), NOBODY);
    assert_eq!(disk.run(10, &[], 0), NOBODY);
    assert_eq!(disk.run(1, &[0, 100 * RESERVE], 0), [1]);
    assert_eq!(disk.run(10, &[], 0), NOBODY);
}

#[test]
fn evidence_that_arrives_after_the_disk_is_full_still_counts() {
    let mut disk = Disk::new(&[App, App]);
    assert_eq!(disk.run(40, &[], 3 * RESERVE), NOBODY);
    disk.writers[1].grown = 3 * RESERVE;
    assert_eq!(disk.run(1, &[], 0), [1]);
}

#[test]
fn background_work_yields_first_and_control_never() {
    assert_eq!(Disk::new(&[App, Background]).run(400, &[FAST, FAST / 4], 0), [1, 0]);
    assert_eq!(Disk::new(&[App, Background]).run(400, &[FAST, MIB / 4], 0), [0]);
    assert_eq!(Disk::new(&[App, Background]).run(200, &[FAST / 5, FAST], 0), [1]);
    assert_eq!(Disk::new(&[Control, App]).run(400, &[FAST, 0], 0), NOBODY);
}

#[test]
fn an_engine_is_restricted_early_and_only_as_the_cause() {
    let mut disk = Disk::new(&[Engine, App]);
    assert_eq!(disk.run(200, &[FAST, MIB], 0), [0]);
    assert!(disk.free > RESERVE + 12 * FAST);
    let mut disk = Disk::new(&[Engine, App]);
    assert_eq!(disk.run(200, &[MIB, FAST], 0), [1]);
    assert_eq!(disk.run(1_000, &[MIB], 0), NOBODY, "it may use half of the reserve");
    assert_eq!(disk.run(1_000, &[MIB], 0), [0]);
}

#[test]
fn a_restriction_ends_with_hysteresis() {
    let (scale, reserve) = (Scale::of_bytes(40 << 30), RESERVE.cast_unsigned());
    let ends = |marked: u64, free: u64, seconds: u64| {
        let mark = Outgrowing { at: Timestamp(0), free: reserve * marked / 10 };
        scale.releases(mark, reserve * free / 10, Timestamp(seconds * 1_000))
    };
    assert!(!ends(9, 14, 3_600) && ends(9, 15, 1));
    assert!(!ends(20, 20, 59) && ends(20, 20, 60) && ends(20, 25, 1));
}

#[test]
fn a_resumed_app_runs_on_a_full_disk_until_it_grows_again() {
    let mut disk = Disk::new(&[App]);
    assert_eq!(disk.run(1, &[RESERVE * 11 / 4], 0), [0]);
    disk.run(4, &[], 0);
    disk.writers[0].is_exempt = false;
    assert_eq!(disk.run(1_000, &[MIB / 100], 0), NOBODY);
    assert_eq!(disk.run(10, &[FAST], 0), [0]);
    assert!(disk.free > 0);
    disk.writers[0].is_exempt = false;
    assert_eq!(disk.run(4, &[-RESERVE / 2], 0), NOBODY);
    assert_eq!(disk.run(40, &[FAST], 0), NOBODY, "its files were deleted");
    assert_eq!(disk.run(100, &[FAST], 0), [0]);
}

#[test]
fn inodes_run_out_like_bytes() {
    let mut disk = Disk::with(Scale::of_inodes(2_600_000), 500_000, &[Engine, App]);
    assert_eq!(disk.run(300, &[1, 5_000], 0), [1]);
    assert!(disk.free >= 130_000);
}

#[test]
fn a_limit_stops_growth_and_not_size() {
    let mut watch = LimitWatch::default();
    // The member had 50 MiB when the agent started.
    let mut stops = |limit: Option<u64>, mib: i64, is_exempt| {
        let writer = Writer { member: MemberId(1), class: App, grown: (mib - 50) * MIB, is_exempt };
        let bytes = (mib * MIB).cast_unsigned();
        watch.observe(Timestamp(0), limit.map(|mib| mib << 20), bytes, &writer).is_some()
    };
    assert!(!stops(None, 500, false));
    assert!(!stops(Some(100), 505, false), "the limit is new");
    assert!(!stops(Some(100), 90, false) && !stops(Some(100), 100, false) && stops(Some(100), 101, false));
    assert!(!stops(Some(100), 130, true));
    assert!(!stops(Some(100), 135, false) && stops(Some(100), 140, false));
}
