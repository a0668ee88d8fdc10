//! Converts an RDB dump of Redis or Valkey into commands that re-create its keys and functions.

mod crc64;
mod input;
#[cfg(test)]
mod tests;
mod values;

use std::collections::BTreeMap;
use std::io::Read;

use anyhow::{Context, Result, bail, ensure};

use self::input::Input;

const SLOT_INFO: u8 = 244;
const FUNCTION: u8 = 245;
const MODULE_AUX: u8 = 247;
const IDLE: u8 = 248;
const FREQUENCY: u8 = 249;
const AUX: u8 = 250;
const RESIZE: u8 = 251;
const EXPIRY_MS: u8 = 252;
const EXPIRY_SECONDS: u8 = 253;
const SELECT: u8 = 254;
const END: u8 = 255;
/// The first format that ends with a checksum.
const CHECKSUM_SINCE: u16 = 5;
/// After a `SELECT` that a server refuses, plain commands would write to database 0. A script stops instead.
const IN_DATABASE: &[u8] =
    b"redis.call('SELECT', ARGV[1]) return redis.call('RESTORE', KEYS[1], ARGV[2], ARGV[3], 'REPLACE', 'ABSTTL')";

/// What was converted.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// The number of keys, by their database in the dump.
    pub keys: BTreeMap<u64, u64>,
    /// Libraries of functions.
    pub libraries: u64,
    /// Keys whose type belongs to a module.
    pub of_modules: u64,
    /// Hashes whose fields expire.
    pub expiring_fields: u64,
}

/// Passes each command to `emit`, in Redis' protocol. With `only`, the keys of that database go to database 0.
///
/// # Errors
/// The dump is damaged or unsupported, or `emit` fails. The checksum is at the end, so commands may have been emitted.
pub fn convert(
    dump: impl Read,
    only: Option<u64>,
    mut emit: impl FnMut(&[u8]) -> Result<()>,
) -> Result<Contents> {
    let mut input = Input::new(dump);
    let format = header(&mut input)?;
    let mut contents = Contents::default();
    let mut place = Place::default();
    loop {
        let start = input.position;
        let record = record(&mut input, format, &mut place)
            .with_context(|| format!("in the record at byte {start}"))?;
        match record {
            Record::End => return Ok(contents),
            Record::Other => {}
            Record::Library(code) => {
                contents.libraries += 1;
                emit(&command(&[b"FUNCTION", b"LOAD", b"REPLACE", &code]))?;
            }
            Record::Key { name, kind, expiry } => {
                if only.is_some_and(|only| only != place.database) || place.database == 0 && is_ours(&name) {
                    continue;
                }
                *contents.keys.entry(place.database).or_default() += 1;
                contents.of_modules += u64::from(kind == values::MODULE);
                contents.expiring_fields += u64::from(kind > values::COMMON_MAX);
                let target = if only.is_some() { 0 } else { place.database };
                emit(&restore(target, &name, expiry, &payload(kind, &input.recent)))?;
            }
        }
    }
}

/// The keys of a Muster service that describe that service, and would mislead another one.
fn is_ours(name: &[u8]) -> bool {
    name == b"muster:master" || name == b"muster:beat" || name.starts_with(b"muster:beat:{")
}

#[derive(Clone, Copy)]
struct Format {
    number: u16,
    /// Valkey's own formats, whose newer types differ from those of Redis.
    is_valkey: bool,
}

fn header(input: &mut Input<impl Read>) -> Result<Format> {
    let header: [u8; 9] = input.array().unwrap_or_default();
    let valkey = header.strip_prefix(b"VALKEY");
    let digits = valkey.or_else(|| header.strip_prefix(b"REDIS"));
    let number = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
    Ok(Format { number: number.context("not an RDB file")?, is_valkey: valkey.is_some() })
}

/// What earlier records say about the next key.
#[derive(Default)]
struct Place {
    database: u64,
    expiry: Option<i64>,
}

enum Record {
    /// Its value is in [`Input::recent`]. The expiry is a Unix time in milliseconds.
    Key {
        name: Vec<u8>,
        kind: u8,
        expiry: Option<i64>,
    },
    Library(Vec<u8>),
    Other,
    End,
}

fn record(input: &mut Input<impl Read>, format: Format, place: &mut Place) -> Result<Record> {
    input.recent.clear();
    match input.byte()? {
        SLOT_INFO => input.skip_lengths(3)?,
        FUNCTION => return input.string().map(Record::Library),
        MODULE_AUX => values::skip_module(input)?,
        IDLE => input.skip_lengths(1)?,
        FREQUENCY => input.byte().map(drop)?,
        AUX => {
            let (name, value) = (input.string()?, input.string()?);
            let is_log = matches!(name.as_slice(), b"aof-base" | b"aof-preamble") && value == b"1";
            ensure!(!is_log, "this is the start of an append-only file, which lacks the later writes");
        }
        RESIZE => input.skip_lengths(2)?,
        EXPIRY_MS => place.expiry = Some(i64::from_le_bytes(input.array()?)),
        EXPIRY_SECONDS => place.expiry = Some(i64::from(i32::from_le_bytes(input.array()?)) * 1_000),
        SELECT => place.database = input.length()?,
        END => {
            let computed = input.crc;
            // 0 stands for a server that does not compute it.
            let stored = if format.number < CHECKSUM_SINCE { 0 } else { u64::from_le_bytes(input.array()?) };
            ensure!(stored == 0 || stored == computed, "the checksum is wrong");
            return Ok(Record::End);
        }
        kind if format.is_valkey && kind > values::COMMON_MAX => bail!("unsupported type {kind}"),
        kind => {
            let name = input.string()?;
            input.recent.clear();
            values::skip(input, kind)?;
            return Ok(Record::Key { name, kind, expiry: place.expiry.take() });
        }
    }
    Ok(Record::Other)
}

/// A value as `DUMP` returns it.
fn payload(kind: u8, value: &[u8]) -> Vec<u8> {
    let mut payload = [&[kind], value, &values::format_of(kind).to_le_bytes()].concat();
    payload.extend(crc64::update(0, &payload).to_le_bytes());
    payload
}

fn restore(database: u64, name: &[u8], expiry: Option<i64>, payload: &[u8]) -> Vec<u8> {
    // 0 means that it never expires.
    let expiry = expiry.map_or(0, |time| time.max(1)).to_string();
    if database == 0 {
        return command(&[b"RESTORE", name, expiry.as_bytes(), payload, b"REPLACE", b"ABSTTL"]);
    }
    command(&[b"EVAL", IN_DATABASE, b"1", name, database.to_string().as_bytes(), expiry.as_bytes(), payload])
}

fn command(words: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        bytes.extend_from_slice(word);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}
