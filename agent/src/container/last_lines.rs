//! Selects the lines of a container's output that are shown with a failure, and removes secrets from them. Pure.

use muster_model::observed::{FAILURE_LINES_MAX, printable, printable_line};

use crate::container::secrets::SecretMap;

/// Shown in place of a secret.
const HIDDEN: &str = "***";
/// Shorter values would match ordinary words.
const SECRET_LEN_MIN: usize = 4;
/// How servers mark the line that says why they stop. A supervisor or a stack trace often follows it.
const SEVERE: [&str; 4] = ["FATAL", "PANIC", "[ERROR]", "[emerg]"];
/// Most lines with such a mark that are taken from before the last lines.
const SEVERE_MAX: usize = 3;
/// What a server that is starting or stopping tells each client, such as a health check.
const REFUSAL: &str = "the database system is";

/// The last lines of `output`, preceded by the latest severe errors that are not among them.
#[must_use]
pub fn select(output: &str, secrets: &SecretMap) -> Vec<String> {
    let hidden = hidden_values(secrets);
    let lines: Vec<String> = output.lines().map(printable).filter(|line| !line.is_empty()).collect();
    let is_severe = |line: &&String| SEVERE.iter().any(|mark| line.contains(mark)) && !line.contains(REFUSAL);
    let (earlier, last) = lines.split_at(lines.len().saturating_sub(FAILURE_LINES_MAX - SEVERE_MAX));
    let mut chosen: Vec<&String> = earlier.iter().rev().filter(is_severe).take(SEVERE_MAX).collect();
    if chosen.is_empty() {
        chosen.extend(earlier.iter().rev().take(SEVERE_MAX));
    }
    // Secrets are removed before a line is cut, which could leave a part of one.
    chosen.into_iter().rev().chain(last).map(|line| printable_line(&hide(line, &hidden))).collect()
}

/// The text without the values of these secrets.
#[must_use]
pub fn without_secrets(text: &str, secrets: &SecretMap) -> String {
    hide(text, &hidden_values(secrets))
}

/// Each line of each secret, also as a URL or a JSON string would have it.
fn hidden_values(secrets: &SecretMap) -> Vec<String> {
    let mut values = Vec::new();
    for secret in secrets.values() {
        for line in String::from_utf8_lossy(secret.expose()).lines().map(str::trim) {
            if line.len() >= SECRET_LEN_MIN {
                let quoted = serde_json::Value::from(line).to_string();
                let escaped = quoted.get(1..quoted.len() - 1).unwrap_or_default().to_owned();
                values.extend([line.to_owned(), printable(line), percent_encoded(line), escaped]);
            }
        }
    }
    values.retain(|value| !value.is_empty());
    values.sort_unstable();
    values.dedup();
    values
}

fn percent_encoded(text: &str) -> String {
    let encoded = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(encoded).collect()
}

/// All matches are found in the original text, so that secrets which overlap are hidden completely.
fn hide(text: &str, values: &[String]) -> String {
    let found = values.iter().flat_map(|value| text.match_indices(value.as_str()));
    let mut spans: Vec<(usize, usize)> = found.map(|(at, value)| (at, at + value.len())).collect();
    spans.sort_unstable();
    let (mut shown, mut done) = (String::new(), 0);
    for (start, end) in spans {
        if start >= done {
            shown.push_str(&text[done..start]);
            shown.push_str(HIDDEN);
        }
        done = done.max(end);
    }
    shown + &text[done..]
}

#[cfg(test)]
mod tests {
    use muster_runtime::secret::Secret;

    use super::*;

    fn secrets(values: &[&str]) -> SecretMap {
        values.iter().map(|value| ((*value).to_owned(), Secret::new(value.as_bytes().to_vec()))).collect()
    }

    #[test]
    fn the_error_of_a_server_is_kept_although_its_supervisor_says_more() {
        let noise = "INFO: waiting\nFATAL:  the database system is starting up\n".repeat(30);
        let log = format!("starting\nFATAL:  could not access file \"x\"\n{noise}\n\nlast\n");
        let lines = select(&log, &SecretMap::new());
        assert_eq!((lines[0].as_str(), lines.len()), ("FATAL:  could not access file \"x\"", 8));
        assert_eq!(lines[7], "last");
        let plain: String = (1..=20).map(|number| format!("{number}\n")).collect();
        assert_eq!(select(&plain, &SecretMap::new()).join(" "), "11 12 13 14 15 16 17 18 19 20");
    }

    #[test]
    fn secrets_are_hidden_in_the_forms_that_programs_print() {
        let known = secrets(&["p@ss \"w\"/1\n", "-----BEGIN-----\nMIIEvQ\n", "abcdef", "defghi", "on"]);
        let long = format!("{}abcdef", "x".repeat(235));
        for (line, shown) in [
            ("password=p@ss \"w\"/1 on", "password=*** on"),
            ("pg://app:p%40ss%20%22w%22%2F1@db", "pg://app:***@db"),
            (r#"{"p":"p@ss \"w\"/1"}"#, r#"{"p":"***"}"#),
            ("key MIIEvQ", "key ***"),
            ("abcdefghi", "***"),
            ("abc\x1b[0mdef", "***"),
            (&long, &format!("{}***", "x".repeat(235))),
        ] {
            assert_eq!(select(line, &known), [shown]);
        }
    }
}
