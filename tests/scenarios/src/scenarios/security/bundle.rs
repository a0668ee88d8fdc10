//! Plants secrets of every kind, and searches the archive of `muster doctor --bundle` for them.

use std::fs::{self, File};
use std::io::Read as _;

use anyhow::{Result, ensure};
use flate2::read::GzDecoder;
use serde_json::{Value, json};

use super::secret_leaks::of_hosts;
use crate::clock::wait;
use crate::needles::{Needles, parts};
use crate::platform::Platform;
use crate::scenarios::backups::commands::SOON;
use crate::scenarios::backups::repository::Repository;
use crate::scenarios::install::provision::succeeded;

/// Each planted value contains it.
const MARK: &str = "planted-secret";

/// `spec` is the tutorial's.
pub fn has_no_secret(platform: &Platform, repository: &Repository, spec: &str) -> Result<()> {
    let directory = tempfile::tempdir()?;
    plant(platform, spec)?;
    let mut secrets = of_hosts(platform)?;
    // The access key of the tests is an ordinary word.
    secrets.retain(|(name, _)| !name.ends_with("backup-access-key"));
    secrets.push((MARK.to_owned(), MARK.into()));
    for name in ["secret-key", "passphrase"] {
        secrets.push((name.to_owned(), fs::read_to_string(repository.file(name))?.trim().into()));
    }
    let context: Value =
        serde_json::from_slice(&fs::read(platform.testbed.config().dir.join("operator.context.json"))?)?;
    let keys = context
        .as_object()
        .into_iter()
        .flatten()
        .filter_map(|(_, it)| it.as_str().filter(|text| text.contains("PRIVATE KEY")));
    secrets.extend(
        keys.flat_map(|key| parts(key.as_bytes())).map(|part| ("the operator's key".to_owned(), part)),
    );
    let needles = Needles::new(&secrets)?;
    wait("the app's log in the status", SOON, || {
        ensure!(
            !needles.within(platform.cli.run(&["-o", "json", "status"])?.as_bytes())?.0.is_empty(),
            "nothing is found"
        );
        Ok(())
    })?;
    let search = |name: &str, expected: &[&str]| {
        let (file, mut text) = (directory.path().join(name), String::new());
        succeeded(
            platform
                .cli
                .command(&["doctor", "--bundle"])
                .arg(&file)
                .env("PATH", platform.testbed.ssh().path()),
        )?;
        GzDecoder::new(File::open(file)?).read_to_string(&mut text)?;
        ensure!(
            expected.iter().all(|part| text.contains(part)),
            "{name}: the bundle lacks one of {expected:?}"
        );
        let (found, _) = needles.within(text.as_bytes())?;
        ensure!(found.is_empty(), "{name}: the bundle has {found:?}");
        Ok(())
    };
    let hosts = platform.hosts()?;
    search("quorum", &["hosts/h3.txt", "events.json", "\"exit_code\": 7"])?;
    hosts[..2].iter().try_for_each(|host| host.unit_stop("muster-coordinator"))?;
    search("no-quorum", &["hosts/h1.txt", "reachable_hosts", "\"exit_code\": 7"])?;
    hosts[2].unit_stop("muster-coordinator")?;
    search("no-coordinator", &["muster-leaky-1", "the coordinators' state is missing"])?;
    hosts.iter().try_for_each(|host| host.unit_start("muster-coordinator"))?;
    wait("a quorum", SOON, || platform.status())?;
    platform.cli.run(&["--yes", "service", "remove", "leaky", "--destroy-data"]).map(drop)
}

/// Adds a receiver that fails, a registry login, and an app that prints its secrets and crashes.
fn plant(platform: &Platform, spec: &str) -> Result<()> {
    let app = json!({
        "kind": "app", "image": "muster/busybox:1.35", "networks": ["dbnet"], "uses": [{ "service": "db", "database": "leaky" }],
        "command": ["sh", "-c", "cat /key; echo $0 $COLOR; echo $OUTSIDE $MADE | base64; echo $URL | base64; exit 7", format!("{MARK}-argument")],
        "env": { "COLOR": format!("{MARK}-literal"), "OUTSIDE": "${secret:outside}", "MADE": "${secret:django-key}", "URL": "${uses:db.url}" },
        "files": [{ "path": "/key", "content": format!("{MARK}-file\n") }],
    });
    let spec = spec.replacen(
        "\nsecrets:\n",
        &format!("\n  leaky: {app}\nsecrets:\n  outside: {{ external: true }}\n"),
        1,
    ) + "notify: { hook: { kind: webhook, secret: hook } }\n";
    let host = platform.hosts()?[0].address();
    for (name, value) in
        [("outside", format!("{MARK}-external")), ("hook", format!("http://{host}:9/{MARK}-url"))]
    {
        let file = platform.write_spec("secret", &value)?;
        succeeded(platform.cli.command(&["--yes", "secret", "set", name, "--from-file"]).arg(file))?;
    }
    let password = format!("{MARK}-registry");
    let registry = platform.testbed.registry(5001, Some(("ci", &password)))?;
    let mut login = platform.cli.command(&["registry", "login", &registry.address(), "--username", "ci"]);
    succeeded(login.stdin(File::open(platform.write_spec("secret", &password)?)?))?;
    registry.stop()?;
    succeeded(
        platform.cli.command(&["--yes", "apply", "--detach"]).arg(platform.write_spec("leaky.yaml", &spec)?),
    )?;
    ensure!(platform.cli.run(&["notify", "test"]).is_err(), "the receiver works");
    Ok(())
}
