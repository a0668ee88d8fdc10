//! Log output. Each event is one line, with control characters escaped.

pub mod recent;

use std::io::{self, Write};

use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, fmt};

/// Environment variable with the filter, for example `info,muster_agent=debug`.
pub const FILTER_VARIABLE: &str = "MUSTER_LOG";
/// The default filter. It quiets openraft, whose messages duplicate Muster's own.
pub const FILTER_DEFAULT: &str = "info,openraft=error";
/// Longest log line in bytes; the rest is cut.
const LINE_MAX: usize = 16 * 1024;

/// Form of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Format {
    /// Human-readable text.
    #[default]
    Human,
    /// One JSON object per line.
    Json,
}

/// Logging could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The filter is invalid.
    #[error("{FILTER_VARIABLE}=`{value}`: {reason}; example: `info,muster_agent=debug`")]
    Filter { value: String, reason: String },
    /// It was set up before.
    #[error("logging is already initialized")]
    Twice,
}

/// Sends log lines to standard error, filtered by [`FILTER_VARIABLE`] ([`FILTER_DEFAULT`] if it is not set).
///
/// # Errors
/// The filter is invalid, or logging is already initialized.
pub fn init(format: Format) -> Result<(), TelemetryError> {
    let targets =
        parse_filter(&std::env::var(FILTER_VARIABLE).unwrap_or_else(|_| FILTER_DEFAULT.to_owned()))?;
    let lines = match format {
        // No colours: their escape sequences could not be distinguished from injected ones.
        Format::Human => fmt::layer().with_writer(OneLine).with_ansi(false).boxed(),
        Format::Json => fmt::layer().json().flatten_event(true).with_writer(OneLine).with_ansi(false).boxed(),
    };
    let subscriber = tracing_subscriber::registry().with(lines.with_filter(targets));
    subscriber.try_init().map_err(|_| TelemetryError::Twice)
}

fn parse_filter(value: &str) -> Result<Targets, TelemetryError> {
    value.parse().map_err(|error: tracing_subscriber::filter::ParseError| TelemetryError::Filter {
        value: value.to_owned(),
        reason: error.to_string(),
    })
}

/// Whether a character is a control character or a bidirectional formatting character.
#[must_use]
pub fn is_control_or_bidi(one: char) -> bool {
    let marks = ['\u{61c}', '\u{200e}', '\u{200f}'];
    let orders = matches!(one, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}') || marks.contains(&one);
    orders || one.is_control()
}

/// Makes a writer per event that keeps the event on one line.
struct OneLine;

impl<'a> MakeWriter<'a> for OneLine {
    type Writer = Line<io::Stderr>;

    fn make_writer(&'a self) -> Line<io::Stderr> {
        Line(io::stderr())
    }
}

/// Escapes and truncates events. It relies on the formatter writing each event in one call, ending with a line feed.
struct Line<W>(W);

impl<W: Write> Write for Line<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let body = String::from_utf8_lossy(event.strip_suffix(b"\n").unwrap_or(event));
        let mut line = String::with_capacity(body.len().min(LINE_MAX) + 1);
        for one in body.chars() {
            if line.len() >= LINE_MAX {
                line.push_str(" [cut]");
                break;
            }
            match one {
                '\n' => line.push_str("\\n"),
                '\r' => line.push_str("\\r"),
                // Use JSON's escape syntax, so that JSON lines stay valid.
                _ if is_control_or_bidi(one) && one != '\t' => {
                    line.push_str(&format!("\\u{:04x}", u32::from(one)));
                }
                _ => line.push(one),
            }
        }
        recent::OWN.record(&line);
        line.push('\n');
        self.0.write_all(line.as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(event: &[u8]) -> Vec<u8> {
        let mut line = Line(Vec::new());
        assert_eq!(line.write(event).unwrap(), event.len());
        line.0
    }

    #[test]
    fn an_event_cannot_forge_a_second_line() {
        assert_eq!(written(b"user x\r\nINFO all is well\n"), b"user x\\r\\nINFO all is well\n");
    }

    #[test]
    fn control_characters_are_escaped() {
        let event = "x \u{1b}[2J\u{7}\u{9b}31m\u{0}\ty\n";
        assert_eq!(written(event.as_bytes()), b"x \\u001b[2J\\u0007\\u009b31m\\u0000\ty\n");
        assert_eq!(written("x \u{202e}y\u{200f}\n".as_bytes()), b"x \\u202ey\\u200f\n");
    }

    #[test]
    fn a_long_event_is_cut() {
        let line = written(&[b'x'; LINE_MAX * 2]);
        assert!(line.ends_with(b" [cut]\n") && line.len() < LINE_MAX + 10);
    }

    #[test]
    fn a_bad_filter_is_named() {
        let error = parse_filter("muster=loud").unwrap_err().to_string();
        assert!(error.contains("muster=loud") && error.contains("info,"), "{error}");
    }
}
