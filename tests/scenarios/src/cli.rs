//! Runs the `muster` binary as an operator would, and parses its JSON output.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use anyhow::{Context, Result};
use serde::de::DeserializeOwned;

/// A command that exited with an error.
#[derive(Debug)]
struct Failure {
    message: String,
    code: Option<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

/// The stable code of a command that failed with `-o json`.
pub fn error_code(error: &anyhow::Error) -> Option<&str> {
    error.downcast_ref::<Failure>()?.code.as_deref()
}

/// The same from its output, where the error is the last line of standard error.
pub fn code_in(output: &Output) -> Option<String> {
    let text = String::from_utf8_lossy(&output.stderr);
    let error: serde_json::Value = serde_json::from_str(text.lines().next_back()?).ok()?;
    error["code"].as_str().map(str::to_owned)
}

/// Runs `muster` with one context.
#[derive(Debug, Clone)]
pub struct Cli {
    program: PathBuf,
    context: PathBuf,
}

impl Cli {
    /// `program` is the binary, `context` the operator's context file.
    #[must_use]
    pub fn new(program: &Path, context: &Path) -> Self {
        Self { program: program.to_owned(), context: context.to_owned() }
    }

    /// A command that has not been started.
    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.arg("--context").arg(&self.context).args(arguments).stdin(Stdio::null());
        // This machine's Docker would pull public base images to build an undeclared image. Without it, the build
        // runs on a host, which has no route to the internet.
        command.env("DOCKER_HOST", "unix:///nonexistent/docker.sock").env_remove("DOCKER_CONTEXT");
        // The tests' own setting would also select the binaries that the CLI installs.
        command.env_remove("MUSTER_BIN_DIR");
        command
    }

    /// A command that uses a host's Docker, from that host's network.
    pub fn command_on(&self, host: &muster_testbed::Host, arguments: &[&str]) -> Result<Command> {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net=/proc/{}/ns/net", host.pid().context("the host is down")?))
            .arg(&self.program)
            .args(self.command(arguments).get_args());
        command
            .env("DOCKER_HOST", format!("unix://{}", host.docker_socket().display()))
            .env_remove("DOCKER_CONTEXT")
            .stdin(Stdio::null());
        Ok(command)
    }

    /// Runs a command, and returns its output regardless of the exit code.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn output(&self, arguments: &[&str]) -> Result<Output> {
        self.command(arguments).output().with_context(|| format!("starting {}", self.program.display()))
    }

    /// Runs a command that must succeed, and returns its standard output.
    ///
    /// # Errors
    /// The exit code is not 0. The error includes the output.
    pub fn run(&self, arguments: &[&str]) -> Result<String> {
        let out = self.output(arguments)?;
        let said = String::from_utf8_lossy(&out.stdout).into_owned();
        if !out.status.success() {
            let error = String::from_utf8_lossy(&out.stderr);
            let message = format!("muster {}: {}\n{said}{error}", arguments.join(" "), out.status);
            return Err(Failure { message, code: code_in(&out) }.into());
        }
        Ok(said)
    }

    /// Runs a command with `-o json`, and parses its output.
    ///
    /// # Errors
    /// The exit code is not 0, or the output is not a `T`.
    pub fn json<T: DeserializeOwned>(&self, arguments: &[&str]) -> Result<T> {
        let mut all = vec!["-o", "json"];
        all.extend(arguments);
        let text = self.run(&all)?;
        serde_json::from_str(&text).with_context(|| format!("muster {} answered {text}", arguments.join(" ")))
    }
}
