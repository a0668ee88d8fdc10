//! SSH port forwardings to coordinators that this machine cannot reach directly, open for the length of one command.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::process::{Child, Stdio};

use anyhow::{Context as _, Result};

use crate::setup::record::Record;
use crate::ssh::remote::ssh_command;

/// The forwardings of one client.
#[derive(Debug, Default)]
pub struct Tunnels {
    /// The local end, by the coordinator's endpoint.
    local: BTreeMap<String, String>,
    processes: Vec<Child>,
}

impl Tunnels {
    /// Starts the forwardings of a record. It does not wait for them: the client retries until one accepts.
    ///
    /// # Errors
    /// `ssh` cannot be started.
    pub fn open(record: &Record) -> Result<Self> {
        let mut tunnels = Self::default();
        for (endpoint, destination) in &record.tunnels {
            let local = TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
            let port = endpoint.rsplit(':').next().unwrap_or_default();
            let mut command = ssh_command(destination, record.ssh_config.as_deref());
            // Several start at once, so none may prompt. A shared connection would keep the forwarding afterwards.
            command.args(["-o", "BatchMode=yes", "-o", "ControlPath=none", "-o", "LogLevel=ERROR"]);
            // `cat` ends with its input, and so with this process, however that ends.
            command.args(["-L", &format!("{local}:127.0.0.1:{port}"), "--", &destination.login, "cat"]);
            // In its own process group it survives Ctrl-C, after which a command may still have calls to make.
            std::os::unix::process::CommandExt::process_group(&mut command, 0);
            let process = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn();
            tunnels
                .processes
                .push(process.with_context(|| format!("cannot run `ssh` for a tunnel to {destination}"))?);
            tunnels.local.insert(endpoint.clone(), local);
        }
        Ok(tunnels)
    }

    /// The address to connect to for a coordinator's endpoint.
    #[must_use]
    pub fn route<'a>(&'a self, endpoint: &'a str) -> &'a str {
        self.local.get(endpoint).map_or(endpoint, String::as_str)
    }
}

impl Drop for Tunnels {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // It may have ended already.
            process.kill().ok();
            process.wait().ok();
        }
    }
}
