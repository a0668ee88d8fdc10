//! From empty hosts to a platform with the commands of the install guide: `platform create`, `--local` and `host add`.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::{HealthWord, Liveness, PlatformView};
use muster_testbed::{Builder, Host, Testbed, archives};
use serde_json::{Value, json};

use crate::clock::step;
use crate::platform::{Platform, exec};
use crate::specs;
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "platform-create",
        what: "the install guide's commands create a platform from the Debian package on three empty hosts, BuildKit builds its images, and its drill passes",
        runs: 3,
        effect: Effect::Creates,
        act: four_commands,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "local-create",
        what: "one machine becomes a platform with a single PostgreSQL, and grows to three hosts over SSH",
        runs: 3,
        effect: Effect::Creates,
        act: local,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "tunnel-create",
        what: "a platform is created through a jump host although its coordinator is not directly reachable, and a closed mesh port is reported",
        runs: 3,
        effect: Effect::Creates,
        act: behind_jump_host,
        ..Scenario::DEFAULT
    },
    super::reinstall::REPLACE,
    super::tutorial::TUTORIAL,
    super::tutorial::HOST_BUILDS,
    super::tutorial::DEPLOYS,
    super::tutorial::FULL_DISKS,
    super::tutorial::DOCTOR,
];

const BINARIES: [&str; 4] = ["muster", "muster-agent", "muster-coordinator", "muster-writer"];
const ADMIN_CONTEXT: &str = "/var/lib/muster/coordinator/admin.context.json";
/// Exit code of a failed check.
const REFUSED: i32 = 3;
const COMMAND: Duration = Duration::from_secs(600);

/// Each scenario starts from nothing.
pub fn prepare(platform: &Platform) -> Result<()> {
    platform.testbed.down(false, false)
}

/// Removes all hosts. Returns the same testbed, whose new hosts have only Docker and sshd.
pub(crate) fn empty_testbed(platform: &Platform) -> Result<Testbed> {
    prepare(platform)?;
    let mut config = platform.testbed.config().clone();
    config.flavor.empty = true;
    Testbed::new(config)
}

/// The same, but the new hosts also have the images of the selected scenarios.
pub(crate) fn seeded_testbed(platform: &Platform) -> Result<Testbed> {
    let mut config = empty_testbed(platform)?.config().clone();
    config.flavor.seeded = true;
    let testbed = Testbed::new(config)?;
    platform.seed_into(&testbed)?;
    Ok(testbed)
}

/// Copies the binaries that were built, and `gotatun` for kernels without WireGuard, to a directory that the hosts can read.
pub(crate) fn collect_binaries(testbed: &Testbed) -> Result<PathBuf> {
    let config = testbed.config();
    let directory = fresh(&config.dir.join("operator/binaries"))?;
    for name in BINARIES {
        fs::copy(config.bin_dir.join(name), directory.join(name))?;
    }
    let gotatun = config.cache_dir.join("bin/gotatun");
    if gotatun.exists() {
        fs::copy(gotatun, directory.join("gotatun"))?;
    }
    Ok(directory)
}

fn fresh(directory: &Path) -> Result<PathBuf> {
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    fs::create_dir_all(directory)?;
    Ok(directory.to_owned())
}

pub(crate) fn checkout() -> Result<PathBuf> {
    Ok(fs::canonicalize(Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."))?)
}

pub(crate) fn succeeded(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("starting {command:?}"))?;
    ensure!(output.status.success(), "{}: {}", output.status, text(&output));
    Ok(String::from_utf8(output.stdout)?)
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// A user with a new home directory, the unpacked Debian package, and no access to the checkout.
pub(super) struct Operator {
    pub(super) muster: PathBuf,
    pub(super) home: PathBuf,
    checkout: PathBuf,
    pub(super) environment: Vec<(String, String)>,
}

impl Operator {
    pub(super) fn install(testbed: &Testbed) -> Result<Self> {
        let (checkout, directory) = (checkout()?, testbed.config().dir.join("operator"));
        let (packages, root) = (fresh(&directory.join("packages"))?, fresh(&directory.join("root"))?);
        let mut package = Command::new(checkout.join("deploy/package"));
        // Test machines may have a newer glibc than a release allows; their hosts have the same one.
        package.args(["--max-glibc", "2.99", "--bin-dir"]).arg(collect_binaries(testbed)?);
        let printed = succeeded(package.arg("--out").arg(&packages))?;
        let deb = printed.lines().find(|line| line.ends_with(".deb")).context("no package was built")?;
        succeeded(Command::new("dpkg-deb").args(["--extract", deb]).arg(&root))?;
        let environment = vec![("PATH".to_owned(), testbed.ssh().path().to_string_lossy().into_owned())];
        Ok(Self {
            muster: root.join("usr/bin/muster"),
            home: fresh(&directory.join("home"))?,
            checkout,
            environment,
        })
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", "mount -t tmpfs none \"$0\" && exec \"$@\""]);
        command.arg(&self.checkout).arg(&self.muster).args(line.split(' '));
        command.env_clear().envs(self.environment.iter().cloned()).env("HOME", &self.home);
        command.current_dir(&self.home).stdin(Stdio::null());
        command
    }

    pub(super) fn run(&self, line: &str) -> Result<String> {
        succeeded(&mut self.command(line)).with_context(|| format!("muster {line}"))
    }

    /// The command fails the check of this name, and its output contains all of `expected`.
    fn is_refused(&self, line: &str, check: &str, expected: &[&str]) -> Result<()> {
        let output = self.command(line).output()?;
        let message = text(&output);
        let explains =
            message.contains(&format!("[{check}]")) && expected.iter().all(|words| message.contains(words));
        ensure!(
            output.status.code() == Some(REFUSED) && explains,
            "muster {line}: {}: {message}",
            output.status
        );
        Ok(())
    }

    /// Kills the command when its progress shows `words`.
    fn interrupt(&self, line: &str, words: &str) -> Result<()> {
        let mut child = self.command(line).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        let mut lines =
            BufReader::new(child.stderr.take().context("no output")?).lines().map_while(Result::ok);
        let mut progress = String::new();
        let reached = lines.any(|line| {
            progress.push_str(&format!("{line}\n"));
            line.contains(words)
        });
        child.kill()?;
        child.wait()?;
        ensure!(reached, "muster {line} ended before `{words}`: {progress}");
        Ok(())
    }

    fn status(&self) -> Result<PlatformView> {
        Ok(serde_json::from_str(&self.run("-o json status")?)?)
    }
}

/// Lets the rest of the test run, which reports failures and checks for leftovers, see the platform.
pub(super) fn share_context(testbed: &Testbed, context: &Path) -> Result<()> {
    for (from, to) in [("json", "context.json"), ("setup.json", "context.setup.json")] {
        fs::copy(context.with_extension(from), testbed.config().dir.join(format!("operator.{to}")))?;
    }
    Ok(())
}

fn has(host: &Host, path: &str) -> Result<bool> {
    Ok(host.exec(&["test", "-e", path])?.success())
}

pub(super) fn require_size(status: &PlatformView, hosts: usize, voters: usize) -> Result<()> {
    let ready = status.hosts.iter().filter(|host| host.liveness == Liveness::Ready).count();
    let voting = status.coordinators.iter().filter(|one| one.voter).count();
    let found = (status.hosts.len(), ready, status.coordinators.len(), voting);
    ensure!(found == (hosts, hosts, voters, voters), "hosts, ready hosts, coordinators, voters: {found:?}");
    Ok(())
}

fn four_commands(platform: &Platform) -> Result<Value> {
    let testbed = empty_testbed(platform)?;
    let hosts = step("three empty hosts", || testbed.up(3))?;
    let mut operator = step("build and unpack the Debian package", || Operator::install(&testbed))?;
    let [a, b, c] = [0, 1, 2].map(|index| hosts[index].address());
    let create = format!("platform create shop root@{a} root@{} admin@{c}", hosts[1].name());
    // One zone of a default VPC at AWS, and a provider's network where the mesh would be.
    exec(&hosts[0], &["ip", "route", "add", "172.31.80.0/20", "dev", "lo"])?;
    exec(&hosts[1], &["ip", "route", "add", "10.210.4.0/24", "dev", "lo"])?;
    step("failed checks change no host", || refusals(&operator, &hosts, &create))?;
    step("platform create is killed four times", || {
        let points = [
            "copying muster-coordinator",
            "starting the coordinator",
            "joining as a coordinator",
            "joining as a host",
        ];
        points.iter().try_for_each(|words| operator.interrupt(&create, words))
    })?;
    step("muster platform create", || operator.run(&create))?;
    share_context(&testbed, &operator.home.join(".config/muster/contexts/shop.json"))?;
    let status = operator.status()?;
    require_size(&status, 3, 3)?;
    let addresses: Vec<&str> = status.hosts.iter().map(|host| host.address.as_str()).collect();
    ensure!(addresses.contains(&b.to_string().as_str()), "the alias was not resolved: {addresses:?}");
    ensure!(!has(&hosts[0], ADMIN_CONTEXT)?, "the administrator's key is still on the first host");
    operator.is_refused(&format!("platform create blog root@{b}"), "platform", &["shop"])?;

    let spec = operator.run("init --profile ha")?;
    let is_adapted = ["platform: shop", "subnet: 10.211.0.0/16", "dbnet: { subnet: 10.212.10.0/24 }"];
    ensure!(is_adapted.iter().all(|line| spec.contains(line)), "muster init wrote {spec}");
    fs::write(operator.home.join("platform.yaml"), spec)?;
    // `apply_s` is what a new user sees only if the builder has no cached layers.
    let (mut config, cold) = (testbed.config().clone(), testbed.config().dir.join("cold-cache"));
    if std::env::var_os("MUSTER_COLD_BUILD").is_some() {
        config.cache_dir = fresh(&cold)?;
    }
    let builder = Builder::start(&config)?;
    operator.environment.extend(builder.environment().iter().cloned().chain(Builder::buildkit(&config)?));
    let start = Instant::now();
    step("muster apply", || operator.run("--yes apply platform.yaml"))?;
    let apply_s = start.elapsed().as_secs_f64();
    let made_by =
        hosts[0].docker(&["history", "--format", "{{.Comment}}", specs::IMAGE], Duration::from_secs(30))?;
    ensure!(made_by.contains("buildkit"), "BuildKit did not build {}: {made_by}", specs::IMAGE);
    let drill = "--yes -o json drill run kill-primary --service pg-main";
    let report: Value = serde_json::from_str(&step("muster drill run", || operator.run(drill))?)?;
    ensure!(report["passed"] == true && report["lost"] == 0, "the drill did not pass: {report}");

    let before = crate::scenarios::control_plane::recovery::all_starts(&hosts)?;
    step("platform create again changes nothing", || operator.run(&create))?;
    ensure!(
        crate::scenarios::control_plane::recovery::all_starts(&hosts)? == before,
        "containers were restarted"
    );
    operator.run("plan platform.yaml")?;
    let steps = operator.run("-o json upgrade --ssh")?;
    ensure!(steps.trim() == "[]", "a new platform needs an upgrade: {steps}");
    drop(builder);
    fresh(&cold)?;
    Ok(json!({ "apply_s": apply_s, "rto_ms": report["rto_ms"] }))
}

/// Each of these is found before the first host is changed.
fn refusals(operator: &Operator, hosts: &[Host], create: &str) -> Result<()> {
    let (first, last) = (&hosts[0], &hosts[2]);
    let twice = format!("platform create shop root@{} admin@{}", first.name(), first.address());
    operator.is_refused(&twice, "duplicate", &[])?;

    let rule =
        ["INPUT", "-p", "tcp", "--dport", "7400", "-j", "REJECT", "--reject-with", "icmp-host-prohibited"];
    exec(last, &[&["iptables", "-A"][..], &rule].concat())?;
    operator.is_refused(create, "ports", &["7400/tcp", "iptables -I INPUT -p tcp --dport 7400 -j ACCEPT"])?;
    exec(last, &[&["iptables", "-D"][..], &rule].concat())?;

    // Bytes 18 and 19 of an ELF file name its architecture; 22 is s390x.
    let agent = operator.muster.with_file_name("../lib/muster/muster-agent");
    let original = fs::read(&agent)?;
    fs::write(&agent, [&original[..18], &[22, 0], &original[20..]].concat())?;
    operator.is_refused(create, "architecture", &["s390x"])?;
    // From here on the installation has two architectures.
    let native = agent.with_file_name(muster_model::image::pin::native_architecture());
    fs::write(fresh(&native)?.join("muster-agent"), original)?;

    for host in hosts {
        ensure!(
            !has(host, "/run/muster-setup.lock")? && !has(host, "/usr/local/lib/muster/muster-agent")?,
            "{} was changed",
            host.name()
        );
    }
    Ok(())
}

/// Loads images into all hosts.
pub(crate) fn load(testbed: &Testbed, images: &[&str]) -> Result<()> {
    step("images onto the hosts", || {
        archives(testbed.config(), images)?.iter().try_for_each(|archive| testbed.load(archive))
    })
}

/// The operator is the user `admin` on the first host, with the binaries where `cargo install` puts them.
fn local(platform: &Platform) -> Result<Value> {
    let testbed = empty_testbed(platform)?;
    let hosts = step("three empty hosts", || testbed.up(3))?;
    let (own, binaries) = (&hosts[0], collect_binaries(&testbed)?);
    let install = "mkdir -p /home/admin/.cargo/bin /home/admin/.ssh && cp -L \"$0\"/* /home/admin/.cargo/bin/ && \
                   cd /home/admin/.ssh && cp \"$1/id\" id_ed25519 && cp \"$1/known_hosts\" . && chown -R admin: ..";
    let keys = testbed.ssh().config_file().with_file_name("");
    exec(own, &["sh", "-c", install, &binaries.to_string_lossy(), &keys.to_string_lossy()])?;
    let muster = |line: &str| {
        let line = format!("cd && .cargo/bin/muster {line}");
        let output = own.exec_within(&["runuser", "-u", "admin", "--", "sh", "-c", &line], COMMAND)?;
        ensure!(output.success(), "{line}: {}{}", output.stdout, output.stderr);
        Ok(output.stdout)
    };
    let status = || Ok::<PlatformView, anyhow::Error>(serde_json::from_str(&muster("-o json status")?)?);

    step("muster platform create --local", || muster("platform create --local"))?;
    require_size(&status()?, 1, 1)?;
    // A host has no route to the package mirrors, so it cannot build them.
    for archive in archives(testbed.config(), &["busybox", "etcd", "postgres-17"])? {
        own.docker(&["load", "-q", "-i", &archive.to_string_lossy()], COMMAND)?;
    }
    muster("init --profile standard > platform.yaml")?;
    step("muster apply", || muster("--yes apply platform.yaml"))?;
    let sum = muster("exec pg-main/1 -- psql -U postgres -h /run/postgresql -Atc 'select 40 + 2'")?;
    ensure!(sum.trim() == "42", "PostgreSQL responded {sum}");

    let (second, third) = (hosts[1].address(), hosts[2].address());
    step("muster host add", || muster(&format!("host add admin@{second},zone=b")))?;
    require_size(&status()?, 2, 1)?;
    let grow = format!("host add --coordinator admin@{second} root@{third},name=third");
    step("muster host add --coordinator", || muster(&grow))?;
    let status = status()?;
    require_size(&status, 3, 3)?;
    let mut placed: Vec<_> =
        status.hosts.iter().map(|host| (host.name.as_str(), host.zone.as_str())).collect();
    placed.retain(|(name, _)| *name != own.name());
    ensure!(
        placed.contains(&(hosts[1].name(), "b")) && placed.contains(&("third", "third")),
        "hosts: {placed:?}"
    );
    ensure!(
        status.services.iter().all(|one| one.health.word == HealthWord::Healthy),
        "{:?}",
        status.services
    );
    muster("upgrade --ssh")?;
    testbed.down(false, false)?;
    Ok(json!({}))
}

fn behind_jump_host(platform: &Platform) -> Result<Value> {
    let testbed = empty_testbed(platform)?;
    let hosts = step("a jump host and two empty hosts", || testbed.up(3))?;
    let mut operator = step("build and unpack the Debian package", || Operator::install(&testbed))?;
    let (jump, servers) = (hosts[0].name(), [hosts[1].name(), hosts[2].name()].join(" "));
    let machine = testbed.machine_address().to_string();
    for host in &hosts[1..] {
        exec(host, &["iptables", "-A", "INPUT", "-s", &machine, "-j", "DROP"])?;
    }
    let config = fs::read_to_string(testbed.ssh().config_file())?;
    fs::write(
        operator.home.join("ssh_config"),
        format!("{config}Host {servers}\n  User admin\n  ProxyJump root@{jump}\n"),
    )?;
    operator.environment = vec![("PATH".to_owned(), std::env::var("PATH")?)];

    let create = format!("platform create shop {servers} --ssh-config ssh_config");
    testbed.filter("udp dport 51820")?;
    step("the closed mesh port is named", || {
        operator.is_refused(&create, "ports", &["SSH tunnels", "51820/udp"])
    })?;
    testbed.heal()?;
    step("muster platform create", || operator.run(&create))?;
    require_size(&operator.status()?, 2, 1)?;
    operator.run("net check")?;
    testbed.down(false, false)?;
    Ok(json!({}))
}
