//! Runs a manifest's templates, within limits, and locates their errors.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use minijinja::syntax::SyntaxConfig;
use minijinja::value::Serde;
use minijinja::{AutoEscape, Environment, Error, ErrorKind, UndefinedBehavior};
use muster_spec::catalog::{FILE_LEN_MAX, File, MANIFEST_FILE, ManifestError};
use serde_json::{Map, Value};

use super::filters;
use super::library::Entry;
use super::secrets::Access;
use crate::kind::Problem;

/// Most instructions that one template executes.
const FUEL: u64 = 1_000_000;
const RECURSION_MAX: usize = 100;
/// Separates the output of the file of macros, which is discarded, from that of the template.
const START: &str = "\u{fdd2}\n";
const HELP: &str = "correct the manifest; see docs/reference/manifest.md";

/// A template, and where it is written.
pub struct Source {
    /// The manifest's field that contains or names it.
    field: String,
    /// Its own file, if it has one.
    file: Option<String>,
    pub text: String,
}

impl Source {
    pub fn inline(field: &str, text: &str) -> Self {
        Self { field: field.to_owned(), file: None, text: text.to_owned() }
    }

    pub fn in_file(entry: &Entry, field: &str, file: &str) -> Self {
        Self { file: Some(file.to_owned()), ..Self::inline(field, entry.bundle.text(file)) }
    }

    /// The content of the manifest's file at this index.
    pub fn of_file(entry: &Entry, index: usize, file: &File) -> Self {
        match &file.template {
            Some(name) => Self::in_file(entry, &format!("files.{index}.template"), name),
            None => {
                Self::inline(&format!("files.{index}.content"), file.content.as_deref().unwrap_or_default())
            }
        }
    }

    /// A template that has output only if the file's `when` is true.
    pub fn of_condition(index: usize, file: &File) -> Option<Self> {
        let text = format!("{{% if {} %}}true{{% endif %}}", file.when.as_ref()?);
        Some(Self::inline(&format!("files.{index}.when"), &text))
    }

    /// An error in this line of the template; 0 stands for the template as a whole.
    fn error(&self, entry: &Entry, line: usize, message: String) -> ManifestError {
        let (file, line) = match &self.file {
            Some(file) => (file.clone(), line.max(1) as u64),
            None => {
                // A block starts in the line after its key.
                let key = entry.manifest.places.diagnostic(&self.field, "", "").line;
                (MANIFEST_FILE.to_owned(), key + if self.text.contains('\n') { line as u64 } else { 0 })
            }
        };
        ManifestError { file, line, message, help: HELP.to_owned() }
    }

    /// A service's error for invalid output of this template.
    pub fn invalid(&self, entry: &Entry, message: &str) -> Problem {
        problem(
            self.error(entry, 0, format!("invalid output of `{}`: {message}", self.field))
                .at(&entry.location()),
        )
    }
}

/// A service's error for an error in its manifest.
pub fn problem(error: ManifestError) -> Problem {
    Problem::new("kind", format!("error in the manifest, {error}"), error.help)
}

/// The templates that are rendered for each member.
fn of_members(entry: &Entry) -> Vec<Source> {
    let manifest = &entry.manifest;
    let mut all = Vec::from_iter(manifest.command.iter().map(|text| Source::inline("command", text)));
    all.extend(manifest.setup.iter().map(|file| Source::in_file(entry, "setup", file)));
    for (index, file) in manifest.files.iter().enumerate() {
        all.extend((!file.verbatim).then(|| Source::of_file(entry, index, file)));
        all.extend(Source::of_condition(index, file));
    }
    all
}

/// Compiles every template.
pub fn check_syntax(entry: &Entry) -> Result<(), ManifestError> {
    let manifest = &entry.manifest;
    let inline = [
        ("exports", manifest.exports.as_ref()),
        ("service", Some(&manifest.service)),
        ("companions", manifest.companions.as_ref()),
    ];
    let inline = inline.into_iter().filter_map(|(field, text)| Some(Source::inline(field, text?)));
    let macros = manifest.macros.iter().map(|file| Source::in_file(entry, "macros", file));
    for source in macros.chain(inline).chain(of_members(entry)) {
        let compiled = environment().template_from_str(&source.text).map(drop);
        compiled.map_err(|error| source.error(entry, error.line().unwrap_or(0), describe(&error)))?;
    }
    Ok(())
}

/// Every word in the members' templates and the macros. A value whose name is not among them is not read.
pub fn words_of_members(entry: &Entry) -> BTreeSet<String> {
    let macros = entry.manifest.macros.iter().map(|file| Source::in_file(entry, "macros", file));
    let words = |source: Source| {
        source
            .text
            .split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
            .map(str::to_owned)
            .collect::<BTreeSet<_>>()
    };
    macros.chain(of_members(entry)).flat_map(words).collect()
}

/// Whether no template but that of `setup` calls `declared_secret`.
pub fn only_setup_reads_declared(entry: &Entry) -> bool {
    let macros = entry.manifest.macros.iter().map(|file| Source::in_file(entry, "macros", file));
    let mut others = macros.chain(of_members(entry)).filter(|source| source.field != "setup");
    entry.manifest.setup.is_some() && others.all(|source| !source.text.contains("declared_secret"))
}

fn environment<'source>() -> Environment<'source> {
    let mut environment = Environment::new();
    let syntax =
        SyntaxConfig::builder().trim_blocks(true).lstrip_blocks(true).keep_trailing_newline(true).build();
    environment.set_syntax(syntax.unwrap_or_default());
    environment.set_debug(true);
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.set_auto_escape_callback(|_| AutoEscape::Json);
    environment.set_fuel(Some(FUEL));
    environment.set_recursion_limit(RECURSION_MAX);
    environment.remove_global("debug");
    filters::add(&mut environment);
    environment
}

fn describe(error: &Error) -> String {
    match (error.kind(), error.detail()) {
        (ErrorKind::OutOfFuel, _) => format!("the template executes more than {FUEL} instructions"),
        (ErrorKind::WriteFailure, _) => "the template's output is longer than 256 KiB".to_owned(),
        (kind, Some(detail)) => format!("{kind}: {detail}"),
        (kind, None) => {
            let code = error.template_source().zip(error.range()).and_then(|(text, range)| text.get(range));
            code.map_or_else(|| kind.to_string(), |code| format!("{kind} in `{}`", code.escape_debug()))
        }
    }
}

/// What the functions `fail` and `warn` were called with.
#[derive(Default)]
struct Calls {
    failure: Option<Problem>,
    warnings: Vec<String>,
}

/// The templates of one manifest, with one set of values.
pub struct Templates<'a> {
    entry: &'a Entry,
    values: minijinja::Value,
    /// Present only where templates can name secrets.
    access: Option<Arc<Access>>,
    calls: Arc<Mutex<Calls>>,
}

impl<'a> Templates<'a> {
    pub fn new(entry: &'a Entry, values: &Map<String, Value>, access: Option<Arc<Access>>) -> Self {
        Self { entry, values: Serde(values).into(), access, calls: Arc::default() }
    }

    /// The output of a template.
    pub fn render(&self, source: &Source) -> Result<String, Problem> {
        let macros =
            self.entry.manifest.macros.as_ref().map(|file| Source::in_file(self.entry, "macros", file));
        let head = format!("{}\n{START}", macros.as_ref().map_or("", |macros| &macros.text));
        let text = format!("{head}{}", source.text);
        let mut environment = environment();
        self.add_functions(&mut environment);
        let mut output = Bounded(Vec::new());
        let result = environment
            .template_from_str(&text)
            .and_then(|template| template.render_captured_to(self.values.clone(), &mut output).map(drop));
        if let Some(failure) = lock(&self.calls).failure.take() {
            return Err(failure);
        }
        result.map_err(|error| {
            let (line, before) = (error.line().unwrap_or(0), head.lines().count());
            let located = match macros.as_ref().filter(|_| (1..=before).contains(&line)) {
                Some(macros) => macros.error(self.entry, line, describe(&error)),
                None => source.error(self.entry, line.saturating_sub(before), describe(&error)),
            };
            problem(located.at(&self.entry.location()))
        })?;
        let output = String::from_utf8_lossy(&output.0);
        Ok(output.split_once(START).map_or("", |(_, own)| own).to_owned())
    }

    /// The warnings of all templates that were rendered.
    pub fn warnings(&self) -> Vec<String> {
        lock(&self.calls).warnings.clone()
    }

    fn add_functions(&self, environment: &mut Environment<'_>) {
        let calls = Arc::clone(&self.calls);
        environment.add_function("fail", move |field: String, message: String, help: String| {
            lock(&calls).failure = Some(Problem::new(&field, one_line(&message), one_line(&help)));
            Err::<String, _>(Error::from(ErrorKind::InvalidOperation))
        });
        let calls = Arc::clone(&self.calls);
        environment.add_function("warn", move |field: String, message: String| {
            let line = if ["", "kind"].contains(&field.as_str()) {
                message
            } else {
                format!("`{field}`: {message}")
            };
            let warnings = &mut lock(&calls).warnings;
            warnings.extend((warnings.len() < 20).then(|| one_line(&line)));
            minijinja::Value::from_safe_string(String::new())
        });
        let Some(access) = &self.access else { return };
        let (own, declared) = (Arc::clone(access), Arc::clone(access));
        environment.add_function("secret", move |name: String| own.own(&name).map_err(filters::invalid));
        environment.add_function("declared_secret", move |name: String| {
            declared.declared(&name).map_err(filters::invalid)
        });
    }
}

/// A template's message, which can contain the operator's text, as one line of limited length.
fn one_line(text: &str) -> String {
    text.chars().take(500).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

fn lock(calls: &Mutex<Calls>) -> std::sync::MutexGuard<'_, Calls> {
    calls.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Output of at most [`FILE_LEN_MAX`] bytes.
struct Bounded(Vec<u8>);

impl io::Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > FILE_LEN_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
