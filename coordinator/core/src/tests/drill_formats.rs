//! Fixtures of what scheduled drills and host faults store in the state and in the Raft log.

use std::path::Path;

use muster_model::plan::HostFault;
use muster_property::committed;
use serde_json::json;

use super::host_drills::{group, platform};
use super::scheduled_drills::{HOUR, MINUTE, finish, lead_at, schedule};
use super::*;
use crate::state::drill_schedule::ScheduleStep;
use crate::state::format::{decode_command, decode_state, encode_command, encode_state};

const DRILL: &str = "  a: { run: partition, service: pg-main, schedule: hourly, window: 10m }\n";

fn fixture(file: &str, written: impl FnOnce() -> Vec<u8>) -> Vec<u8> {
    committed(&Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(file), written)
}

fn has_partition(state: &State) -> bool {
    let mut tasks = state.tasks.values().map(|row| &row.task.what);
    tasks.any(|task| matches!(task, TaskKind::HostFault { fault: HostFault::Partition(_), .. }))
}

/// A drill that has run once, was abandoned, missed a window, and is now injecting its fault.
fn fourth_window() -> World {
    let mut world = platform(json!({}));
    world.downgraded = Some(Vec::new());
    world.must(CommandKind::RaftGroup { members: group(&[true; 3]) });
    schedule(&mut world, DRILL);
    lead_at(&mut world, HOUR);
    finish(&mut world);
    lead_at(&mut world, 2 * HOUR);
    lead_at(&mut world, 2 * HOUR + 10 * MINUTE);
    finish(&mut world);
    lead_at(&mut world, 3 * HOUR + 30 * MINUTE);
    lead_at(&mut world, 4 * HOUR);
    world.run_until("the fault", has_partition);
    world
}

#[test]
fn a_stored_schedule_with_its_fault_is_read_and_written_without_loss() {
    let bytes = fixture("state-3-drills.json", || encode_state(&fourth_window().state));
    let read = decode_state(&bytes).unwrap();
    let row = &read.drill_schedules[&name("a")];
    assert!(row.run.is_some() && row.last.is_some() && row.skipped.is_some(), "{row:?}");
    assert!(has_partition(&read) && read.raft_group.len() == 3);
    assert!(encode_state(&read) == bytes);
}

#[test]
fn stored_commands_of_every_schedule_step_are_read_and_written_without_loss() {
    let bytes = fixture("commands-3-drills.jsonl", || {
        let mut world = fourth_window();
        schedule(&mut world, "");
        let log = world.downgraded.unwrap().into_iter().map(|command| encode_command(&command));
        let keys = [r#"{"drill_schedule":"#, r#"{"raft_group":"#, r#"{"host_fault":"#];
        let is_new = |line: &Vec<u8>| keys.iter().any(|key| String::from_utf8_lossy(line).contains(key));
        log.filter(is_new).collect::<Vec<_>>().join(&b'\n')
    });
    let mut steps = BTreeSet::new();
    for line in bytes.split(|byte| *byte == b'\n') {
        let command = decode_command(line).unwrap();
        assert_eq!(encode_command(&command), line);
        if let CommandKind::DrillSchedule(change) = command.what {
            steps.insert(match change.step {
                ScheduleStep::Plan { .. } => "plan",
                ScheduleStep::Start { .. } => "start",
                ScheduleStep::Skip { .. } => "skip",
                ScheduleStep::Abandon { .. } => "abandon",
                ScheduleStep::Record(_) => "record",
                ScheduleStep::Forget => "forget",
            });
        }
    }
    assert_eq!(Vec::from_iter(steps), ["abandon", "forget", "plan", "record", "skip", "start"]);
}
