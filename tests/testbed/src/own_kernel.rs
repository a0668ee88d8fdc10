//! A host that is a User-Mode Linux machine, with its own kernel, systemd and root disk. `tests/vm/host` builds and runs it.
//! Power cuts, network faults, commands and Docker's socket work as on other hosts; its units are controlled with `systemctl`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::command::{checked, poll};
use crate::golden::Golden;
use crate::host::Host;

const BUILD: Duration = Duration::from_secs(3_600);
const BOOT: Duration = Duration::from_secs(600);

fn script() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../vm/host")
}

impl Host {
    pub fn has_own_kernel(&self) -> bool {
        self.dir().join("root.raw").exists()
    }

    /// Replaces a host that has not joined a platform with such a machine.
    pub fn add_own_kernel(&self) -> Result<()> {
        if self.has_own_kernel() {
            return Ok(());
        }
        self.kill()?;
        Golden::new(self.config()).link_into(&self.dir().join("docker"))?;
        checked(
            Command::new(script()).arg("create").arg(self.dir()).envs(self.config().environment()),
            "",
            BUILD,
        )?;
        self.start()
    }

    /// `launcher` detaches the command that follows it, in the host's network namespace and cgroup.
    pub(crate) fn boot_own_kernel(&self, mut launcher: Command) -> Result<()> {
        ensure!(launcher.arg(script()).arg("run").arg(self.dir()).status()?.success(), "setsid failed");
        let booted = poll(BOOT, || {
            std::thread::sleep(Duration::from_secs(1));
            self.exec(&["systemctl", "start", "docker"]).ok().filter(|output| output.success())
        });
        ensure!(booted.is_some(), "it does not boot; {}; {}", self.tail("init"), self.tail("console"));
        Ok(())
    }

    /// Uses the connection that the script keeps open, and never opens another.
    pub(crate) fn over_ssh<'a>(&self, words: impl Iterator<Item = &'a str>) -> Result<Command> {
        let mut command = Command::new("ssh");
        command.args(["-F", "none", "-o", "ProxyCommand=false", "-S"]).arg(self.dir().join("ssh.sock"));
        command.arg(self.name()).arg(shlex::try_join(words)?);
        Ok(command)
    }
}
