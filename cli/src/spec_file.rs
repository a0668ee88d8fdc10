//! Reads a spec or drill from a file or standard input, limits its size, and substitutes `${ENV}`. Does not validate it.
//! `$${ENV}` becomes a literal `${ENV}`, for example for a shell in a container.

pub mod diagnostics;

use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result};
use muster_model::view::Diagnostic;
use muster_runtime::rpc::SPEC_MAX;

use crate::exit::{Exit, Failure};
use crate::output::Paint;

/// A file before and after variable substitution.
#[derive(Debug)]
pub struct SpecFile {
    /// The file's name in messages.
    pub name: String,
    /// The original text. Messages quote it, so that they never print a variable's value.
    pub text: String,
    /// With variables filled in.
    pub filled: String,
    /// JSON of the manifests that are sent with it; see [`crate::manifests::read_spec`].
    pub catalog: Vec<u8>,
    substitutions: Vec<Substitution>,
}

/// The position of a substituted variable. Columns count characters, from 0.
#[derive(Debug)]
struct Substitution {
    line: u64,
    written_at: usize,
    written_len: usize,
    filled_at: usize,
    filled_len: usize,
}

impl SpecFile {
    /// Reads `path`; `-` is standard input.
    ///
    /// # Errors
    /// It cannot be read, is too large or not UTF-8, or a variable is not set.
    pub fn read(path: &str, paint: Paint) -> Result<Self> {
        Self::read_with(path, paint, |variable| std::env::var(variable).ok())
    }

    /// Like [`Self::read`], with these variables.
    ///
    /// # Errors
    /// As for [`Self::read`].
    pub fn read_with(path: &str, paint: Paint, lookup: impl Fn(&str) -> Option<String>) -> Result<Self> {
        let (name, bytes) = if path == "-" {
            ("standard input", bounded(std::io::stdin().lock()).context("reading standard input")?)
        } else {
            let file = File::open(Path::new(path)).and_then(bounded);
            (path, file.with_context(|| format!("reading {path}"))?)
        };
        if bytes.len() > SPEC_MAX {
            let message = format!("{name} is larger than {} KiB", SPEC_MAX / 1024);
            let hint = "split the platform, or move large files into images";
            return Err(Failure::new(Exit::Error, message).hint(hint).into());
        }
        let text = String::from_utf8(bytes).with_context(|| format!("{name} is not UTF-8 text"))?;

        Self::fill(name, text, lookup).map_err(|(text, errors)| {
            // Setting the variables of a Compose file would only lead to the next error.
            let errors = muster_spec::foreign_file(&text).map_or(errors, |foreign| vec![foreign]);
            let file = Self::unfilled(name, text);
            Failure::invalid_file(diagnostics::render(&file, &errors, paint)).into()
        })
    }

    /// A file without variable substitution.
    #[must_use]
    pub fn unfilled(name: &str, text: String) -> Self {
        Self {
            name: name.to_owned(),
            filled: text.clone(),
            text,
            catalog: Vec::new(),
            substitutions: Vec::new(),
        }
    }

    fn fill(
        name: &str,
        text: String,
        lookup: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, (String, Vec<Diagnostic>)> {
        let (mut filled, mut substitutions, mut errors) =
            (String::with_capacity(text.len()), Vec::new(), Vec::new());
        for (number, line) in (1..).zip(text.split_inclusive('\n')) {
            let comment = comment_at(line);
            let (code, rest) = line.split_at(comment);
            fill_line(number, code, &lookup, &mut filled, &mut substitutions, &mut errors);
            filled.push_str(rest);
        }
        if errors.is_empty() {
            Ok(Self { name: name.to_owned(), text, filled, catalog: Vec::new(), substitutions })
        } else {
            Err((text, errors))
        }
    }

    /// Maps a column of the substituted text to the original text. Both count from 1.
    #[must_use]
    pub fn column(&self, line: u64, column: u64) -> u64 {
        let at = usize::try_from(column.saturating_sub(1)).unwrap_or(usize::MAX);
        let mut result = at;
        for step in self.substitutions.iter().filter(|step| step.line == line && step.filled_at <= at) {
            let end = step.filled_at + step.filled_len;
            result = if at < end { step.written_at } else { step.written_at + step.written_len + (at - end) };
        }
        result as u64 + 1
    }
}

/// The file whose text is `text` once variables are filled in: every `${NAME}` in it stays as it is.
#[must_use]
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        let (code, comment) = line.split_at(comment_at(line));
        for (at, c) in code.char_indices() {
            if c == '$' && variable(&code[at..]).is_some() {
                escaped.push('$');
            }
            escaped.push(c);
        }
        escaped.push_str(comment);
    }
    escaped
}

fn bounded(reader: impl Read) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(SPEC_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Where the line's comment begins: a `#` at its start or after a space, outside quotes.
fn comment_at(line: &str) -> usize {
    let (mut quote, mut before) = (None, ' ');
    for (at, c) in line.char_indices() {
        match (quote, c) {
            (None, '#') if before.is_whitespace() => return at,
            // A quote in the middle of a word is an apostrophe.
            (None, '"' | '\'') if !before.is_alphanumeric() => quote = Some(c),
            (Some(open), _) if open == c && before != '\\' => quote = None,
            _ => {}
        }
        before = c;
    }
    line.len()
}

fn fill_line(
    number: u64,
    code: &str,
    lookup: &impl Fn(&str) -> Option<String>,
    filled: &mut String,
    substitutions: &mut Vec<Substitution>,
    errors: &mut Vec<Diagnostic>,
) {
    let (mut rest, mut written_at, mut filled_at) = (code, 0, 0);
    while let Some(at) = rest.find("${") {
        let (before, from) = rest.split_at(at);
        let name = variable(from);
        let literal = before.strip_suffix('$').filter(|_| name.is_some());
        let before = literal.unwrap_or(before);
        let copied = before.chars().count();
        (written_at, filled_at) = (written_at + copied, filled_at + copied);
        filled.push_str(before);
        let Some(name) = name else {
            // Not an environment variable, for example `${secret:...}`. The coordinator validates it.
            filled.push_str("${");
            (written_at, filled_at) = (written_at + 2, filled_at + 2);
            rest = &from[2..];
            continue;
        };
        let (reference, after) = from.split_at(name.len() + 3);
        let (written_len, value) = if literal.is_some() {
            (reference.len() + 1, reference.to_owned())
        } else {
            let value = value(name, lookup).unwrap_or_else(|(what, help)| {
                errors.push(problem(number, written_at, &format!("variable {name} {what}"), &help));
                String::new()
            });
            (reference.len(), value)
        };
        let filled_len = value.chars().count();
        filled.push_str(&value);
        substitutions.push(Substitution { line: number, written_at, written_len, filled_at, filled_len });
        (written_at, filled_at) = (written_at + written_len, filled_at + filled_len);
        rest = after;
    }
    filled.push_str(rest);
}

/// The value of a variable, or an error message and a hint.
fn value(name: &str, lookup: &impl Fn(&str) -> Option<String>) -> Result<String, (&'static str, String)> {
    match lookup(name) {
        Some(value) if value.contains(['\n', '\r']) => {
            Err(("contains more than one line", "set it to a single line".to_owned()))
        }
        Some(value) => Ok(value),
        None => {
            let literal = format!("use `$${{{name}}}` for a literal `${{{name}}}`");
            Err(("is not set", format!("set it in the environment, or write the value; {literal}")))
        }
    }
}

/// The name in a text that begins with `${NAME}`.
fn variable(text: &str) -> Option<&str> {
    let name = text.strip_prefix("${")?.split_once('}')?.0;
    let good = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let starts = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    (starts && name.chars().all(good)).then_some(name)
}

fn problem(line: u64, at: usize, message: &str, help: &str) -> Diagnostic {
    let (message, help) = (message.to_owned(), help.to_owned());
    Diagnostic { line, column: at as u64 + 1, path: String::new(), message, help }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(text: &str) -> Result<SpecFile, Vec<Diagnostic>> {
        let lookup = |name: &str| match name {
            "HOST" => Some("h1.example.org".to_owned()),
            "EMPTY" => Some(String::new()),
            "LINES" => Some("a\nplatform: evil".to_owned()),
            _ => None,
        };
        SpecFile::fill("x.yaml", text.to_owned(), lookup).map_err(|(_, errors)| errors)
    }

    #[test]
    fn variables_are_filled_outside_of_comments_only() {
        let text =
            "# ${NOT_SET}\na: ${HOST}:80 # ${HOST}\nb: \"# ${HOST}\"\nc: it's ${EMPTY}# x\nd: x#${HOST}\n";
        let expected = "# ${NOT_SET}\na: h1.example.org:80 # ${HOST}\nb: \"# h1.example.org\"\nc: it's # x\nd: \
            x#h1.example.org\n";
        assert_eq!(fill(text).unwrap().filled, expected);
    }

    #[test]
    fn an_unset_variable_is_named_with_its_place() {
        let errors = fill("a: 1\nb: ${EMPTY}${GONE} ${ALSO_GONE}\n").unwrap_err();
        let places: Vec<_> = errors.iter().map(|w| (w.line, w.column, w.message.as_str())).collect();
        assert_eq!(places, [(2, 12, "variable GONE is not set"), (2, 20, "variable ALSO_GONE is not set")]);
        assert!(errors[0].help.contains("`$${GONE}` for a literal `${GONE}`"), "{}", errors[0].help);
    }

    #[test]
    fn a_double_dollar_escapes_a_variable() {
        let file = fill("a: $${PATH}:${HOST} $${HOST} $$x $${secret:y}\n").unwrap();
        assert_eq!(file.filled, "a: ${PATH}:h1.example.org ${HOST} $$x $${secret:y}\n");
        assert_eq!([file.column(1, 4), file.column(1, 11), file.column(1, 12)], [4, 12, 13]);
    }

    #[test]
    fn a_compose_file_is_recognized_before_its_variables_are_missed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "services:\n  web:\n    image: web:${MUSTER_TEST_NOT_SET}\n").unwrap();
        let error = SpecFile::read(file.path().to_str().unwrap(), Paint::new(false)).unwrap_err();
        let told = format!("{error:?}");
        assert!(told.contains("muster import compose") && !told.contains("is not set"), "{told}");
    }

    #[test]
    fn a_value_cannot_add_lines_to_the_file() {
        assert!(fill("a: ${LINES}\n").unwrap_err()[0].message.contains("more than one line"));
    }

    #[test]
    fn what_is_not_a_variable_stays() {
        let text = "a: ${secret:x} ${uses:db.read-url} ${HOST:-x} $HOST ${} ${1A} ${HOST\n";
        assert_eq!(fill(text).unwrap().filled, text);
    }

    #[test]
    fn columns_of_the_sent_text_point_into_the_file() {
        let file = fill("a: ${HOST} tail\n").unwrap();
        assert_eq!(file.column(1, 1), 1);
        assert_eq!(file.column(1, 8), 4);
        assert_eq!(file.column(1, 19), 12);
        assert_eq!(file.column(2, 9), 9);
    }
}
