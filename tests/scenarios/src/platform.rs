//! A platform on emulated hosts, created with the commands of a manual installation.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use muster_model::reason;
use muster_model::view::{HealthWord, HostView, Liveness, MemberView, PlatformView, ServiceView};
use muster_testbed::{Host, Testbed};

use crate::cli::Cli;
use crate::clock::{step, wait};
use crate::settings::Settings;

const PROGRAMS: &str = "/usr/local/lib/muster";
const CONTEXT: &str = "/var/lib/muster/coordinator/admin.context.json";

/// The platform under test.
pub struct Platform {
    pub settings: Settings,
    pub testbed: Testbed,
    pub cli: Cli,
}

impl Platform {
    /// The platform that the environment variables describe. It need not be running.
    ///
    /// # Errors
    /// The user is not root, or a variable is invalid.
    pub fn from_env() -> Result<Self> {
        let settings = Settings::from_env()?;
        let testbed = Testbed::from_env()?;
        let program = testbed.config().bin_dir.join("muster");
        let cli = Cli::new(&program, &context_file(&testbed));
        Ok(Self { settings, testbed, cli })
    }

    /// All emulated hosts, in order.
    ///
    /// # Errors
    /// The testbed's state cannot be read.
    pub fn hosts(&self) -> Result<Vec<Host>> {
        self.testbed.hosts()
    }

    /// Boots the hosts, forms the coordinator cluster and joins all agents. Skips the steps that are already done.
    ///
    /// # Errors
    /// A step failed. A later call resumes from it.
    pub fn up(&self) -> Result<()> {
        let count = self.settings.hosts;
        let hosts = self.boot()?;
        let first = hosts.first().context("no host")?;
        step("first coordinator, with its own CA", || self.init(first))?;
        if count >= 3 {
            step("two more coordinators join", || {
                hosts[1..3].iter().try_for_each(|host| self.join_coordinator(host))
            })?;
            step("three coordinators vote", || self.wait_for_voters(3))?;
        }
        step(&format!("{count} agents join"), || hosts.iter().try_for_each(|host| self.join_agent(host)))?;
        step("all hosts ready", || self.wait_for_hosts(count))
    }

    /// Boots hosts that have the images, but no platform.
    ///
    /// # Errors
    /// The images were not built, or a host does not come up.
    pub fn boot(&self) -> Result<Vec<Host>> {
        let count = self.settings.hosts;
        step("images into the golden store of emulated hosts", || self.seed_into(&self.testbed))?;
        step(&format!("{count} emulated hosts, each with its own Docker Engine"), || self.testbed.up(count))
    }

    /// Builds the images that the selected scenarios use, and puts them into the store that new hosts start with.
    ///
    /// # Errors
    /// A build failed.
    pub fn seed_into(&self, testbed: &Testbed) -> Result<()> {
        let archives = crate::image_sets::build(self.testbed.config())?;
        testbed.seed(&archives.iter().map(PathBuf::as_path).collect::<Vec<_>>()).map(drop)
    }

    fn init(&self, host: &Host) -> Result<()> {
        if !exists(host, "/var/lib/muster/coordinator/identity")? {
            let advertise = self.endpoint(host);
            let platform = self.settings.platform.as_str();
            exec(
                host,
                &[
                    "muster-coordinator",
                    "init",
                    "--platform",
                    platform,
                    "--advertise",
                    &advertise,
                    "--name",
                    host.name(),
                ],
            )?;
        } else if context_file(&self.testbed).exists() {
            // Keep the local context: it follows CA rotations, and the copy on the host does not.
            return self.start_first(host);
        }
        self.rejoin(host)
    }

    /// Copies the admin context from a newly initialized or rebuilt coordinator, and starts that coordinator.
    ///
    /// # Errors
    /// It does not respond.
    pub fn rejoin(&self, host: &Host) -> Result<()> {
        let context = exec(host, &["cat", CONTEXT])?;
        write_private(&context_file(&self.testbed), &context)?;
        self.start_first(host)
    }

    fn start_first(&self, host: &Host) -> Result<()> {
        host.unit_start("muster-coordinator")?;
        wait("first coordinator", Duration::from_secs(30), || self.status()).map(drop)
    }

    /// Joins a host with `--adopt`, which keeps its members, and returns the agent's output.
    ///
    /// # Errors
    /// It is refused.
    pub fn adopt(&self, host: &Host) -> Result<String> {
        let (token, first) = (self.token("host")?, self.first_endpoint()?);
        let advertise = host.address().to_string();
        let words = ["muster-agent", "join", "--adopt", "--token", &token, "--coordinator", &first];
        exec(host, &[&words[..], &["--advertise", &advertise]].concat())
    }

    /// Starts the coordinator on every host that has one.
    ///
    /// # Errors
    /// One does not start.
    pub fn start_coordinators(&self) -> Result<()> {
        for host in self.hosts()? {
            if exists(&host, "/var/lib/muster/coordinator/identity")? {
                host.unit_start("muster-coordinator")?;
            }
        }
        Ok(())
    }

    /// Joins a host as a coordinator, and starts its unit.
    ///
    /// # Errors
    /// It cannot join.
    pub fn join_coordinator(&self, host: &Host) -> Result<()> {
        if !exists(host, "/var/lib/muster/coordinator/identity")? {
            let advertise = self.endpoint(host);
            let token = self.token("coordinator")?;
            let mut words = vec!["muster-coordinator", "join", "--token", &token, "--advertise", &advertise];
            let first = self.first_endpoint()?;
            words.extend(["--coordinator", &first, "--name", host.name()]);
            exec(host, &words)?;
        }
        host.unit_start("muster-coordinator")
    }

    /// Joins a host as an agent, and starts its units.
    ///
    /// # Errors
    /// It cannot join.
    pub fn join_agent(&self, host: &Host) -> Result<()> {
        if !exists(host, "/var/lib/muster/agent/identity")? {
            let advertise = host.address().to_string();
            let token = self.token("host")?;
            let first = self.first_endpoint()?;
            exec(
                host,
                &[
                    "muster-agent",
                    "join",
                    "--token",
                    &token,
                    "--advertise",
                    &advertise,
                    "--coordinator",
                    &first,
                    "--name",
                    host.name(),
                ],
            )?;
        }
        host.unit_start("muster-mesh")?;
        host.unit_start("muster-agent")
    }

    fn token(&self, role: &str) -> Result<String> {
        let answer: serde_json::Value = self.cli.json(&["token", role])?;
        Ok(answer["token"].as_str().context("no token in the answer")?.to_owned())
    }

    /// The address and port of a host's coordinator.
    #[must_use]
    pub fn endpoint(&self, host: &Host) -> String {
        format!("{}:{}", host.address(), self.settings.port)
    }

    fn first_endpoint(&self) -> Result<String> {
        Ok(self.endpoint(self.hosts()?.first().context("no host")?))
    }

    /// Waits until there are exactly this many voters.
    ///
    /// # Errors
    /// The deadline passes.
    pub fn wait_for_voters(&self, count: usize) -> Result<()> {
        wait("coordinators that vote", Duration::from_secs(60), || {
            let status = self.status()?;
            let voters = status.coordinators.iter().filter(|c| c.voter).count();
            ensure!(voters == count, "{voters} of {count} vote");
            Ok(())
        })
    }

    fn wait_for_hosts(&self, count: usize) -> Result<()> {
        wait("hosts", Duration::from_secs(60), || {
            let hosts: Vec<HostView> = self.cli.json(&["host", "ls"])?;
            // Nothing can be placed on a host until it has reported its capacity.
            let told = |host: &&HostView| host.liveness == Liveness::Ready && host.facts.memory_bytes > 0;
            let ready = hosts.iter().filter(told).count();
            ensure!(ready == count, "{ready} of {count} ready");
            Ok(())
        })
    }

    /// The output of `muster status`.
    ///
    /// # Errors
    /// No coordinator responded.
    pub fn status(&self) -> Result<PlatformView> {
        self.cli.json(&["status"])
    }

    /// One service's status.
    ///
    /// # Errors
    /// It does not exist, or no coordinator responded.
    pub fn service(&self, name: &str) -> Result<ServiceView> {
        let status = self.status()?;
        let found = status.services.into_iter().find(|service| service.name.as_str() == name);
        found.with_context(|| format!("no service {name}"))
    }

    /// Waits until the service is healthy.
    ///
    /// # Errors
    /// The deadline passes. The error includes the health reasons.
    pub fn wait_healthy(&self, name: &str, deadline: Duration) -> Result<ServiceView> {
        wait(&format!("{name} healthy"), deadline, || {
            let service = self.service(name)?;
            ensure!(
                service.health.word == HealthWord::Healthy,
                "{}: {}",
                service.health.word,
                reason::join(&service.health.reasons)
            );
            Ok(service)
        })
    }

    /// The ready member with the role `leader`, and its host.
    ///
    /// # Errors
    /// There is no leader.
    pub fn leader(&self, service: &str) -> Result<(MemberView, Host)> {
        let service = self.service(service)?;
        let leads = |member: &&MemberView| member.role.as_deref() == Some("leader") && member.ready;
        let member = service.members.iter().find(leads).context("no member leads")?.clone();
        let host = self.testbed.host(member.host.as_str())?;
        Ok((member, host))
    }

    /// The host of the leading coordinator.
    ///
    /// # Errors
    /// There is no leader.
    pub fn leading_coordinator(&self) -> Result<Host> {
        let status = self.status()?;
        let leader = status.coordinators.iter().find(|c| c.leader).context("no coordinator leads")?;
        let address = leader.endpoint.split(':').next().unwrap_or_default();
        let hosts = self.hosts()?;
        hosts
            .into_iter()
            .find(|host| host.address().to_string() == address)
            .context("the leader is on no host")
    }

    /// Writes a spec where the CLI can read it.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn write_spec(&self, name: &str, yaml: &str) -> Result<PathBuf> {
        let path = self.testbed.config().dir.join(name);
        fs::write(&path, yaml).with_context(|| format!("writing {}", path.display()))?;
        Ok(path)
    }

    /// Applies a spec, and waits for the rollout.
    ///
    /// # Errors
    /// `muster apply` fails.
    pub fn apply(&self, yaml: &str) -> Result<String> {
        let path = self.write_spec("spec.yaml", yaml)?;
        self.cli.run(&["--yes", "apply", &path.to_string_lossy()])
    }
}

/// The path of the operator's context file.
fn context_file(testbed: &Testbed) -> PathBuf {
    testbed.config().dir.join("operator.context.json")
}

fn exists(host: &Host, path: &str) -> Result<bool> {
    Ok(host.exec(&["test", "-e", path])?.success())
}

/// Runs a command on a host, and returns its standard output. Names with `muster-` refer to the installed binaries.
///
/// # Errors
/// The exit code is not 0. The error includes the output.
pub fn exec(host: &Host, words: &[&str]) -> Result<String> {
    let program = match words.first() {
        Some(name) if name.starts_with("muster-") => format!("{PROGRAMS}/{name}"),
        Some(name) => (*name).to_owned(),
        None => bail!("no program named"),
    };
    let mut all = vec![program.as_str()];
    all.extend(&words[1..]);
    let out = host.exec_within(&all, Duration::from_secs(60))?;
    ensure!(out.success(), "{} on {}: {}{}", words[0], host.name(), out.stdout, out.stderr);
    Ok(out.stdout)
}

fn write_private(path: &Path, text: &str) -> Result<()> {
    use std::os::unix::fs::OpenOptionsExt;
    let mut options = fs::OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(path).with_context(|| format!("writing {}", path.display()))?;
    std::io::Write::write_all(&mut file, text.as_bytes())?;
    Ok(())
}
