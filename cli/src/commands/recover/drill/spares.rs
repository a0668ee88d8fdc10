//! The spare servers of a drill. Only a server that a drill has marked is ever erased.

use std::path::{Path, PathBuf};

use anyhow::Result;
use futures::future::join_all;
use muster_model::ids::Name;

use crate::app::App;
use crate::args::CreateArgs;
use crate::console::Console;
use crate::contexts::Contexts;
use crate::exit::{Exit, Failure};
use crate::provision::facts::Facts;
use crate::provision::{self, server};
use crate::ssh::destination::HostArgument;
use crate::ssh::remote::{Remote, quote};

/// Holds the id of the copy, so it does not apply to a platform that the server joins later.
const MARKER: &str = "/etc/muster/recovery-drill";
const REMOVE: &str = "set -e
systemctl disable --now muster-shutdown muster-agent muster-mesh muster-coordinator
/usr/local/lib/muster/muster-agent uninstall --yes --volumes --force
[ ! -d /var/lib/muster/coordinator ] || find /var/lib/muster/coordinator -mindepth 1 -delete";

pub struct Spares {
    servers: Vec<Spare>,
    /// The context file of the copy. It has no name, so it never becomes the default.
    pub context: PathBuf,
}

struct Spare {
    remote: Remote,
    usage: Usage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Usage {
    Empty,
    /// It has the copy of an earlier drill.
    Copy,
    /// It belongs to a platform, which can be one whose creation a drill has not finished.
    Platform,
}

fn usage(facts: &Facts, marker: &str) -> Usage {
    let (agent, coordinator) = (facts.agent.iter(), facts.coordinator.iter());
    let mut platforms = agent.map(|it| &it.platform_id).chain(coordinator.map(|it| &it.platform_id));
    match (platforms.all(|id| id == marker), marker) {
        (false, _) => Usage::Platform,
        (true, "") => Usage::Empty,
        (true, _) => Usage::Copy,
    }
}

impl Spares {
    /// Changes nothing.
    pub async fn inspect(app: &App, args: &CreateArgs, platform: &Name) -> Result<Self> {
        let original = match app.globals.context.as_deref().filter(|wanted| wanted.contains(['/', '.'])) {
            Some(file) => file.into(),
            None => {
                let contexts = Contexts::of_user()?;
                contexts.prepare()?;
                contexts.path(platform)
            }
        };
        let context = std::path::absolute(original.with_extension("drill.json"))?;
        let local = args.local.clone().map(|overrides| HostArgument { destination: None, overrides });
        let hosts = Vec::from_iter(local.into_iter().chain(args.hosts.iter().cloned()));
        let mut servers = Vec::new();
        for (remote, facts) in
            server::inspect(&hosts, args.setup.ssh.ssh_config.as_deref(), &app.console).await?
        {
            let marker =
                remote.run("look for an earlier drill", &format!("cat {MARKER} 2>/dev/null || true")).await?;
            let usage = usage(&facts, marker.trim());
            if usage == Usage::Platform && !trusts(&context, &facts, &servers) {
                let message = format!("{} belongs to a platform; nothing was changed", remote.label());
                let hint = "name empty servers, or uninstall Muster there; see docs/guides/uninstall.md";
                return Err(Failure::new(Exit::Refused, message).code("server-in-use").hint(hint).into());
            }
            servers.push(Spare { remote, usage });
        }
        Ok(Self { servers, context })
    }

    pub fn question(&self, platform: &Name) -> String {
        let earlier =
            if self.any(Usage::Copy) { " The copy of an earlier drill is deleted first." } else { "" };
        format!(
            "Recover a copy of platform {platform}, with its data and secrets, on these servers?{earlier}"
        )
    }

    fn any(&self, usage: Usage) -> bool {
        self.servers.iter().any(|server| server.usage == usage)
    }

    /// Removes what an earlier drill has left, except for a platform that it has not finished creating.
    pub async fn make_room(&self, console: &Console) -> Result<()> {
        if self.any(Usage::Platform) {
            return Ok(());
        }
        self.erase(console, |server| server.usage == Usage::Copy).await
    }

    /// Marks all servers as those of this copy.
    pub async fn mark(&self, platform_id: &str) -> Result<()> {
        let script = format!("echo {} >{MARKER}", quote(platform_id));
        let marks = self.servers.iter().map(|server| server.remote.run("mark the server", &script));
        provision::all(join_all(marks).await).map(drop)
    }

    /// Call it only after [`Self::mark`].
    pub async fn remove_copy(&self, console: &Console) -> Result<()> {
        self.erase(console, |_| true).await
    }

    async fn erase(&self, console: &Console, is_selected: impl Fn(&Spare) -> bool) -> Result<()> {
        let script = format!("{REMOVE}\nrm {MARKER}");
        let removals = self.servers.iter().filter(|server| is_selected(server)).map(|server| {
            console.note(format!("Removing the copy from {}", server.remote.label()));
            server.remote.run("remove the copy", &script)
        });
        provision::all(join_all(removals).await)?;
        for extension in ["json", "setup.json"] {
            match std::fs::remove_file(self.context.with_extension(extension)) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }
}

/// Whether a server can belong to the platform of this context. `platform create` compares the others with the first.
fn trusts(context: &Path, facts: &Facts, earlier: &[Spare]) -> bool {
    let is_same_ca = |stored: muster_runtime::context::Context| stored.ca_pem.trim() == facts.ca_pem.trim();
    earlier.iter().any(|server| server.usage == Usage::Platform)
        || muster_runtime::context::Context::load(context).is_ok_and(is_same_ca)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_counts_only_for_the_platform_that_it_names() {
        let agent =
            r#"{"platform_id": "p1", "platform_name": "shop", "host": "0000000000000001", "name": "h1"}"#;
        let joined = Facts { agent: Some(serde_json::from_str(agent).unwrap()), ..Facts::default() };
        assert_eq!(
            ["", "p0", "p1"].map(|it| usage(&joined, it)),
            [Usage::Platform, Usage::Platform, Usage::Copy]
        );
        assert_eq!(["", "p0"].map(|it| usage(&Facts::default(), it)), [Usage::Empty, Usage::Copy]);
    }
}
