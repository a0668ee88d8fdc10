//! Image registries (Debian's docker-registry) at this machine's address in the testbed's network.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;

use crate::cgroup::Cgroups;
use crate::command::{checked, poll};
use crate::config::Config;

/// Every host's Docker has the registry on this port as its Docker Hub mirror.
pub const HUB_MIRROR_PORT: u16 = 5000;
const STEP: Duration = Duration::from_secs(30);
const PUSH: Duration = Duration::from_secs(600);

/// A registry on plain HTTP, which the hosts and the builder accept. Like a host, it runs until `stop` or `down`.
#[derive(Debug, Clone)]
pub struct Registry {
    config: Config,
    address: SocketAddr,
    /// User and password.
    login: Option<(String, String)>,
}

impl Registry {
    pub(crate) fn new(config: &Config, port: u16, login: Option<(&str, &str)>) -> Self {
        let login = login.map(|(user, password)| (user.to_owned(), password.to_owned()));
        Self { config: config.clone(), address: (config.address_of(0), port).into(), login }
    }

    /// `ADDRESS:PORT`, the first part of its images' names.
    pub fn address(&self) -> String {
        self.address.to_string()
    }

    /// One line per request, among others.
    pub fn log_file(&self) -> PathBuf {
        self.dir().join("log")
    }

    /// Starts or restarts it; it keeps its images.
    pub fn start(&self) -> Result<()> {
        self.stop()?;
        let dir = self.dir();
        fs::create_dir_all(&dir)?;
        let mut settings = json!({
            "version": "0.1",
            "storage": { "filesystem": { "rootdirectory": dir.join("data") }, "delete": { "enabled": true } },
            "http": { "addr": self.address() },
        });
        if let Some((user, password)) = &self.login {
            let entry = checked(Command::new("htpasswd").args(["-niB", user]), password, STEP)
                .context("a registry with a login needs htpasswd: apt-get install apache2-utils")?;
            fs::write(dir.join("htpasswd"), entry)?;
            settings["auth"] = json!({ "htpasswd": { "realm": "testbed", "path": dir.join("htpasswd") } });
        }
        fs::write(dir.join("config.yml"), settings.to_string())?;
        let cgroups = Cgroups::detect()?;
        cgroups.make(&self.config.cgroup(), &self.name(), None)?;
        let log = fs::OpenOptions::new().create(true).append(true).open(self.log_file())?;
        let mut command = cgroups.inside(&self.config.cgroup(), &self.name());
        // Docker-registry 3 would otherwise try to export traces.
        command.env("OTEL_TRACES_EXPORTER", "none");
        command.args(["setsid", "--fork", "docker-registry", "serve"]).arg(dir.join("config.yml"));
        let started = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).status()?;
        ensure!(started.success(), "docker-registry did not start: apt-get install docker-registry");
        poll(STEP, || TcpStream::connect_timeout(&self.address, STEP).ok())
            .map(drop)
            .with_context(|| format!("the registry does not listen; see {}", self.log_file().display()))
    }

    /// Connections are refused afterwards.
    pub fn stop(&self) -> Result<()> {
        Cgroups::detect()?.end(&format!("{}/{}", self.config.cgroup(), self.name()), STEP)
    }

    /// While it is frozen, connections are accepted and get no response.
    pub fn freeze(&self, frozen: bool) -> Result<()> {
        Cgroups::detect()?.freeze(&self.config.cgroup(), &self.name(), frozen)
    }

    /// Pushes `image` as `name` (`REPOSITORY:TAG`) and returns its full name. `docker` makes a client of the engine that
    /// has the image, such as `|words| host.docker_command(words)`; that engine keeps neither the name nor the login.
    pub fn push(&self, docker: impl Fn(&[&str]) -> Command, image: &str, name: &str) -> Result<String> {
        let client = self.dir().join("client");
        let run =
            |words: &[&str], input: &str| checked(docker(words).env("DOCKER_CONFIG", &client), input, PUSH);
        if let Some((user, password)) = &self.login {
            run(&["login", "--username", user, "--password-stdin", &self.address()], password)?;
        }
        let full = format!("{}/{name}", self.address());
        run(&["tag", image, &full], "")?;
        let pushed = run(&["push", "--quiet", &full], "");
        run(&["rmi", "--no-prune", &full], "")?;
        pushed.map(|_| full)
    }

    /// The registry's name. The dot prevents a collision with a host name.
    fn name(&self) -> String {
        format!("registry.{}", self.address.port())
    }

    fn dir(&self) -> PathBuf {
        self.config.dir.join(self.name())
    }
}
