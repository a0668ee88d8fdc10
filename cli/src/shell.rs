//! Runs a command of the operator's own, for what only a hand outside of the platform can do.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::process::Command;

use crate::console::Console;
use crate::exit::{Exit, Failure};

/// Longest time that one may take.
const COMMAND: Duration = Duration::from_secs(120);

/// Runs it and shows what it says, never mixed with a result for a program.
///
/// # Errors
/// It cannot be run, takes too long, or fails.
pub async fn run(console: &Console, command: &str) -> Result<()> {
    carry_out(console, command, command).await
}

/// The same for what undoes something: another ctrl-c, or a closed terminal, does not end it.
///
/// # Errors
/// As [`run`].
pub async fn run_to_its_end(console: &Console, command: &str) -> Result<()> {
    // What the shell ignores, its programs ignore. In a process group of its own `ssh` could not ask for a passphrase.
    carry_out(console, command, &format!("trap '' HUP INT\n{command}")).await
}

async fn carry_out(console: &Console, command: &str, script: &str) -> Result<()> {
    console.note(format!("running: {command}"));
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(script).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(COMMAND, shell.output())
        .await
        .with_context(|| format!("`{command}` timed out after {COMMAND:?}"))?
        .with_context(|| format!("running `{command}`"))?;
    for text in [&output.stdout, &output.stderr] {
        if !text.is_empty() {
            console.note(String::from_utf8_lossy(text));
        }
    }
    if output.status.success() {
        return Ok(());
    }
    Err(Failure::new(Exit::Error, format!("`{command}` failed: {}", output.status)).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::Format;

    #[tokio::test]
    async fn what_undoes_something_outlives_ctrl_c_and_a_closed_terminal() {
        let (console, ..) = Console::buffered(Format::Table, "");
        let command = "sh -c 'kill -INT $$; kill -HUP $$; exit 0'";
        assert!(run(&console, command).await.is_err());
        run_to_its_end(&console, command).await.unwrap();
    }
}
