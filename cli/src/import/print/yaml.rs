//! Writes settings as YAML. Any text is read back exactly as it was given.

use crate::import::marks::{self, Piece};
use crate::import::model::{Field, Setting};
use crate::output::clean;

const WIDTH: usize = 110;
/// Keys whose entries are easier to edit one per line.
const BLOCK_KEYS: [&str; 5] = ["env", "jobs", "routes", "volumes", "files"];

/// Writes a comment, wrapped at spaces.
pub fn comment(out: &mut String, indent: usize, text: &str) {
    let mut line = format!("{:indent$}#", "");
    let start = line.len();
    for word in printable(text).split(' ') {
        if line.len() + word.len() >= WIDTH && line.len() > start + 2 {
            out.push_str(&line);
            out.push('\n');
            line = format!("{:indent$}#  ", "");
        }
        line.push(' ');
        line.push_str(word);
    }
    out.push_str(line.trim_end());
    out.push('\n');
}

fn printable(text: &str) -> String {
    clean(text).replace(needs_escape, " ")
}

pub fn fields(out: &mut String, indent: usize, fields: &[Field]) {
    for one in fields {
        field(out, indent, one);
    }
}

fn field(out: &mut String, indent: usize, field: &Field) {
    let head = format!("{:indent$}{}:", "", scalar(&field.key));
    let remark = field.comment.as_ref().map(|text| format!("   # {}", printable(text))).unwrap_or_default();
    let fits = |text: &String| head.len() + text.len() < WIDTH && !BLOCK_KEYS.contains(&field.key.as_str());
    match (&field.value, flow(&field.value).filter(fits)) {
        (_, Some(text)) => out.push_str(&format!("{head} {text}{remark}\n")),
        (Setting::Map(entries), None) => {
            out.push_str(&format!("{head}{remark}\n"));
            fields(out, indent + 2, entries);
        }
        (Setting::List(items), None) => {
            out.push_str(&format!("{head}{remark}\n"));
            items.iter().for_each(|one| item(out, indent + 2, one));
        }
        (other, None) => long_text(out, &head, &remark, indent + 2, &text_of(other)),
    }
}

fn item(out: &mut String, indent: usize, value: &Setting) {
    let head = format!("{:indent$}-", "");
    match (value, flow(value).filter(|text| head.len() + text.len() < WIDTH)) {
        (_, Some(text)) => out.push_str(&format!("{head} {text}\n")),
        (Setting::Map(entries), None) => {
            let mut block = String::new();
            fields(&mut block, indent + 2, entries);
            out.push_str(&format!("{head} {}", block.trim_start()));
        }
        (Setting::List(items), None) => {
            out.push_str(&format!("{head}\n"));
            items.iter().for_each(|one| item(out, indent + 2, one));
        }
        (other, None) => long_text(out, &head, "", indent + 2, &text_of(other)),
    }
}

/// A literal block where that keeps the text exactly, otherwise one quoted line.
fn long_text(out: &mut String, head: &str, remark: &str, indent: usize, text: &str) {
    let body = text.strip_suffix('\n').unwrap_or(text);
    let is_block = text.contains('\n')
        && !body.trim_start_matches('\n').starts_with([' ', '\t'])
        && body.rsplit('\n').next().is_some_and(|last| !last.trim().is_empty())
        && !body.contains(|c| needs_escape(c) && c != '\n' && c != '\t');
    if !is_block {
        out.push_str(&format!("{head} {}{remark}\n", scalar(text)));
        return;
    }
    out.push_str(&format!("{head} |{}{remark}\n", if body.len() == text.len() { "-" } else { "" }));
    for line in body.split('\n') {
        let indent = if line.is_empty() { 0 } else { indent };
        out.push_str(&format!("{:indent$}{line}\n", ""));
    }
}

/// The value on one line, unless it has comments or text of several lines.
fn flow(value: &Setting) -> Option<String> {
    match value {
        Setting::Bare(text) => Some(text.clone()),
        Setting::Text(_) | Setting::Template(_) => {
            Some(text_of(value)).filter(|text| !text.contains('\n')).map(|text| scalar(&text))
        }
        Setting::List(items) => {
            Some(format!("[{}]", items.iter().map(flow).collect::<Option<Vec<_>>>()?.join(", ")))
        }
        Setting::Map(entries) => {
            let entry = |field: &Field| match field.comment {
                Some(_) => None,
                None => Some(format!("{}: {}", scalar(&field.key), flow(&field.value)?)),
            };
            if entries.is_empty() {
                return Some("{}".to_owned());
            }
            Some(format!("{{ {} }}", entries.iter().map(entry).collect::<Option<Vec<_>>>()?.join(", ")))
        }
    }
}

fn text_of(value: &Setting) -> String {
    match value {
        Setting::Template(text) => marks::map(text, |piece| match piece {
            Piece::Literal(_) => None,
            Piece::Reference(body) => Some(format!("${{{body}}}")),
            Piece::Unset(_) => Some(String::new()),
        }),
        Setting::Text(text) | Setting::Bare(text) => marks::plain(text),
        Setting::List(_) | Setting::Map(_) => String::new(),
    }
}

fn needs_escape(c: char) -> bool {
    c.is_control()
        || muster_runtime::telemetry::is_control_or_bidi(c)
        || ['\u{2028}', '\u{2029}', '\u{feff}', '\u{fffe}', '\u{ffff}'].contains(&c)
}

/// Plain if YAML reads it as this text in any context, otherwise in double quotes.
pub fn scalar(text: &str) -> String {
    const SPECIAL: [&str; 12] =
        ["true", "false", "yes", "no", "on", "off", "y", "n", "null", "nan", "inf", "infinity"];
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-./@:+=".contains(c))
        && !text.ends_with(':')
        && !SPECIAL.contains(&text.to_ascii_lowercase().as_str());
    if is_plain {
        return text.to_owned();
    }
    let mut quoted = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            '\n' => quoted.push_str("\\n"),
            '\t' => quoted.push_str("\\t"),
            c if needs_escape(c) => quoted.push_str(&format!("\\U{:08x}", u32::from(c))),
            c => quoted.push(c),
        }
    }
    quoted + "\""
}
