//! `muster-agent uninstall`: removes Muster's resources from a host that has left its platform. Without `--yes` it only
//! lists them.

mod membership;

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;
use muster_runtime::state_dir::{StateDir, StateError};

use self::membership::{Membership, membership};
use crate::container::runtime::docker_leftovers::Leftovers;
use crate::container::runtime::networks::EngineNetwork;
use crate::network::bridges::interface_exists;
use crate::network::command::run as command;
use crate::network::names::{DEVICE, DEVICE_SOCKET};
use crate::network::{floating, forget_chain, forget_raw_chain, raw_chain_exists, routes};

/// The nftables tables that the agent may have created.
const TABLES: [(&str, &str); 9] = [
    ("inet", "muster"),
    ("bridge", "muster"),
    ("inet", "muster_gone"),
    ("bridge", "muster_gone"),
    ("inet", "muster_dead"),
    ("inet", "muster_drill"),
    ("inet", "muster_links"),
    ("inet", "muster_leases"),
    ("ip6", "muster_ipv6"),
];

/// This unit exists if the host also runs a coordinator.
const COORDINATOR: &str = "/etc/systemd/system/muster-coordinator.service";

/// Below the state directory: data of members, which only `--volumes` removes.
const DATA: [&str; 3] = ["members", "quarantine", "copies"];

/// Options of `muster-agent uninstall`.
#[derive(Debug, Clone, Args)]
pub struct UninstallArgs {
    /// Remove the listed items; without this flag they are only listed.
    #[arg(long)]
    pub yes: bool,
    /// Also delete the members' data.
    #[arg(long)]
    pub volumes: bool,
    /// Uninstall even if this host still belongs to a platform.
    #[arg(long)]
    pub force: bool,
    /// Docker socket.
    #[arg(long, env = "DOCKER_HOST", default_value = "unix:///var/run/docker.sock")]
    pub docker: String,
    /// Directory of rendered files.
    #[arg(long, env = "MUSTER_AGENT_FILES", default_value = "/run/muster")]
    pub files_dir: PathBuf,
}

/// A resource to remove.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Resource {
    Container { id: String, name: String },
    Network { id: String, name: String },
    Table { family: &'static str, name: &'static str },
    Chain,
    RawChain,
    Route(String),
    FloatingAddress(Ipv4Addr),
    Device,
    Mount(PathBuf),
    Path(PathBuf),
}

impl Resource {
    fn text(&self) -> String {
        match self {
            Self::Container { name, .. } => format!("container {name}"),
            Self::Network { name, .. } => format!("Docker network {name}"),
            Self::Table { family, name } => format!("nftables table {family} {name}"),
            Self::Chain => "iptables chain MUSTER-FWD".to_owned(),
            Self::RawChain => "iptables chain MUSTER-RAW".to_owned(),
            Self::Route(route) => format!("route {route}"),
            Self::FloatingAddress(address) => format!("floating address {address}"),
            Self::Device => format!("network device {DEVICE}"),
            Self::Mount(path) => format!("memory file system {}", path.display()),
            Self::Path(path) => path.display().to_string(),
        }
    }
}

/// Lists or removes the resources. Containers are removed first, so that none runs without firewall rules.
///
/// # Errors
/// The host still belongs to a platform, its agent runs, or something could not be removed.
pub async fn run(args: &UninstallArgs, state: &Path) -> anyhow::Result<()> {
    // A running agent would re-create everything.
    let held = lock(state)?;
    refuse_members(membership(state).await, args)?;
    let engine = Leftovers::find(&args.docker).await;
    let engine =
        engine.context("Docker must be running so that Muster's containers and networks can be removed")?;
    let resources = inventory(&engine, args, state).await?;
    if resources.is_empty() {
        println!("nothing to remove on this host");
        return Ok(());
    }
    let verb = if args.yes { "removed" } else { "would remove" };
    let mut left = 0;
    for resource in &resources {
        let done = if args.yes { remove(&engine, resource).await } else { Ok(()) };
        match done {
            Ok(()) => println!("{verb} {}", resource.text()),
            Err(error) => {
                left += 1;
                eprintln!("NOT removed: {}: {error:#}", resource.text());
            }
        }
    }
    drop(held);
    kept(args, state);
    if !args.yes {
        println!("nothing was removed; run the command again with --yes");
    }
    if left > 0 {
        bail!(
            "{left} of {} items could not be removed; fix the errors above and run the command again",
            resources.len()
        );
    }
    Ok(())
}

fn lock(state: &Path) -> anyhow::Result<Option<StateDir>> {
    if !state.exists() {
        return Ok(None);
    }
    match StateDir::open(state) {
        Ok(held) => Ok(Some(held)),
        Err(StateError::InUse { .. }) => {
            bail!(
                "the agent is running; run `systemctl disable --now muster-agent muster-mesh \
                 muster-shutdown` first"
            )
        }
        Err(error) => Err(error.into()),
    }
}

fn refuse_members(membership: Membership, args: &UninstallArgs) -> anyhow::Result<()> {
    match membership {
        Membership::Member if !args.force => bail!(
            "this host still belongs to a platform; run `muster host drain` and `muster host remove` \
             first, or use --force if its members may be lost"
        ),
        Membership::Unknown(why) => println!("no coordinator is reachable ({why}); continuing"),
        Membership::Member => {
            println!("this host still belongs to a platform; continuing (--force)");
        }
        Membership::Removed | Membership::None => {}
    }
    Ok(())
}

/// The existing resources, in order of removal.
async fn inventory(engine: &Leftovers, args: &UninstallArgs, state: &Path) -> anyhow::Result<Vec<Resource>> {
    let mut resources = connected(&engine.containers, &engine.networks, routes::ours().await?);
    let tables = command("nft", &["list", "tables"], "").await?;
    let there =
        |family: &str, name: &str| tables.lines().any(|line| line.trim() == format!("table {family} {name}"));
    let found = TABLES.into_iter().filter(|(family, name)| there(family, name));
    resources.extend(found.map(|(family, name)| Resource::Table { family, name }));
    if command("iptables-save", &["-t", "filter"], "").await?.contains(":MUSTER-FWD ") {
        resources.push(Resource::Chain);
    }
    if raw_chain_exists().await {
        resources.push(Resource::RawChain);
    }
    resources.extend(
        floating::held().await.map_err(anyhow::Error::msg)?.into_iter().map(Resource::FloatingAddress),
    );
    if interface_exists(DEVICE) {
        resources.push(Resource::Device);
    }
    resources.extend(sockets(Path::new(DEVICE_SOCKET)).into_iter().map(Resource::Path));
    let launcher = args.files_dir.join(crate::container::launcher::NAME);
    if is_mounted(&launcher) {
        resources.push(Resource::Mount(launcher));
    }
    if is_mounted(&args.files_dir) {
        resources.push(Resource::Mount(args.files_dir.clone()));
    }
    if args.files_dir.exists() {
        resources.push(Resource::Path(args.files_dir.clone()));
    }
    resources.extend(paths(state, args.volumes).into_iter().map(Resource::Path));
    Ok(resources)
}

/// Orders routes before networks: removing a bridge also deletes the routes that use its address.
fn connected(
    containers: &[(String, String)],
    networks: &[EngineNetwork],
    routes: Vec<String>,
) -> Vec<Resource> {
    let containers =
        containers.iter().map(|(id, name)| Resource::Container { id: id.clone(), name: name.clone() });
    let networks = networks
        .iter()
        .map(|network| Resource::Network { id: network.id.clone(), name: network.name.clone() });
    containers.chain(routes.into_iter().map(Resource::Route)).chain(networks).collect()
}

/// The socket left by userspace WireGuard, or its directory if that holds nothing else.
fn sockets(socket: &Path) -> Vec<PathBuf> {
    let Some(dir) = socket.parent().filter(|_| socket.exists()) else { return Vec::new() };
    let alone = fs::read_dir(dir).is_ok_and(|entries| entries.count() == 1);
    if alone { vec![dir.to_owned()] } else { vec![socket.to_owned()] }
}

/// The paths to remove from the state directory. Member data is kept unless `volumes` is set.
fn paths(state: &Path, volumes: bool) -> Vec<PathBuf> {
    if !state.exists() {
        return Vec::new();
    }
    if volumes || !has_data(state) {
        return vec![state.to_owned()];
    }
    let entries = fs::read_dir(state).into_iter().flatten().flatten();
    let goes = |path: &PathBuf| !DATA.iter().any(|data| path.ends_with(data));
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(goes).collect();
    paths.sort();
    paths
}

fn has_data(state: &Path) -> bool {
    DATA.iter().any(|data| fs::read_dir(state.join(data)).is_ok_and(|mut entries| entries.next().is_some()))
}

fn is_mounted(path: &Path) -> bool {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    mounts.lines().any(|line| line.split(' ').nth(1).is_some_and(|at| Path::new(at) == path))
}

async fn remove(engine: &Leftovers, resource: &Resource) -> anyhow::Result<()> {
    match resource {
        Resource::Container { id, .. } => engine.remove_container(id).await?,
        Resource::Network { id, .. } => engine.remove_network(id).await?,
        Resource::Table { family, name } => {
            command("nft", &["delete", "table", family, name], "").await.map(drop)?;
        }
        Resource::Chain => forget_chain().await?,
        Resource::RawChain => forget_raw_chain().await?,
        Resource::Route(route) => {
            let words: Vec<&str> = ["route", "del"].into_iter().chain(route.split(' ')).collect();
            command("ip", &words, "").await.map(drop)?;
        }
        Resource::FloatingAddress(_) => floating::release_all().await.map_err(anyhow::Error::msg)?,
        Resource::Device => command("ip", &["link", "del", DEVICE], "").await.map(drop)?,
        Resource::Mount(path) => command("umount", &[&path.to_string_lossy()], "").await.map(drop)?,
        Resource::Path(path) if path.is_dir() => fs::remove_dir_all(path)?,
        Resource::Path(path) => fs::remove_file(path)?,
    }
    Ok(())
}

/// Prints what was kept and how to remove it.
fn kept(args: &UninstallArgs, state: &Path) {
    if !args.volumes && has_data(state) {
        println!(
            "kept: member data in {0}/members and {0}/quarantine (--volumes removes it)",
            state.display()
        );
    }
    println!(
        "kept: {}, images, and net.ipv4.ip_forward, which Docker needs",
        programs(Path::new(COORDINATOR).exists())
    );
}

/// Describes the remaining binaries and units. The suggested command spares a coordinator on this host.
fn programs(beside_coordinator: bool) -> &'static str {
    if beside_coordinator {
        return "binaries and units of this host's coordinator, and the agent's own (rm \
             /etc/systemd/system/muster-agent.service /etc/systemd/system/muster-mesh.service \
             /etc/systemd/system/muster-shutdown.service /usr/local/lib/muster/muster-agent)";
    }
    "binaries and units (rm -r /etc/systemd/system/muster-*.service /usr/local/lib/muster /etc/muster)"
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_coordinator_on_the_same_host_is_not_removed_with_the_agent() {
        assert!(!programs(true).contains('*') && !programs(true).contains("rm -r"));
    }

    fn args() -> UninstallArgs {
        UninstallArgs {
            yes: false,
            volumes: false,
            force: false,
            docker: String::new(),
            files_dir: PathBuf::from("/run/muster"),
        }
    }

    #[test]
    fn data_of_members_stays_unless_it_is_asked_for() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("agent");
        assert!(paths(&state, true).is_empty(), "nothing there");
        for sub in ["identity", "members", "quarantine"] {
            fs::create_dir_all(state.join(sub)).unwrap();
        }
        assert_eq!(paths(&state, false), std::slice::from_ref(&state), "no data, so all of it");
        fs::create_dir_all(state.join("members/7/data")).unwrap();
        assert_eq!(paths(&state, false), [state.join("identity")]);
        assert_eq!(paths(&state, true), [state]);
    }

    #[test]
    fn routes_are_removed_before_networks() {
        let network = EngineNetwork {
            id: "n".into(),
            name: "muster-dbnet".into(),
            driver: "bridge".into(),
            labels: BTreeMap::new(),
            subnets: Vec::new(),
            gateway: None,
            range: None,
            options: BTreeMap::new(),
        };
        let route = "172.31.10.32/28 dev muster0 proto 157";
        let resources = connected(&[("c".into(), "muster-pg-1-m1".into())], &[network], vec![route.into()]);
        let lines: Vec<String> = resources.iter().map(Resource::text).collect();
        assert_eq!(
            lines,
            ["container muster-pg-1-m1", &format!("route {route}"), "Docker network muster-dbnet"]
        );
    }

    #[test]
    fn the_socket_of_another_tunnel_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("muster0.sock");
        assert!(sockets(&socket).is_empty());
        fs::write(&socket, "").unwrap();
        assert_eq!(sockets(&socket), [dir.path().to_owned()]);
        fs::write(dir.path().join("wg7.sock"), "").unwrap();
        assert_eq!(sockets(&socket), [socket]);
    }

    #[test]
    fn a_host_that_is_still_a_member_is_not_uninstalled() {
        assert!(refuse_members(Membership::Member, &args()).is_err());
        assert!(refuse_members(Membership::Member, &UninstallArgs { force: true, ..args() }).is_ok());
        for fine in [Membership::None, Membership::Removed, Membership::Unknown("x".into())] {
            assert!(refuse_members(fine, &args()).is_ok());
        }
    }

    #[test]
    fn a_running_agent_prevents_the_uninstall() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("agent");
        let _held = StateDir::open(&state).unwrap();
        assert!(lock(&state).unwrap_err().to_string().contains("the agent is running"));
    }
}
