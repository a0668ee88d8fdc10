//! Commands: a list of words, or one line that is split as Compose splits it.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use crate::app::references::command_has_reference;
use crate::kind::settings::Fields;

const ARGUMENTS_MAX: usize = 256;
const ARGUMENT_LEN_MAX: usize = 32 * 1024;
const HELP: &str =
    "write a list: the executable, then its arguments; or one string, which is split at spaces";
const SHELL_HELP: &str = "no shell runs this command; write `[sh, -c, \"COMMAND\"]`, or quote the argument";
pub const NOT_IN_COMMANDS: &str =
    "references are not replaced in a command, which `docker inspect` and `ps` show";
pub const REFERENCE_HELP: &str =
    "put the reference in `env` or `files`, and have the command read it from there";

/// A command as written.
#[derive(Deserialize)]
struct Written(Value);

impl JsonSchema for Written {
    fn schema_name() -> Cow<'static, str> {
        "Command".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": ["array", "string"], "items": { "type": "string" } })
    }
}

/// The words of a command; `None` if it is not written, or invalid.
pub fn read_argv(fields: &mut Fields<'_>, key: &'static str) -> Option<Vec<String>> {
    let written = fields.get(key, HELP)?;
    words(fields, key, written)
}

/// The same for a command that must be written, and must not be empty.
pub fn require_argv(fields: &mut Fields<'_>, key: &'static str) -> Option<Vec<String>> {
    let written = fields.required(key, HELP)?;
    let argv = words(fields, key, written)?;
    if argv.is_empty() {
        fields.problem(key, "the command is empty", HELP);
    }
    Some(argv)
}

fn words(fields: &mut Fields<'_>, key: &str, Written(written): Written) -> Option<Vec<String>> {
    let (argv, is_list) = match written {
        Value::String(line) => (split(fields, key, &line)?, false),
        Value::Array(items) if items.len() > ARGUMENTS_MAX => (vec![String::new(); items.len()], true),
        Value::Array(items) => {
            if let Some(index) = items.iter().position(|item| !item.is_string()) {
                fields.problem(&format!("{key}.{index}"), "expected a string", "put the argument in quotes");
                return None;
            }
            (items.iter().filter_map(Value::as_str).map(str::to_owned).collect(), true)
        }
        _ => {
            fields.problem(key, "expected a list or a string", HELP);
            return None;
        }
    };
    if argv.len() > ARGUMENTS_MAX {
        fields.problem(key, format!("more than {ARGUMENTS_MAX} arguments"), HELP);
        return None;
    }
    if !is_list {
        fields.store_as(key, argv.clone().into());
    }
    let has_executable = key != "command" || !has_entrypoint(fields);
    for (index, word) in argv.iter().enumerate() {
        if let Some((message, help)) = word_problem(has_executable && index == 0, word) {
            let path = if is_list { format!("{key}.{index}") } else { key.to_owned() };
            fields.problem(&path, message, help);
        }
    }
    Some(argv)
}

/// Whether `entrypoint` names a program, in which case every word of `command` is an argument.
fn has_entrypoint(fields: &Fields<'_>) -> bool {
    match fields.peek("entrypoint") {
        Some(Value::String(line)) => !line.trim().is_empty(),
        Some(Value::Array(words)) => !words.is_empty(),
        _ => false,
    }
}

fn word_problem(is_executable: bool, word: &str) -> Option<(&'static str, &'static str)> {
    if is_executable && (!(1..=255).contains(&word.len()) || word.contains(char::is_control)) {
        Some(("invalid executable", "write its name or path, for example /bin/true"))
    } else if word.contains('\0') || word.len() > ARGUMENT_LEN_MAX {
        Some(("invalid argument", "write a string without NUL, at most 32 KiB"))
    } else {
        None
    }
}

fn split(fields: &mut Fields<'_>, key: &str, line: &str) -> Option<Vec<String>> {
    // A command as one string is new in 0.2, so this breaks no earlier spec. In a list, it is only a warning.
    if command_has_reference(line) {
        fields.problem(key, NOT_IN_COMMANDS, REFERENCE_HELP);
        return None;
    }
    if let Some(found) = shell_syntax(line) {
        fields.problem(key, format!("`{found}` is shell syntax, and would not be interpreted"), SHELL_HELP);
        return None;
    }
    let argv = shlex::split(line);
    if argv.is_none() {
        fields.problem(key, "a quote is not closed, or the command ends with a backslash", HELP);
    }
    argv
}

/// The first unquoted character with which a shell would do more than split words.
fn shell_syntax(line: &str) -> Option<char> {
    let (mut quote, mut starts_word) = (None, true);
    let mut chars = line.chars().peekable();
    while let Some(c) = chars.next() {
        let expands = |next: &char| next.is_ascii_alphabetic() || "_{(".contains(*next);
        match (quote, c) {
            (None | Some('"'), '\\') => drop(chars.next()),
            (Some(open), _) if open == c => quote = None,
            (None, '\'' | '"') => quote = Some(c),
            (None, '&' | '|' | ';' | '<' | '>' | '`') => return Some(c),
            (None, '#') if starts_word => return Some(c),
            (None, '$') if chars.peek().is_some_and(expands) => return Some(c),
            _ => {}
        }
        starts_word = c.is_whitespace();
    }
    None
}
