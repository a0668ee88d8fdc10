//! SSH access to empty hosts: the operator's key and configuration, and each host's server settings and accounts.

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io::Write;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::command::{checked, run};
use crate::config::Config;
use crate::host::HOST_MARK;

const STEP: Duration = Duration::from_secs(30);

/// The operator's side. Both `root` and `admin`, who has passwordless sudo, accept its key.
#[derive(Debug, Clone)]
pub struct Ssh {
    dir: PathBuf,
}

impl Ssh {
    pub(crate) fn new(config: &Config) -> Self {
        Self { dir: config.dir.join("ssh") }
    }

    /// For `ssh -F`: the key, the hosts' keys, and each host's name as an alias of its address.
    pub fn config_file(&self) -> PathBuf {
        self.dir.join("config")
    }

    /// Holds `ssh` and `scp` wrappers that use `config_file`; OpenSSH has no environment variable for that.
    pub fn bin_dir(&self) -> PathBuf {
        self.dir.join("bin")
    }

    /// This process's PATH with `bin_dir` in front.
    pub fn path(&self) -> OsString {
        let mut path = self.bin_dir().into_os_string();
        path.push(":");
        path.push(std::env::var_os("PATH").unwrap_or_default());
        path
    }

    /// Gives a new host its key and server settings below `etc`, and introduces it to the operator.
    pub(crate) fn admit(&self, config: &Config, host: &str, address: Ipv4Addr, etc: &Path) -> Result<()> {
        ensure!(
            Path::new("/usr/sbin/sshd").exists(),
            "empty hosts need sshd: apt-get install openssh-server sudo"
        );
        self.create()?;
        let server = etc.join("ssh");
        fs::create_dir_all(&server)?;
        let host_key = generate_key(&server.join("testbed_host_key"))?;
        fs::copy(self.dir.join("id.pub"), server.join("authorized_keys"))?;
        let settings = format!(
            "HostKey /etc/ssh/testbed_host_key\nAuthorizedKeysFile /etc/ssh/authorized_keys\n\
             PermitRootLogin prohibit-password\nPasswordAuthentication no\nKbdInteractiveAuthentication no\n\
             UsePAM no\nSubsystem sftp internal-sftp\nSetEnv {HOST_MARK}={}/{host}\n",
            config.prefix
        );
        fs::write(server.join("sshd_config"), settings)?;
        append(&self.dir.join("known_hosts"), &format!("{address} {host_key}"))?;
        append(&self.config_file(), &format!("Host {host}\n  HostName {address}\n"))
    }

    fn create(&self) -> Result<()> {
        if self.config_file().exists() {
            return Ok(());
        }
        fs::create_dir_all(self.bin_dir())?;
        generate_key(&self.dir.join("id"))?;
        let dir = self.dir.display();
        for name in ["ssh", "scp"] {
            let wrapper = self.bin_dir().join(name);
            fs::write(&wrapper, format!("#!/bin/sh\nexec /usr/bin/{name} -F {dir}/config \"$@\"\n"))?;
            fs::set_permissions(&wrapper, Permissions::from_mode(0o755))?;
        }
        let settings = format!(
            "IdentityFile {dir}/id\nIdentitiesOnly yes\nUserKnownHostsFile {dir}/known_hosts\n\
             StrictHostKeyChecking yes\nUpdateHostKeys no\nBatchMode yes\n"
        );
        fs::write(self.config_file(), settings).context("writing the operator's SSH configuration")
    }
}

/// Creates `admin` and unlocks `root` for key logins. Runs inside a host, whose /etc and /home are its own.
pub fn create_accounts() -> Result<()> {
    if !run(Command::new("id").arg("admin"), "", STEP)?.success() {
        checked(
            Command::new("useradd").args(["--no-log-init", "--create-home", "--shell", "/bin/bash", "admin"]),
            "",
            STEP,
        )?;
    }
    // Without PAM, sshd refuses an account whose password field starts with `!`.
    checked(Command::new("chpasswd").arg("--encrypted"), "root:*\nadmin:*\n", STEP)?;
    fs::create_dir_all("/etc/sudoers.d")?;
    fs::write("/etc/sudoers.d/admin", "admin ALL=(ALL) NOPASSWD: ALL\n")?;
    fs::set_permissions("/etc/sudoers.d/admin", Permissions::from_mode(0o440)).context("granting sudo")
}

/// Returns the public key.
fn generate_key(path: &Path) -> Result<String> {
    if !path.exists() {
        let mut command = Command::new("ssh-keygen");
        checked(command.args(["-q", "-t", "ed25519", "-N", "", "-C", "testbed", "-f"]).arg(path), "", STEP)?;
    }
    fs::read_to_string(path.with_extension("pub")).context("reading a public key")
}

fn append(path: &Path, text: &str) -> Result<()> {
    let mut file = fs::OpenOptions::new().create(true).append(true).open(path)?;
    file.write_all(text.as_bytes()).with_context(|| format!("writing {}", path.display()))
}
