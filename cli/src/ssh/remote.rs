//! Runs shell scripts as root on one host: through the system's `ssh` and `sudo`, or on this machine.
//!
//! A script travels on standard input, so nothing in it appears in a process list or in the log of `sudo`.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result};
use muster_runtime::secret::Secret;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;

use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::output::clean;
use crate::ssh::destination::Destination;
use crate::terminal;

/// Reads a length and a script of that length, and leaves the rest of the input to the script. It contains nothing that
/// any login shell interprets inside single quotes.
const LOADER: &str = r#"read -r n && eval "$(dd bs=1 count="$n" 2>/dev/null)""#;
/// Printed first. What comes before it is from the login shell's startup files.
const MARKER: &str = "muster-script-started\n";
const PRELUDE: &str = "set -eu; umask 022; cd /; export LC_ALL=C \
                       PATH=\"/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:$PATH\"";
/// Limits a script that hangs; the slowest ones install packages or upload a binary.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Exit code of `ssh` for its own errors.
const SSH_FAILED: i32 = 255;
const ERROR_LINES: usize = 12;

/// How scripts get root.
enum Privilege {
    Login,
    Sudo,
    SudoWithPassword(Secret<String>),
}

/// An open connection to a host.
pub struct Remote {
    ssh: Option<Ssh>,
    privilege: Privilege,
    /// The host's own address of the SSH connection.
    pub server_address: Option<String>,
}

struct Ssh {
    destination: Destination,
    arguments: Vec<std::ffi::OsString>,
    /// Output of `ssh -G`.
    configuration: String,
    /// Holds the socket of the shared connection; absent if the operator's configuration shares connections already.
    control: Option<TempDir>,
}

struct Output {
    code: Option<i32>,
    started: bool,
    stdout: String,
    stderr: String,
}

/// `text` as one word of a POSIX shell.
#[must_use]
pub fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// `ssh` with the options for this destination; the caller appends `--` and the login.
#[must_use]
pub fn ssh_command(destination: &Destination, config: Option<&Path>) -> Command {
    let mut command = Command::new("ssh");
    if let Some(config) = config {
        command.arg("-F").arg(config);
    }
    if let Some(port) = destination.port {
        command.args(["-p", &port.to_string()]);
    }
    command.args([
        "-T",
        "-o",
        "RemoteCommand=none",
        "-o",
        "ConnectTimeout=20",
        "-o",
        "ServerAliveInterval=15",
    ]);
    command
}

impl Ssh {
    fn new(destination: &Destination, config: Option<&Path>) -> Result<Self> {
        let mut command = ssh_command(destination, config);
        command.args(["-o", "ClearAllForwardings=yes", "-o", "Compression=yes"]);
        let mut arguments: Vec<_> = command.get_args().map(ToOwned::to_owned).collect();
        let output = command.args(["-G", "--", &destination.login]).output().map_err(|error| {
            Failure::new(Exit::Error, format!("cannot run `ssh`: {error}"))
                .hint("install the OpenSSH client (`apt install openssh-client`)")
        })?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        anyhow::ensure!(
            output.status.success(),
            "{destination}: ssh rejects its configuration:{}",
            excerpt(&stderr)
        );
        let configuration = String::from_utf8_lossy(&output.stdout).into_owned();
        let mut ssh =
            Self { destination: destination.clone(), arguments: Vec::new(), configuration, control: None };
        if ssh.setting("controlmaster").is_none_or(|value| value == "false") {
            // One login per host, so a passphrase or a security key is needed once. Not $TMPDIR: socket paths are short.
            let control = tempfile::Builder::new().prefix("muster-ssh-").tempdir_in("/tmp")?;
            let path = format!("ControlPath={}/socket", control.path().display());
            arguments.extend(
                ["-o", "ControlMaster=auto", "-o", "ControlPersist=300", "-o", &path].map(Into::into),
            );
            ssh.control = Some(control);
        }
        ssh.arguments = arguments;
        Ok(ssh)
    }

    fn setting(&self, key: &str) -> Option<&str> {
        self.configuration.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '))
    }
}

impl Drop for Ssh {
    fn drop(&mut self) {
        if self.control.is_some() {
            // Fails if the connection is closed already.
            let mut command = Command::new("ssh");
            command.args(&self.arguments).args(["-O", "exit", "--", &self.destination.login]).output().ok();
        }
    }
}

impl Remote {
    /// Logs in and gets root. `ssh` may prompt on the terminal, and so may this for the password of `sudo`.
    ///
    /// # Errors
    /// The login fails, or the user cannot become root.
    pub async fn connect(
        destination: Option<&Destination>,
        config: Option<&Path>,
        console: &Console,
    ) -> Result<Self> {
        let ssh = destination.map(|destination| Ssh::new(destination, config)).transpose()?;
        let mut remote = Self { ssh, privilege: Privilege::Login, server_address: None };
        let script = "id -u; id -un; command -v sudo || echo; echo \"${SSH_CONNECTION:-}\"";
        let output = remote.run("log in", script).await?;
        let mut lines = output.lines();
        let [id, user, sudo, connection] = std::array::from_fn(|_| lines.next().unwrap_or_default());
        remote.server_address =
            connection.split(' ').nth(2).map(str::to_owned).filter(|_| destination.is_some());
        if id != "0" {
            remote.use_sudo(&clean(user), !sudo.is_empty(), console).await?;
        }
        Ok(remote)
    }

    async fn use_sudo(&mut self, user: &str, installed: bool, console: &Console) -> Result<()> {
        let label = self.label();
        if !installed {
            let message = format!("{label}: user {user} is not root, and sudo is not installed");
            return Err(Failure::new(Exit::Error, message)
                .hint("log in as root, or install sudo there")
                .into());
        }
        self.privilege = Privilege::Sudo;
        let mut output = self.execute(":", &[]).await?;
        if !output.started && console.can_ask {
            let prompt = format!("[sudo] password for {user} on {label}: ");
            let password = terminal::without_echo(|| console.ask_line(&prompt))??;
            anyhow::ensure!(!password.is_empty(), "{label}: no password was entered");
            self.privilege = Privilege::SudoWithPassword(Secret::new(password));
            // Only the password is sent: after a wrong one, sudo would take the script's lines for further attempts.
            output = self.spawn("true", &[], &[]).await?;
            if output.code == Some(0) {
                // sudo-rs before 0.2.6 reads past the password, and discards the script.
                output = self.execute(":", &[]).await?;
            }
        }
        if output.started {
            return Ok(());
        }
        let message =
            format!("{label}: user {user} cannot run commands with sudo:{}", excerpt(&output.stderr));
        let retry =
            if console.can_ask { "check the password" } else { "use a terminal to enter the password" };
        let hint = format!(
            "{retry}, log in as root, or add \
             `{user} ALL=(ALL) NOPASSWD: ALL` to /etc/sudoers.d/{user} there"
        );
        Err(Failure::new(Exit::Error, message).hint(hint).into())
    }

    /// The SSH destination, or `None` for this machine.
    #[must_use]
    pub fn destination(&self) -> Option<&Destination> {
        self.ssh.as_ref().map(|ssh| &ssh.destination)
    }

    /// How messages call the host.
    #[must_use]
    pub fn label(&self) -> String {
        self.destination().map_or_else(|| "this machine".to_owned(), ToString::to_string)
    }

    /// The host name that `ssh` connects to, after aliases are resolved.
    #[must_use]
    pub fn host_name(&self) -> Option<&str> {
        self.ssh.as_ref()?.setting("hostname")
    }

    /// Whether `ssh` goes through a jump host or a proxy command.
    #[must_use]
    pub fn is_proxied(&self) -> bool {
        let uses =
            |key| self.ssh.as_ref().and_then(|ssh| ssh.setting(key)).is_some_and(|value| value != "none");
        uses("proxyjump") || uses("proxycommand")
    }

    /// Runs a script and returns its output. `action` completes "cannot ..." in the error.
    ///
    /// # Errors
    /// The connection or the script fails.
    pub async fn run(&self, action: &str, script: &str) -> Result<String> {
        self.run_with_input(action, script, &[]).await
    }

    /// As [`Self::run`], with data on the script's standard input.
    ///
    /// # Errors
    /// The connection or the script fails.
    pub async fn run_with_input(&self, action: &str, script: &str, input: &[u8]) -> Result<String> {
        let failed = format!("{}: cannot {action}", self.label());
        let output = self.execute(script, input).await.with_context(|| failed.clone())?;
        if output.started && output.code == Some(0) {
            return Ok(output.stdout);
        }
        // A forced command, as for root on cloud images, explains itself on standard output.
        let text = if output.started { output.stderr } else { output.stderr + &output.stdout };
        let hint = match self.destination() {
            Some(destination) if !output.started || output.code == Some(SSH_FAILED) => {
                let port = destination.port.map(|port| format!("-p {port} ")).unwrap_or_default();
                format!("check that `ssh {port}{}` works, then run the same command again", destination.login)
            }
            _ => "fix the cause, then run the same command again to continue".to_owned(),
        };
        let reason = match (excerpt(&text), output.code) {
            (reason, _) if !reason.is_empty() => reason,
            (_, Some(code)) => format!(" exit code {code}"),
            (_, None) => " ended by a signal".to_owned(),
        };
        Err(Failure::new(Exit::Error, format!("{failed}:{reason}")).hint(hint).into())
    }

    async fn execute(&self, script: &str, input: &[u8]) -> Result<Output> {
        // In braces, a script that was cut short is a syntax error and does not run in part.
        let script = format!("{{ printf '{MARKER}'; {PRELUDE}\n{script}\n}}");
        let framed = Secret::new(format!("{}\n{script}", script.len()));
        self.spawn(&format!("sh -c '{LOADER}'"), framed.expose().as_bytes(), input).await
    }

    async fn spawn(&self, line: &str, script: &[u8], input: &[u8]) -> Result<Output> {
        // With -k, sudo ignores cached credentials: it reads the password every time or never.
        let (sudo, password) = match &self.privilege {
            Privilege::Login => ("", String::new()),
            Privilege::Sudo => ("sudo -k -n ", String::new()),
            Privilege::SudoWithPassword(password) => {
                ("sudo -k -S -p '' ", format!("{}\n", password.expose()))
            }
        };
        let password = Secret::new(password);
        let mut command = tokio::process::Command::new(if self.ssh.is_some() { "ssh" } else { "sh" });
        match &self.ssh {
            Some(ssh) => command.args(&ssh.arguments).args(["--", &ssh.destination.login]),
            None => command.arg("-c"),
        };
        command.arg(format!("{sudo}{line}")).kill_on_drop(true);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let mut stdin = child.stdin.take().context("no pipe to the child process")?;
        let send = async move {
            for part in [password.expose().as_bytes(), script, input] {
                // If the other side stops reading, its exit code says why.
                stdin.write_all(part).await.ok();
            }
        };
        let both = tokio::time::timeout(TIMEOUT, async { tokio::join!(send, child.wait_with_output()).1 });
        let output = both.await.context("no result within 30 minutes")??;
        let stdout = String::from_utf8_lossy(&output.stdout);
        let own = stdout.split_once(MARKER).map(|(_, own)| own);
        Ok(Output {
            code: output.status.code(),
            started: own.is_some(),
            stdout: own.unwrap_or(&stdout).to_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }
}

/// The last lines of a host's error output, indented and safe for a terminal.
fn excerpt(text: &str) -> String {
    let lines: Vec<String> = text.lines().map(clean).filter(|line| !line.is_empty()).collect();
    lines[lines.len().saturating_sub(ERROR_LINES)..].iter().map(|line| format!("\n    {line}")).collect()
}

#[cfg(test)]
impl Remote {
    /// This machine, as the user who runs the test.
    pub(crate) const fn unprivileged() -> Self {
        Self { ssh: None, privilege: Privilege::Login, server_address: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_script_gets_its_input_and_quoted_text_stays_text() {
        let text = "it's $(false) \"ü\" \\ `x`\n!";
        let script = format!("printf %s {}; cat", quote(text));
        let output = Remote::unprivileged().run_with_input("test", &script, b"|data").await.unwrap();
        assert_eq!(output, format!("{text}|data"));
    }

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn a_script_is_not_in_the_arguments_of_its_shell() {
        let script = "token=very-secret; cat /proc/$$/cmdline /proc/$PPID/cmdline";
        let arguments = Remote::unprivileged().run("test", script).await.unwrap();
        assert!(arguments.contains("dd bs=1") && !arguments.contains("very-secret"), "{arguments}");
    }

    #[tokio::test]
    async fn a_failure_names_the_host_the_action_and_the_error_output() {
        let script = "echo key; echo 'no space' >&2; false; echo unreachable >&2";
        let error = Remote::unprivileged().run("copy", script).await.unwrap_err();
        assert_eq!(error.to_string(), "this machine: cannot copy:\n    no space");
    }
}
