//! Commands that must fail, checked by their JSON output.

use anyhow::{Context, Result, ensure};
use muster_model::view::Diagnostic;
use serde_json::Value;

use crate::cli::Cli;

/// The result of a command that failed.
#[derive(Debug)]
pub struct Refusal {
    /// The exit code.
    pub exit: Option<i32>,
    /// The error's `code`.
    pub code: String,
    /// The error's text, for the names and the third-party output that it quotes.
    pub message: String,
    /// All of standard error, including the progress.
    pub stderr: String,
    /// The JSON on standard output, or null.
    pub output: Value,
}

/// Runs a command that must fail.
pub fn failed(cli: &Cli, words: &[&str]) -> Result<Refusal> {
    let out = cli.output(&[&["--yes", "-o", "json"], words].concat())?;
    let (command, stderr) = (words.join(" "), String::from_utf8_lossy(&out.stderr));
    ensure!(!out.status.success(), "`muster {command}` succeeded: {stderr}");
    let error: Value = serde_json::from_str(stderr.lines().next_back().unwrap_or_default())
        .with_context(|| format!("`muster {command}` printed no JSON error: {stderr}"))?;
    let field = |name: &str| error[name].as_str().unwrap_or_default().to_owned();
    let output = serde_json::from_slice(&out.stdout).unwrap_or(Value::Null);
    Ok(Refusal {
        exit: out.status.code(),
        code: field("code"),
        message: field("error"),
        stderr: stderr.into_owned(),
        output,
    })
}

/// Runs a command that must fail with this code.
pub fn refused(cli: &Cli, words: &[&str], code: &str) -> Result<Refusal> {
    let refusal = failed(cli, words)?;
    ensure!(refusal.code == code, "`muster {}` did not fail with `{code}`: {refusal:?}", words.join(" "));
    Ok(refusal)
}

/// Applies a spec that must be refused because of a field at or below `path`, and returns that diagnostic.
pub fn field_refused(cli: &Cli, file: &str, path: &str) -> Result<Diagnostic> {
    let refusal = failed(cli, &["apply", file])?;
    let lists = [&refusal.output["diagnostics"], &refusal.output["plan"]["refusals"]];
    let mut all = lists.into_iter().filter_map(Value::as_array).flatten();
    let found = all.find(|one| one["path"].as_str().is_some_and(|at| at.starts_with(path)));
    let found = found.with_context(|| format!("{path} is not refused: {refusal:?}"))?;
    Ok(serde_json::from_value(found.clone())?)
}
