//! Deduplication of repeated requests, and how long callers are remembered.

use super::*;
use crate::apply::remembered;
use crate::state::command::Caller;

fn caller(client: &str, serial: u64) -> Caller {
    Caller { client: client.to_owned(), serial }
}

fn call(world: &mut World, caller: &Caller) {
    let what = CommandKind::Audit { action: "a call".to_owned() };
    let command = Command { caller: Some(caller.clone()), actor: None, what };
    world.command(&command).expect("nothing speaks against it");
}

#[test]
fn a_caller_whose_name_has_more_than_128_bytes_is_not_remembered() {
    let mut world = World::new(0);
    for (length, kept) in [(128, true), (129, false)] {
        let caller = caller(&"x".repeat(length), 1);
        call(&mut world, &caller);
        assert_eq!(remembered(&world.state, &caller).is_some(), kept, "{length} bytes");
    }
}

#[test]
fn the_last_64_answers_to_a_caller_are_remembered() {
    let mut world = World::new(0);
    for serial in 1..=65 {
        call(&mut world, &caller("cli", serial));
    }
    let known = |serial: &u64| remembered(&world.state, &caller("cli", *serial)).is_some();
    let kept: Vec<u64> = (1..=65).filter(known).collect();
    assert_eq!(kept, (2..=65).collect::<Vec<u64>>());
}

#[test]
fn of_more_than_256_callers_the_one_that_was_silent_for_longest_is_forgotten() {
    let mut world = World::new(0);
    let client = |number: u64| format!("cli-{number}");
    let calls = (1..=256).map(|number| (number, 1)).chain([(1, 2), (257, 1)]);
    for (number, serial) in calls {
        world.now = world.now.after(Millis(1));
        call(&mut world, &caller(&client(number), serial));
    }
    let forgotten: Vec<u64> =
        (1..=257).filter(|number| !world.state.clients.contains_key(&client(*number))).collect();
    assert_eq!(forgotten, [2]);
}
