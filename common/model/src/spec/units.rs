//! Sizes and durations as operators write them.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::Millis;

/// The maximum number of digits of a fraction that are read. Later ones are worth less than a byte or a millisecond.
const FRACTION_DIGITS: usize = 18;

/// Splits a decimal number off the start of a text: its digits before and after the point, and the rest.
fn leading_number(text: &str) -> Option<(&str, &str, &str)> {
    let digits = |text: &str| text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (whole, rest) = text.split_at(digits(text));
    let (fraction, rest) = match rest.strip_prefix('.') {
        Some(after) if digits(after) > 0 => after.split_at(digits(after)),
        _ => ("", rest),
    };
    (!whole.is_empty() || !fraction.is_empty()).then_some((whole, fraction, rest))
}

/// `whole.fraction` times `unit`, rounded down; `None` on overflow.
fn scaled(whole: &str, fraction: &str, unit: u64) -> Option<u128> {
    let value = |digits: &str| if digits.is_empty() { Some(0) } else { digits.parse::<u64>().ok() };
    let fraction = &fraction[..fraction.len().min(FRACTION_DIGITS)];
    let part = u128::from(value(fraction)?) * u128::from(unit) / 10_u128.pow(fraction.len() as u32);
    Some(u128::from(value(whole)?) * u128::from(unit) + part)
}

/// Whether a text has a comma between digits, which may separate either decimals or thousands.
fn has_comma(text: &str) -> bool {
    text.as_bytes().windows(3).any(|w| w[0].is_ascii_digit() && w[1] == b',' && w[2].is_ascii_digit())
}

const COMMA: &str = "a comma is ambiguous; use a point for decimals and no thousands separator";

/// A number of bytes, written `512MiB`, `512m`, `1.5Gi`, `10GB` or as a plain number.
///
/// Exactly `kB`, `MB`, `GB` and `TB` are decimal. Every other unit is binary, as in Compose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Size(pub u64);

const BINARY_UNITS: [(&str, u64); 4] =
    [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
const DECIMAL_UNITS: [(&str, u64); 4] =
    [("TB", 1_000_000_000_000), ("GB", 1_000_000_000), ("MB", 1_000_000), ("kB", 1_000)];

/// The first of these units that divides `value`, and the quotient.
fn in_units<'a>(value: u64, units: &[(&'a str, u64)]) -> Option<(u64, &'a str)> {
    let (suffix, unit) = units.iter().find(|(_, unit)| value >= *unit && value.is_multiple_of(*unit))?;
    Some((value / unit, suffix))
}

impl Size {
    /// The pattern of a size in the JSON schema.
    pub const PATTERN: &str = r"^\+?([0-9]+(\.[0-9]+)?|\.[0-9]+)\s*([kKmMgGtT][iI]?)?[bB]?$";

    /// The same size in a spelling that every release reads; `None` if `text` is one already, or is not a size.
    #[must_use]
    pub fn canonical(text: &str) -> Option<String> {
        let size: Self = text.parse().ok()?;
        let suffixes = BINARY_UNITS.iter().chain(&DECIMAL_UNITS).map(|(suffix, _)| *suffix);
        let number = suffixes.chain(["B"]).find_map(|suffix| text.strip_suffix(suffix)).unwrap_or(text);
        if number.trim_end().parse::<u64>().is_ok() {
            return None;
        }
        let decimal = in_units(size.0, &DECIMAL_UNITS).filter(|_| !size.0.is_multiple_of(1 << 10));
        Some(decimal.map_or_else(|| size.to_string(), |(number, suffix)| format!("{number}{suffix}")))
    }

    fn unit(suffix: &str) -> Option<u64> {
        if let Some((_, unit)) = DECIMAL_UNITS.iter().find(|(name, _)| *name == suffix) {
            return Some(*unit);
        }
        let suffix = suffix.to_ascii_lowercase();
        match suffix.strip_suffix('b').unwrap_or(&suffix) {
            "" => Some(1),
            "k" | "ki" => Some(1 << 10),
            "m" | "mi" => Some(1 << 20),
            "g" | "gi" => Some(1 << 30),
            "t" | "ti" => Some(1 << 40),
            _ => None,
        }
    }
}

impl FromStr for Size {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let refused = |why: &str| format!("`{text}` is not a size: {why}");
        let invalid =
            || refused(if has_comma(text) { COMMA } else { "use a value such as 512MiB, 2GiB or 10GB" });
        let (whole, fraction, suffix) =
            leading_number(text.strip_prefix('+').unwrap_or(text)).ok_or_else(invalid)?;
        let unit = Self::unit(suffix.trim_start()).ok_or_else(invalid)?;
        if unit == 1 && !fraction.is_empty() {
            return Err(refused("a fraction needs a unit such as MiB or GiB"));
        }
        let bytes = scaled(whole, fraction, unit).and_then(|bytes| u64::try_from(bytes).ok());
        bytes.map(Self).ok_or_else(|| refused("it is too large"))
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (number, suffix) = in_units(self.0, &BINARY_UNITS).unwrap_or((self.0, "B"));
        write!(f, "{number}{suffix}")
    }
}

/// A span of time as operators write it: `500ms`, `30s`, `1.5s`, `1m30s`, `2h`, `7d`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span(pub Millis);

const SPAN_UNITS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];
const NANOS_PER_MILLI: u64 = 1_000_000;

impl Span {
    /// The pattern of a duration in the JSON schema.
    pub const PATTERN: &str = r"^\+?(0|( *([0-9]+(\.[0-9]+)?|\.[0-9]+) *[a-zA-Zµ]+)+)$";

    /// The same duration in a spelling that every release reads; `None` if `text` is one already, or is not a
    /// duration.
    #[must_use]
    pub fn canonical(text: &str) -> Option<String> {
        let span: Self = text.parse().ok()?;
        let mut numbers = SPAN_UNITS.iter().filter_map(|(suffix, _)| text.strip_suffix(suffix));
        (!numbers.any(|number| number.parse::<u64>().is_ok())).then(|| span.to_string())
    }

    /// A unit in nanoseconds.
    fn unit(word: &str) -> Result<u64, &'static str> {
        let millis = match word.to_ascii_lowercase().as_str() {
            "" => return Err("a number has no unit; add ms, s, m, h or d, for example 30s"),
            "m" if word == "M" => {
                return Err("`M` may mean minutes or months; use m for minutes, or d for days");
            }
            "ns" => return Ok(1),
            "us" | "µs" => return Ok(1_000),
            "ms" | "msec" | "millisecond" | "milliseconds" => 1,
            "s" | "sec" | "secs" | "second" | "seconds" => 1_000,
            "m" | "min" | "mins" | "minute" | "minutes" => 60_000,
            "h" | "hr" | "hrs" | "hour" | "hours" => 3_600_000,
            "d" | "day" | "days" => 86_400_000,
            "w" | "week" | "weeks" => 604_800_000,
            _ => return Err(SPAN_FORMS),
        };
        Ok(millis * NANOS_PER_MILLI)
    }

    fn read(text: &str) -> Result<Self, &'static str> {
        const TOO_LONG: &str = "it is too long";
        let mut rest = text.strip_prefix('+').unwrap_or(text);
        if rest == "0" {
            return Ok(Self(Millis(0)));
        }
        if has_comma(text) {
            return Err(COMMA);
        }
        let (mut nanos, mut previous) = (0_u128, u64::MAX);
        loop {
            let (whole, fraction, after) = leading_number(rest).ok_or(SPAN_FORMS)?;
            let after = after.trim_start_matches(' ');
            let (word, after) =
                after.split_at(after.find(|c: char| !c.is_alphabetic()).unwrap_or(after.len()));
            if word.is_empty() && !after.is_empty() {
                return Err(SPAN_FORMS);
            }
            let unit = Self::unit(word)?;
            if unit >= previous {
                return Err("use each unit once, the largest first, for example 1h30m");
            }
            (nanos, previous) = (nanos + scaled(whole, fraction, unit).ok_or(TOO_LONG)?, unit);
            if after.is_empty() {
                break;
            }
            rest = after.trim_start_matches(' ');
        }
        if !nanos.is_multiple_of(u128::from(NANOS_PER_MILLI)) {
            return Err("it must be a whole number of milliseconds");
        }
        u64::try_from(nanos / u128::from(NANOS_PER_MILLI)).map(|ms| Self(Millis(ms))).map_err(|_| TOO_LONG)
    }
}

const SPAN_FORMS: &str = "use a value such as 500ms, 30s, 1m30s, 2h or 7d";

impl FromStr for Span {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        Self::read(text).map_err(|why| format!("`{text}` is not a duration: {why}"))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (number, suffix) = in_units(self.0.0, &SPAN_UNITS).unwrap_or((0, "ms"));
        write!(f, "{number}{suffix}")
    }
}

macro_rules! text_serde {
    ($type:ident, $expecting:literal, $schema:tt) => {
        impl JsonSchema for $type {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($type).into()
            }

            fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                schemars::json_schema!($schema)
            }
        }

        impl Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                struct Text;
                impl serde::de::Visitor<'_> for Text {
                    type Value = $type;
                    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                        f.write_str($expecting)
                    }
                    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<$type, E> {
                        text.parse().map_err(E::custom)
                    }
                    fn visit_u64<E: serde::de::Error>(self, number: u64) -> Result<$type, E> {
                        number.to_string().parse().map_err(E::custom)
                    }
                }
                deserializer.deserialize_any(Text)
            }
        }
    };
}
text_serde!(Size, "a size such as 512MiB or 2GiB", {
    "type": ["string", "integer"],
    "pattern": Size::PATTERN,
    "minimum": 0
});
text_serde!(Span, "a duration such as 500ms, 30s or 5m", {
    "type": ["string", "integer"],
    "pattern": Span::PATTERN,
    "minimum": 0,
    "maximum": 0
});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_in_every_spelling_and_respelled_only_if_it_is_new() {
        for (text, bytes, canonical) in [
            ("2GiB", 2 << 30, None),
            ("2048MiB", 2 << 30, None),
            ("10GB", 10_000_000_000, None),
            ("512 MB", 512_000_000, None),
            ("+4kB", 4_000, None),
            ("77B", 77, None),
            ("4096", 4096, None),
            ("512m", 512 << 20, Some("512MiB")),
            ("512M", 512 << 20, Some("512MiB")),
            ("512Mi", 512 << 20, Some("512MiB")),
            ("512 mib", 512 << 20, Some("512MiB")),
            ("2gb", 2 << 30, Some("2GiB")),
            ("1G", 1 << 30, Some("1GiB")),
            ("64KB", 64 << 10, Some("64KiB")),
            ("1Ti", 1 << 40, Some("1TiB")),
            ("77b", 77, Some("77B")),
            ("1.5GiB", 1536 << 20, Some("1536MiB")),
            (".5g", 512 << 20, Some("512MiB")),
            ("1.5GB", 1_500_000_000, Some("1500MB")),
            ("0.1Gi", 107_374_182, Some("107374182B")),
        ] {
            assert_eq!(text.parse(), Ok(Size(bytes)), "{text}");
            assert_eq!(Size::canonical(text).as_deref(), canonical, "{text}");
            assert_eq!(canonical.unwrap_or(text).parse(), Ok(Size(bytes)), "{text}");
        }
    }

    #[test]
    fn durations_are_read_in_every_spelling_and_respelled_only_if_it_is_new() {
        for (text, millis, canonical) in [
            ("5m", 300_000, None),
            ("120s", 120_000, None),
            ("500ms", 500, None),
            ("+7d", 604_800_000, None),
            ("1m30s", 90_000, Some("90s")),
            ("1h 30m", 5_400_000, Some("90m")),
            ("1h0m0s", 3_600_000, Some("1h")),
            ("1.5s", 1_500, Some("1500ms")),
            ("0.1h", 360_000, Some("6m")),
            ("5min", 300_000, Some("5m")),
            ("2 Hours", 7_200_000, Some("2h")),
            ("1w", 604_800_000, Some("7d")),
            ("2000us", 2, Some("2ms")),
            ("0", 0, Some("0ms")),
        ] {
            assert_eq!(text.parse(), Ok(Span(Millis(millis))), "{text}");
            assert_eq!(Span::canonical(text).as_deref(), canonical, "{text}");
        }
    }

    #[test]
    fn an_error_names_its_cause() {
        for (text, cause) in [
            ("1,5GiB", "comma"),
            ("1.5", "needs a unit"),
            ("99999999999TiB", "too large"),
            ("-1m", "such as"),
            ("1 gig", "such as"),
            ("1.g", "such as"),
            ("", "such as"),
        ] {
            assert!(text.parse::<Size>().unwrap_err().contains(cause), "{text}");
        }
        for (text, cause) in [
            ("30", "no unit"),
            ("1m30", "no unit"),
            ("5M", "months"),
            ("1,5s", "comma"),
            ("30s1m", "largest first"),
            ("1m1m", "once"),
            ("0.5ms", "whole number"),
            ("18446744073709551615s", "too long"),
            ("-3s", "such as"),
            ("1:30", "such as"),
            ("5s ", "such as"),
            ("", "such as"),
        ] {
            assert!(text.parse::<Span>().unwrap_err().contains(cause), "{text}");
        }
    }
}
