//! Finds the end of a value in an RDB file. Values are passed on as they are, and only the server decodes them.

use std::io::Read;

use anyhow::{Result, bail};

use super::input::Input;

/// The type of a module's value.
pub const MODULE: u8 = 7;
/// The last type that Redis and Valkey have in common.
pub const COMMON_MAX: u8 = 21;
/// The bytes of a stream entry's ID, and of a time or a double.
const ID: u64 = 16;
const WORD: u64 = 8;

/// The oldest format that has this type. A server refuses a payload that is marked as newer than its own format, so this
/// lets ordinary values move to an older server, and between Redis and Valkey.
pub const fn format_of(kind: u8) -> u16 {
    match kind {
        ..=15 => 9,
        16..=19 => 10,
        20..=COMMON_MAX => 11,
        _ => 12,
    }
}

/// Reads a value of this type.
pub fn skip<R: Read>(input: &mut Input<R>, kind: u8) -> Result<()> {
    match kind {
        // Strings, and collections that are packed into one.
        0 | 9..=13 | 16 | 17 | 20 => input.skip_strings(1),
        // Lists and sets.
        1 | 2 | 14 => each(input, |input| input.skip_strings(1)),
        // Sorted sets with scores as text; the three highest lengths stand for NaN and the infinities.
        3 => each(input, |input| {
            input.skip_strings(1)?;
            let length = input.byte()?;
            input.bytes(if length < 253 { length.into() } else { 0 }).map(drop)
        }),
        // Hashes.
        4 => each(input, |input| input.skip_strings(2)),
        // Sorted sets.
        5 => each(input, |input| input.skip_strings(1).and_then(|()| input.bytes(WORD).map(drop))),
        MODULE => skip_module(input),
        15 | 19 | 21 => skip_stream(input, kind),
        // Lists of packed or plain nodes.
        18 => each(input, |input| input.skip_lengths(1).and_then(|()| input.skip_strings(1))),
        // Hashes whose fields expire.
        24 => {
            input.bytes(WORD)?;
            each(input, |input| input.skip_lengths(1).and_then(|()| input.skip_strings(2)))
        }
        25 => input.bytes(WORD).map(drop).and_then(|()| input.skip_strings(1)),
        _ => bail!("unsupported type {kind}"),
    }
}

/// Reads a count, and so many elements.
fn each<R: Read>(input: &mut Input<R>, element: impl Fn(&mut Input<R>) -> Result<()>) -> Result<()> {
    (0..input.length()?).try_for_each(|_| element(input))
}

/// Reads a module's ID and its tagged fields.
pub fn skip_module<R: Read>(input: &mut Input<R>) -> Result<()> {
    input.skip_lengths(1)?;
    loop {
        match input.length()? {
            0 => return Ok(()),
            1 | 2 => input.skip_lengths(1)?,
            3 => input.bytes(4).map(drop)?,
            4 => input.bytes(WORD).map(drop)?,
            5 => input.skip_strings(1)?,
            other => bail!("unknown tag {other} in a module's data"),
        }
    }
}

fn skip_stream<R: Read>(input: &mut Input<R>, kind: u8) -> Result<()> {
    let (counters, group_counters) = if kind == 15 { (3, 2) } else { (8, 3) };
    let consumer_times = if kind == 21 { 2 } else { 1 };
    each(input, |input| input.skip_strings(2))?;
    input.skip_lengths(counters)?;
    each(input, |group| {
        group.skip_strings(1)?;
        group.skip_lengths(group_counters)?;
        each(group, |pending| pending.bytes(ID + WORD).map(drop).and_then(|()| pending.skip_lengths(1)))?;
        each(group, |consumer| {
            consumer.skip_strings(1)?;
            consumer.bytes(consumer_times * WORD)?;
            each(consumer, |pending| pending.bytes(ID).map(drop))
        })
    })
}
