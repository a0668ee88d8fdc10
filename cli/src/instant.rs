//! Reads an instant as people type it.

use jiff::civil::{Date, Time};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{Disambiguation, TimeZone};
use jiff::{Span, ZonedDateTime};
use muster_model::time::Timestamp;

const FORMS: &str = "write for example '2026-03-01 14:05', '2026-03-01 14:05:30 UTC', '2026-03-01 14:05 Europe/Berlin', \
                     'yesterday 18:00' or '10m ago'";

/// The instant that `text` names. Without a zone, a time is local to this machine.
///
/// # Errors
/// The text is no time, or names none or two instants in its zone.
pub fn parse(text: &str) -> Result<Timestamp, String> {
    parse_at(text, &ZonedDateTime::now())
}

fn parse_at(text: &str, now: &ZonedDateTime) -> Result<Timestamp, String> {
    let text = text.trim();
    let lower = text.to_lowercase();
    let instant = if lower == "now" {
        now.timestamp()
    } else if let Some(span) = lower.strip_suffix("ago") {
        let span: Span =
            span.trim().parse().map_err(|_| format!("`{}` is not a duration; {FORMS}", span.trim()))?;
        now.checked_sub(span.abs()).map_err(|error| error.to_string())?.timestamp()
    } else if let Some(seconds) = text.strip_prefix('@') {
        let since = format!("{seconds}s").parse::<jiff::SignedDuration>().ok();
        since
            .and_then(|since| jiff::Timestamp::from_duration(since).ok())
            .ok_or("after `@`, write seconds since 1970")?
    } else if let Ok(exact) = text.parse::<jiff::Timestamp>() {
        exact
    } else {
        civil(text, now)?
    };
    u64::try_from(instant.as_millisecond()).map(Timestamp).map_err(|_| "the time is before 1970".to_owned())
}

/// `[DATE | today | yesterday] TIME [ZONE]`.
fn civil(text: &str, now: &ZonedDateTime) -> Result<jiff::Timestamp, String> {
    let unreadable = || format!("`{text}` is not a time; {FORMS}");
    let mut words: Vec<&str> = text.split_whitespace().collect();
    let has_zone =
        words.len() > 1 && words.last().is_some_and(|last| !last.starts_with(|c: char| c.is_ascii_digit()));
    let zone = match words.pop_if(|_| has_zone) {
        Some(name) => zone(name)?,
        None => now.time_zone().clone(),
    };
    if let [only] = words[..] {
        if only.parse::<Date>().is_ok() && !only.contains(':') {
            return Err(format!("`{only}` has no time of day; write for example '{only} 14:05'"));
        }
        words = only.split('T').collect();
    }
    let today = now.with_time_zone(zone.clone()).date();
    let (date, time) = match words[..] {
        [time] => (Ok(today), time),
        [day, time] if day.eq_ignore_ascii_case("today") => (Ok(today), time),
        [day, time] if day.eq_ignore_ascii_case("yesterday") => (today.yesterday(), time),
        [date, time] => (date.replace('/', "-").parse(), time),
        _ => return Err(unreadable()),
    };
    // The parser of times would ignore an offset.
    let is_plain = time.contains(':') && time.chars().all(|c| c.is_ascii_digit() || ":.,".contains(c));
    let padding = if time.find(':') == Some(1) { "0" } else { "" };
    let time = format!("{padding}{time}").parse::<Time>().ok().filter(|_| is_plain);
    let (date, time) = date.ok().zip(time).ok_or_else(unreadable)?;
    zone.to_ambiguous_timestamp(date.to_datetime(time)).disambiguate(Disambiguation::Reject).map_err(|_| {
        format!("`{text}` is skipped or repeated by a change of daylight saving time; add an offset such as +01:00")
    })
}

fn zone(name: &str) -> Result<TimeZone, String> {
    if ["utc", "gmt", "z"].contains(&name.to_lowercase().as_str()) {
        return Ok(TimeZone::UTC);
    }
    // As a zone's name, an abbreviation such as CET would follow daylight saving time, and EST would not.
    let is_unambiguous = name.contains('/') || name.starts_with(['+', '-']);
    let found = DateTimeParser::new().parse_time_zone(name).ok().filter(|_| is_unambiguous);
    found.ok_or_else(|| format!("`{name}` is not a time zone; write UTC, an offset such as +02:00, or a name such as Europe/Berlin"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utc(text: &str) -> Result<String, String> {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let now = "2026-03-02T09:00:00Z".parse::<jiff::Timestamp>().unwrap().to_zoned_datetime(zone);
        parse_at(text, &now).map(|at| jiff::Timestamp::from_millisecond(at.0 as i64).unwrap().to_string())
    }

    #[test]
    fn times_are_read_as_people_write_them() {
        for (text, expected) in [
            ("2026-03-01 14:05", "2026-03-01T13:05:00Z"),
            (" 2026-03-01T14:05:30 ", "2026-03-01T13:05:30Z"),
            ("2026/03/01 9:05", "2026-03-01T08:05:00Z"),
            ("2026-03-01 14:05 utc", "2026-03-01T14:05:00Z"),
            ("2026-03-01T14:05:00Z", "2026-03-01T14:05:00Z"),
            ("2026-03-01 14:05:30.25+02", "2026-03-01T12:05:30.25Z"),
            ("2026-03-01 14:05 -0500", "2026-03-01T19:05:00Z"),
            ("2026-03-01 14:05 America/New_York", "2026-03-01T19:05:00Z"),
            ("yesterday 18:00", "2026-03-01T17:00:00Z"),
            ("08:30", "2026-03-02T07:30:00Z"),
            ("10m ago", "2026-03-02T08:50:00Z"),
            ("1 hour 30 minutes ago", "2026-03-02T07:30:00Z"),
            ("2 Days ago", "2026-02-28T09:00:00Z"),
            ("@1772373900.500", "2026-03-01T14:05:00.5Z"),
            ("now", "2026-03-02T09:00:00Z"),
        ] {
            assert_eq!(utc(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn a_text_that_names_no_single_instant_is_refused() {
        for (text, part) in [
            ("2026-03-01", "no time of day"),
            ("2026-10-25 02:30", "daylight saving"),
            ("2026-03-29 02:30", "daylight saving"),
            ("2026-03-01 14:05 CST", "not a time zone"),
            ("2026-02-30 14:05", "not a time"),
            ("01/03/2026 14:05", "not a time"),
            ("14:05+02:00", "not a time"),
            ("10 ago", "not a duration"),
            ("", "not a time"),
        ] {
            assert!(utc(text).is_err_and(|error| error.contains(part)), "{text}: {:?}", utc(text));
        }
    }
}
