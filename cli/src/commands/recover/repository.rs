//! Reads the backup repository without a platform: in a temporary container on this machine, or on the first server.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use muster_model::backup::{
    BackupError, CommandFailure, EXPORT_FORMAT, HexSecret, PlatformExport, RepositoryAccess, Source,
};
use muster_model::ids::Name;
use muster_model::image::reference::Reference;
use muster_model::image::release::Release;
use muster_model::spec::SECRET_LEN_MAX;
use muster_model::time::Timestamp;
use muster_proto::control::ImageBuild;
use muster_runtime::secret::Secret;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::app::App;
use crate::args::RecoverArgs;
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::images::{docker, recipes};
use crate::output::clean;
use crate::provision::board::Board;
use crate::provision::facts::Facts;
use crate::provision::payload::Payload;
use crate::provision::server::Server;
use crate::provision::{install, server};
use crate::ssh::destination::HostArgument;
use crate::ssh::remote::{Remote, quote};
use crate::terminal::without_echo;

const RECIPE: &str = "backup";
/// The container's output contains the secrets, so Docker must not log it. Nothing in it is written to a disk.
const RUN: &str = "run --rm --interactive --log-driver=none --network=host --read-only --cap-drop=ALL \
                   --security-opt=no-new-privileges --tmpfs=/muster:mode=1777,uid=9480 --tmpfs=/tmp:mode=1777 \
                   --tmpfs=/work:mode=1777,uid=9480";
const READER: [&str; 3] = ["python3", "-m", "muster_backup.recover"];

/// What the repository holds.
#[derive(Debug, Deserialize)]
pub struct Found {
    /// The id of the snapshot.
    pub snapshot: String,
    /// The ids of all platforms that have written to the repository.
    pub ancestors: Vec<String>,
    /// The snapshot's content.
    pub export: PlatformExport,
    /// For each service with a backup method.
    pub points: BTreeMap<Name, Point>,
    /// The fingerprints of its images that the repository holds.
    #[serde(default)]
    pub images: BTreeSet<String>,
}

/// The state to which a service can be restored.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Point {
    /// It has a usable backup.
    Found { source: Source, time: Timestamp },
    /// It has no backup.
    None,
    /// It has backups, but they cannot be read or do not cover the time.
    Unusable(BackupError),
}

/// The access key, the secret key and the passphrase.
pub fn credentials(console: &Console, args: &RecoverArgs) -> Result<[HexSecret; 3]> {
    Ok([
        credential(console, "access key", args.access_key_file.as_deref())?,
        credential(console, "secret key", args.secret_key_file.as_deref())?,
        credential(console, "passphrase", args.passphrase_file.as_deref())?,
    ])
}

fn credential(console: &Console, what: &str, file: Option<&Path>) -> Result<HexSecret> {
    let variable = format!("MUSTER_BACKUP_{}", what.to_uppercase().replace(' ', "_"));
    let value = Secret::new(match (file, std::env::var(&variable)) {
        (Some(file), _) => read_file(file)?,
        (None, Ok(value)) => value.into_bytes(),
        (None, Err(_)) if console.can_ask => {
            without_echo(|| console.ask_line(&format!("The repository's {what}: ")))??.into_bytes()
        }
        (None, Err(_)) => Vec::new(),
    });
    let value = value.expose().trim_ascii();
    if value.is_empty() || value.len() > SECRET_LEN_MAX {
        let message = format!("the {what} is missing, or longer than {} KiB", SECRET_LEN_MAX / 1024);
        let hint = format!("pass --{}-file FILE, set {variable}, or use a terminal", what.replace(' ', "-"));
        return Err(Failure::new(Exit::Usage, message).hint(hint).into());
    }
    Ok(HexSecret::new(value))
}

/// At most one byte more than a secret may have.
pub fn read_file(path: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path)
        .and_then(|file| file.take(SECRET_LEN_MAX as u64 + 1).read_to_end(&mut bytes));
    read.with_context(|| format!("cannot read {}", path.display()))?;
    Ok(bytes)
}

/// Checks the keys and the passphrase, and reads the snapshot and the recovery points.
pub async fn read(app: &App, args: &RecoverArgs, access: &RepositoryAccess) -> Result<Found> {
    let request =
        Secret::new(json!({ "access": access, "at": args.at, "snapshot": args.snapshot }).to_string());
    let recipe = recipes::named(RECIPE)?;
    // Without --pull=never, Docker would look for Muster's image on Docker Hub.
    let image =
        args.image.as_deref().map_or_else(|| ["--pull=never", recipe.image()], |own| ["--pull=missing", own]);
    let argv: Vec<&str> = RUN.split_whitespace().chain(image).chain(READER).collect();
    let output = if !args.read_on_server && docker::architecture().await.is_some() {
        if args.image.is_none() && !has_image(recipe.image()).await? && !pull_here(recipe.image()).await {
            app.console.note(format!("Building {} with this machine's Docker", recipe.image()));
            docker::build(&app.console, recipe, &ImageBuild::default()).await?;
        }
        app.console.note("Reading the repository");
        run_here(&argv, request.expose()).await?
    } else {
        let Server { remote, facts, .. } = server_with_docker(app, args).await?;
        if args.image.is_none() {
            build_on(&remote, &facts, &app.console, recipe).await?;
        }
        app.console.note(format!("Reading the repository from {}", remote.label()));
        let script = argv.iter().fold("docker".to_owned(), |line, word| format!("{line} {}", quote(word)));
        remote.run_with_input("read the repository", &script, request.expose().as_bytes()).await?
    };
    decode(Secret::new(output).expose())
}

async fn has_image(image: &str) -> Result<bool> {
    Ok(Command::new("docker").args(["image", "inspect", image]).output().await?.status.success())
}

/// The script that gets a release's image under its usual name; absent in other builds.
fn pull_script(image: &str) -> Option<String> {
    let (repository, tag) = Release::current()?.locate(&Reference::parse(image))?;
    let source = quote(&format!("{repository}:{tag}"));
    Some(format!("docker pull {source} && docker tag {source} {image}"))
}

async fn pull_here(image: &str) -> bool {
    let Some(script) = pull_script(image) else { return false };
    Command::new("sh").args(["-c", &script]).output().await.is_ok_and(|output| output.status.success())
}

async fn run_here(argv: &[&str], request: &str) -> Result<String> {
    let mut docker = Command::new("docker");
    docker.args(argv).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = docker.spawn().context("cannot run `docker`")?;
    let mut input = child.stdin.take().context("cannot run `docker`")?;
    // A container that does not start closes the pipe, and Docker explains why.
    let send = async move { input.write_all(request.as_bytes()).await.ok() };
    let output = tokio::join!(send, child.wait_with_output()).1?;
    let errors = String::from_utf8_lossy(&output.stderr);
    let last = clean(errors.lines().find(|line| !line.is_empty()).unwrap_or_default());
    ensure!(output.status.success(), "cannot read the repository with this machine's Docker: {last}");
    Ok(String::from_utf8(output.stdout)?)
}

async fn server_with_docker(app: &App, args: &RecoverArgs) -> Result<Server> {
    let local = args.local.clone().map(|overrides| HostArgument { destination: None, overrides });
    let Some(host) = local.or_else(|| args.hosts.first().cloned()) else {
        let failure =
            Failure::new(Exit::Usage, "reading the repository needs Docker on this machine, or a server");
        return Err(failure.hint("name the servers, also if they are a platform already").into());
    };
    let hosts = [host];
    let inspected = server::inspect(&hosts, args.setup.ssh.ssh_config.as_deref(), &app.console).await?;
    let server = server::identify(&hosts, inspected, &[]).await?.pop().context("no server")?;
    if !server.facts.tools.contains("docker") {
        let label = server.remote.label();
        if args.setup.check {
            let message = format!("reading the repository needs Docker on this machine or on {label}");
            return Err(Failure::new(Exit::Refused, message).hint("install it, or omit --check").into());
        }
        app.confirm(
            crate::ask::Risk::Disruptive,
            &format!("Install Docker on {label} to read the repository?"),
        )?;
        install::prepare(&server, &Payload::read()?, &Board::new(&app.console)).await?;
    }
    Ok(server)
}

async fn build_on(remote: &Remote, facts: &Facts, console: &Console, recipe: &recipes::Recipe) -> Result<()> {
    let image = recipe.image();
    if !remote.run("list images", &format!("docker images --quiet {image}")).await?.trim().is_empty() {
        return Ok(());
    }
    if let Some(script) = pull_script(image)
        && remote.run("pull the image", &script).await.is_ok()
    {
        return Ok(());
    }
    console.note(format!("Building {image} on {}", remote.label()));
    let mut context = Vec::new();
    let architecture = facts.architecture.map(|found| found.to_string()).unwrap_or_default();
    recipe.context(&architecture)?.read_to_end(&mut context)?;
    let script = format!("docker build --network host --force-rm --tag {image} - >&2");
    remote.run_with_input(&format!("build {image}"), &script, &context).await.map(drop)
}

/// No error quotes the output, which contains the secrets.
fn decode(output: &str) -> Result<Found> {
    let value: Value = serde_json::from_str(output).ok().context("the image did not return a result")?;
    if let Ok(CommandFailure { error }) = CommandFailure::deserialize(&value) {
        return Err(refusal(&error).into());
    }
    let is_known =
        value["export"]["format"].as_u64().is_some_and(|format| format <= u64::from(EXPORT_FORMAT));
    Found::deserialize(&value).ok().filter(|_| is_known).ok_or_else(|| {
        let version = clean(value["export"]["version"].as_str().unwrap_or("unknown"));
        let failure = Failure::new(Exit::Refused, format!("cannot read this snapshot of Muster {version}"));
        failure.code("snapshot-too-new").hint("install that version of Muster or a later one").into()
    })
}

/// The container's hints name the spec's fields and secrets; here they are options.
fn refusal(error: &BackupError) -> Failure {
    let hint = match error.code.as_str() {
        "wrong-passphrase" => "it is the last value of the platform's secret `backup-passphrase`",
        "repository-denied" => "check the access key, the secret key and the bucket's policy",
        "repository-certificate" => "for a private CA, pass its certificate with --ca-file",
        "wrong-region" => "pass --region, and use that region's endpoint in --repository",
        "bucket-not-found" => "check --repository",
        "repository-unreachable" => {
            "check --repository; if only the servers can reach it, pass --read-on-server"
        }
        "tool-failed" | "internal-error" => "run the command again; restic alone can also read the snapshots",
        _ => &error.hint,
    };
    let message = format!("{}; nothing was changed", clean(&error.message));
    Failure::new(Exit::Error, message).code(clean(&error.code)).hint(clean(hint))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit;

    #[test]
    fn errors_have_codes_and_never_quote_the_snapshot() {
        let wrong = decode(r#"{"error": {"code": "wrong-passphrase", "message": "m", "hint": "h"}}"#);
        assert_eq!(exit::code(&wrong.unwrap_err()), "wrong-passphrase");
        let newer =
            decode(r#"{"export": {"format": 2, "version": "9.0.0", "secrets": "hunter2"}}"#).unwrap_err();
        assert_eq!(exit::code(&newer), "snapshot-too-new");
        assert!(exit::describe(&newer).contains("9.0.0") && !format!("{newer:?}").contains("hunter2"));
    }

    #[test]
    fn a_service_without_a_backup_has_no_point() {
        assert_eq!(serde_json::from_str::<Point>(r#"{"none": null}"#).unwrap(), Point::None);
    }
}
