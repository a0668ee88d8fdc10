//! How templates print values: as JSON, unless a filter selects the quoting of another format.

use std::fmt::Write as _;

use minijinja::value::ValueKind;
use minijinja::{Environment, Error, ErrorKind, Value};
use muster_model::spec::{Size, Span};

use super::secrets::is_mark;

pub fn add(environment: &mut Environment<'_>) {
    environment.set_formatter(|output, _, value| {
        let text = match value.as_str() {
            Some(quoted) if value.is_safe() => quoted.to_owned(),
            // The result of an `if` expression without `else`.
            _ if value.is_undefined() => String::new(),
            _ => json(value)?,
        };
        Ok(output.write_str(&text)?)
    });
    let quoting: [(&'static str, Quote); 5] =
        [("word", word), ("line", line), ("shell", shell), ("property", property), ("xml", xml)];
    for (name, quote) in quoting {
        environment
            .add_filter(name, move |value: Value| quote(&scalar(&value)?).map(Value::from_safe_string));
    }
    environment.add_filter("bytes", |text: String| match text.parse::<Size>() {
        Ok(size) => Ok(size.0),
        Err(_) => Err(invalid("`bytes` needs a size")),
    });
    environment.add_filter("seconds", |text: String| match text.parse::<Span>().map(|span| span.0.0) {
        Ok(millis) if millis % 1_000 == 0 => Ok(Value::from(millis / 1_000)),
        Ok(millis) => Ok(Value::from(millis as f64 / 1_000.0)),
        Err(_) => Err(invalid("`seconds` needs a duration")),
    });
}

type Quote = fn(&str) -> Result<String, Error>;

pub fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidOperation, message.into())
}

/// JSON that is also YAML with the same meaning: YAML rejects or folds some characters that JSON leaves as they are.
fn json(value: &Value) -> Result<String, Error> {
    let json = serde_json::to_string(value).map_err(|error| invalid(error.to_string()))?;
    let mut text = String::with_capacity(json.len());
    for c in json.chars() {
        if c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}') {
            write!(text, "\\u{:04x}", u32::from(c))?;
        } else {
            text.push(c);
        }
    }
    Ok(text)
}

fn scalar(value: &Value) -> Result<String, Error> {
    match value.kind() {
        ValueKind::Bool => Ok(value.is_true().to_string()),
        ValueKind::String | ValueKind::Number => Ok(value.to_string()),
        ValueKind::Undefined => Err(ErrorKind::UndefinedError.into()),
        _ => Err(invalid("expected a string, a number or a boolean")),
    }
}

fn word(text: &str) -> Result<String, Error> {
    if !text.is_empty()
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "._:/@,=+-".contains(c) || is_mark(c))
    {
        return Ok(text.to_owned());
    }
    Err(invalid("`word` needs a value of letters, digits and `._:/@,=+-`"))
}

fn line(text: &str) -> Result<String, Error> {
    if text.contains(|c: char| c.is_control() || matches!(c, '\u{2028}' | '\u{2029}')) {
        return Err(invalid("`line` needs a value without line breaks or control characters"));
    }
    Ok(text.to_owned())
}

fn shell(text: &str) -> Result<String, Error> {
    if text.contains('\0') {
        return Err(invalid("`shell` needs a value without NUL"));
    }
    Ok(format!("'{}'", text.replace('\'', r"'\''")))
}

/// The value of a line in a Java properties file, in ASCII.
fn property(text: &str) -> Result<String, Error> {
    let mut escaped = String::new();
    for (index, c) in text.char_indices() {
        match c {
            '\\' => escaped.push_str(r"\\"),
            ' ' if index == 0 => escaped.push_str(r"\ "),
            _ if c == ' ' || c.is_ascii_graphic() || is_mark(c) => escaped.push(c),
            _ => c.encode_utf16(&mut [0; 2]).iter().try_for_each(|unit| write!(escaped, "\\u{unit:04x}"))?,
        }
    }
    Ok(escaped)
}

fn xml(text: &str) -> Result<String, Error> {
    let mut escaped = String::new();
    for c in text.chars() {
        match c {
            '&' | '<' | '>' | '"' | '\'' | '\t' | '\n' | '\r' => write!(escaped, "&#{};", u32::from(c))?,
            _ if c.is_control() => return Err(invalid("XML cannot contain control characters")),
            _ => escaped.push(c),
        }
    }
    Ok(escaped)
}
