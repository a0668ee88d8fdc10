//! Runs an operator's shell command, for actions outside the platform such as cutting a host's power.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::process::Command;

use crate::console::Console;
use crate::exit::{Exit, Failure};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Runs a command and shows its output, which is kept out of JSON results.
///
/// # Errors
/// It cannot be run, takes too long, or fails.
pub async fn run(console: &Console, command: &str) -> Result<()> {
    execute(console, command, command).await
}

/// Like [`run`], for cleanup commands: Ctrl-C and a closed terminal do not interrupt it.
///
/// # Errors
/// As [`run`].
pub async fn run_uninterruptible(console: &Console, command: &str) -> Result<()> {
    // Child processes inherit ignored signals. A separate process group would keep `ssh` from prompting for a passphrase.
    execute(console, command, &format!("trap '' HUP INT\n{command}")).await
}

async fn execute(console: &Console, command: &str, script: &str) -> Result<()> {
    console.note(format!("running: {command}"));
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(script).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(TIMEOUT, shell.output())
        .await
        .with_context(|| format!("`{command}` timed out after {TIMEOUT:?}"))?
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
    async fn a_cleanup_command_survives_sigint_and_sighup() {
        let (console, ..) = Console::buffered(Format::Table, "");
        let command = "sh -c 'kill -INT $$; kill -HUP $$; exit 0'";
        assert!(run(&console, command).await.is_err());
        run_uninterruptible(&console, command).await.unwrap();
    }
}
