//! A host's persistent state: its directories on the machine, and the initial files of a new server.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::json;

use crate::config::{Config, is_hostname};
use crate::flavor::{Docker, Flavor, Store};
use crate::golden::Golden;
use crate::registry::HUB_MIRROR_PORT;
use crate::ssh::Ssh;

/// The directories of which each host has a copy-on-write overlay, and their names in its state.
pub const LAYERED: [(&str, &str); 3] =
    [("/etc", "etc"), ("/var/lib", "var-lib"), ("/usr/local", "usr-local")];
/// The directories that are bind mounts, because databases and Docker do not work well on overlayfs.
pub const BOUND: [(&str, &str); 6] = [
    ("/etc/docker", "etc-docker"),
    ("/etc/muster", "etc-muster"),
    ("/etc/systemd/system", "units"),
    ("/usr/local/sbin", "sbin"),
    ("/var/lib/docker", "docker"),
    ("/var/lib/muster", "muster"),
];
/// The same for empty hosts only, where users log in.
pub const HOMES: [(&str, &str); 2] = [("/root", "home-root"), ("/home", "home")];

/// One host's state on the machine.
#[derive(Debug, Clone)]
pub struct Disk {
    pub dir: PathBuf,
}

impl Disk {
    pub fn new(config: &Config, host: &str) -> Self {
        Self { dir: config.hosts_dir().join(host) }
    }

    pub fn exists(&self) -> bool {
        self.index_file().exists()
    }

    /// The third octet of the host's address, assigned when its disk was created. Fails if there is no disk.
    pub fn index(&self) -> Result<u8> {
        let text = fs::read_to_string(self.index_file())
            .with_context(|| format!("no disk at {}", self.dir.display()))?;
        text.trim().parse().with_context(|| format!("{} is damaged", self.index_file().display()))
    }

    /// Creates the missing parts of the disk, so that an interrupted `up` can be repeated.
    pub fn make(&self, config: &Config, host: &str, index: u8) -> Result<()> {
        for (_, name) in LAYERED {
            fs::create_dir_all(self.dir.join(name).join("upper"))?;
            fs::create_dir_all(self.dir.join(name).join("work"))?;
        }
        for (_, name) in BOUND.into_iter().chain(HOMES) {
            fs::create_dir_all(self.dir.join(name))?;
        }
        fs::create_dir_all(self.dir.join("log"))?;
        if !self.exists() {
            self.write_flavor(config.flavor)?;
            if config.flavor.empty {
                Ssh::new(config).admit(
                    config,
                    host,
                    config.address_of(index),
                    &self.dir.join("etc/upper"),
                )?;
            }
            if !config.flavor.empty || config.flavor.seeded {
                Golden::new(config).link_into(&self.dir.join("docker"))?;
            }
            if config.flavor.own_disks {
                crate::own_disks::create(self)?;
            }
        }
        self.write_fresh_server(config, host, index)?;
        // Written last, because it marks the disk as complete.
        fs::write(self.index_file(), format!("{index}\n")).context("writing the host's number")
    }

    pub fn flavor(&self) -> Result<Flavor> {
        let file = self.dir.join("flavor.json");
        let hint = || format!("{} is unreadable; `testbed down` removes the host", file.display());
        serde_json::from_str(&fs::read_to_string(&file).with_context(hint)?).with_context(hint)
    }

    fn write_flavor(&self, flavor: Flavor) -> Result<()> {
        fs::write(self.dir.join("flavor.json"), serde_json::to_string(&flavor)?)
            .context("writing the host's flavor")
    }

    pub fn log_file(&self, name: &str) -> PathBuf {
        self.dir.join("log").join(format!("{name}.log"))
    }

    pub fn control_socket(&self) -> PathBuf {
        self.dir.join("control.sock")
    }

    pub fn docker_socket(&self) -> PathBuf {
        self.dir.join("docker.sock")
    }

    pub fn pid_file(&self) -> PathBuf {
        self.dir.join("init.pid")
    }

    fn index_file(&self) -> PathBuf {
        self.dir.join("index")
    }

    fn write_fresh_server(&self, config: &Config, host: &str, index: u8) -> Result<()> {
        let etc = self.dir.join("etc/upper");
        let (address, router) = (config.address_of(index), config.router_of(index));
        write_if_missing(&etc.join("machine-id"), &format!("{}\n", machine_id()?))?;
        write_if_missing(&etc.join("hostname"), &format!("{host}\n"))?;
        write_if_missing(&etc.join("hosts"), &format!("127.0.0.1 localhost\n{address} {host}\n"))?;
        // The router refuses port 53 at once, so lookups fail fast on a machine without internet.
        write_if_missing(&etc.join("resolv.conf"), &format!("nameserver {router}\n"))?;
        let settings = serde_json::to_string_pretty(&engine_settings(config, host, self.flavor()?))?;
        write_if_missing(&self.dir.join("etc-docker/daemon.json"), &settings)
    }
}

/// Names of all hosts with a complete disk, in the order of their numbers.
pub fn hosts_on_disk(config: &Config) -> Result<Vec<String>> {
    let Ok(entries) = fs::read_dir(config.hosts_dir()) else { return Ok(Vec::new()) };
    let mut found = Vec::new();
    for name in entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()) {
        let disk = Disk::new(config, &name);
        if is_hostname(&name) && disk.exists() {
            found.push((disk.index()?, name));
        }
    }
    found.sort();
    Ok(found.into_iter().map(|(_, name)| name).collect())
}

/// Like `rm -rf`: a missing path is not an error.
pub fn remove_tree(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("removing {}", path.display()))
        }
        _ => Ok(()),
    }
}

fn engine_settings(config: &Config, host: &str, flavor: Flavor) -> serde_json::Value {
    let ([a, b], containerd) = (config.net, flavor.store == Store::Containerd);
    let mut settings = json!({
        "storage-driver": if containerd { "overlayfs" } else { "overlay2" },
        "features": { "containerd-snapshotter": containerd },
        "insecure-registries": [format!("{a}.{b}.0.0/16")],
        "registry-mirrors": [format!("http://{}:{HUB_MIRROR_PORT}", config.address_of(0))],
        "exec-opts": ["native.cgroupdriver=cgroupfs"],
        "cgroup-parent": format!("/{}/{host}", config.cgroup()),
        "live-restore": true,
        "userland-proxy": false,
        "log-driver": "json-file",
        "log-opts": { "max-size": "5m", "max-file": "2" },
        // Docker's own pools overlap the networks that Muster makes (172.30 and 172.31).
        "default-address-pools": [{ "base": "10.200.0.0/16", "size": 24 }],
    });
    if let Some(settings) = settings.as_object_mut().filter(|_| flavor.docker == Docker::V29 && containerd) {
        settings.retain(|key, _| !matches!(key.as_str(), "storage-driver" | "features" | "userland-proxy"));
    }
    settings
}

fn machine_id() -> Result<String> {
    let uuid = fs::read_to_string("/proc/sys/kernel/random/uuid").context("drawing a machine id")?;
    Ok(uuid.trim().replace('-', ""))
}

fn write_if_missing(path: &Path, content: &str) -> Result<()> {
    if fs::metadata(path).is_ok_and(|meta| meta.len() > 0) {
        return Ok(());
    }
    fs::write(path, content).with_context(|| format!("writing {}", path.display()))
}
