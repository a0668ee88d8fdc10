//! The tutorial's surroundings for a laptop of another architecture: the hosts have Docker 29, and build Muster's images.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testbed::{Builder, Docker, Host, Store, Testbed};
use serde_json::json;
use tempfile::TempDir;

use super::SOON;
use super::reader::Reader;
use crate::clock::wait;
use crate::platform::Platform;
use crate::scenarios::install::provision::empty_testbed;

const TRAEFIK: &str = "traefik:v3.7";
const PROXY_PORT: u16 = 5_080;
/// What the recipes download from, unless this machine has mirrors.
const PACKAGE_SERVERS: [&str; 6] = [
    "deb.debian.org",
    "pypi.org",
    "files.pythonhosted.org",
    "proxy.golang.org",
    "sum.golang.org",
    "storage.googleapis.com",
];
/// Reports an engine for arm64, whose images the hosts cannot use.
const ARM_DOCKER: &str = r#"#!/bin/sh
PATH=${PATH#*:}
case "$*" in
  version*Server.Arch*) echo linux/arm64 ;;
  *) exec docker "$@" ;;
esac
"#;

/// Removes all hosts. New ones have Docker 29 with its default image store, and no images.
pub fn testbed(platform: &Platform) -> Result<Testbed> {
    let mut config = empty_testbed(platform)?.config().clone();
    (config.flavor.docker, config.flavor.store) = (Docker::V29, Store::Containerd);
    Testbed::new(config)
}

/// The hosts' only way out: an HTTP proxy that allows nothing but the package servers. It stops when it is dropped.
pub struct Mirrors {
    proxy: Child,
    directory: TempDir,
}

impl Mirrors {
    /// Also publishes the base images and Traefik in the hosts' Docker Hub mirror, and names the proxy in the reader's spec.
    pub fn start(testbed: &Testbed, reader: &mut Reader) -> Result<Self> {
        let (builder, hub) = (Builder::start(testbed.config())?, testbed.hub_mirror()?);
        let traefik = builder.image_id(testbed.config(), "traefik")?;
        for (image, name) in Builder::BASES.map(|base| (base, base)).into_iter().chain([(&*traefik, TRAEFIK)])
        {
            hub.push(|words| builder.docker_command(words), image, &format!("library/{name}"))?;
        }
        let address = SocketAddr::new(hub.address().parse::<SocketAddr>()?.ip(), PROXY_PORT);
        let mirrors = Self::start_proxy(address, &builder)?;

        let mut arguments = builder.build_args();
        for name in ["http_proxy", "https_proxy"] {
            arguments[name] = format!("http://{address}").into();
        }
        let mut spec = File::options().append(true).open(reader.file("platform.yaml"))?;
        writeln!(spec, "images: {}", json!({ "build_args": arguments }))?;

        let docker = mirrors.directory.path().join("docker");
        fs::write(&docker, ARM_DOCKER)?;
        fs::set_permissions(&docker, fs::Permissions::from_mode(0o755))?;
        reader.prefer_programs_of(mirrors.directory.path());
        Ok(mirrors)
    }

    fn start_proxy(address: SocketAddr, builder: &Builder) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let (allowed, config) = (directory.path().join("allowed"), directory.path().join("tinyproxy.conf"));
        let urls = builder.environment().iter().filter(|(name, _)| !name.starts_with("DOCKER_"));
        let own = urls.filter_map(|(_, url)| url.split_once("://")?.1.split(['/', ':', ',']).next());
        fs::write(&allowed, own.chain(PACKAGE_SERVERS).collect::<Vec<_>>().join("\n") + "\n")?;
        let settings = format!(
            "Listen {}\nPort {}\nLogLevel Warning\nFilterType fnmatch\nFilterDefaultDeny Yes\nFilter \"{}\"\n",
            address.ip(),
            address.port(),
            allowed.display()
        );
        fs::write(&config, settings)?;
        let proxy = Command::new("tinyproxy").args(["-d", "-c"]).arg(config).spawn();
        let mirrors = Self { proxy: proxy.context("install the package tinyproxy-bin")?, directory };
        wait("the proxy", SOON, || Ok(TcpStream::connect_timeout(&address, Duration::from_secs(1))?))?;
        Ok(mirrors)
    }
}

impl Drop for Mirrors {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.proxy.kill();
        let _ = self.proxy.wait();
    }
}

/// Checks that hosts pulled the base images, which only a build does, and then checks each host.
pub fn check(testbed: &Testbed) -> Result<()> {
    let requests = fs::read_to_string(testbed.hub_mirror()?.log_file())?;
    for base in ["debian", "golang"] {
        ensure!(requests.contains(&format!("GET /v2/library/{base}/blobs/")), "no host built on {base}");
    }
    testbed.hosts()?.iter().try_for_each(check_host)
}

/// Checks its engine and store, and that the builds left neither base images nor stages behind.
fn check_host(host: &Host) -> Result<()> {
    let engine = host.docker(&["info", "--format", "{{.ServerVersion}} {{.DriverStatus}}"], SOON)?;
    ensure!(engine.starts_with("29.") && engine.contains("io.containerd.snapshotter"), "Docker {engine}");
    wait("no leftovers of builds", SOON, || {
        let images =
            host.docker(&["images", "--all", "--format", "{{.Repository}}:{{.Tag}} {{.Size}}"], SOON)?;
        let has_base = Builder::BASES.iter().any(|base| images.contains(base));
        let dangling = host.docker(&["images", "--quiet", "--filter", "dangling=true"], SOON)?;
        ensure!(!has_base && dangling.is_empty(), "{} has:\n{images}dangling:\n{dangling}", host.name());
        Ok(())
    })
}
