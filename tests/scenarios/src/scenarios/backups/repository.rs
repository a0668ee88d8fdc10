//! The backup repository: an S3 server with TLS that listens only on the testbed's network, and outlives its hosts.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::spec::{BACKUP_ACCESS_KEY, BACKUP_PASSPHRASE, BACKUP_SECRET_KEY};
use tempfile::TempDir;

use crate::clock::wait;
use crate::platform::Platform;
use crate::specs;

const BUCKET: &str = "backups";
const PATH: &str = "test";

/// The server. It ends and its data is deleted when this is dropped.
pub struct Repository {
    dir: TempDir,
    script: PathBuf,
    address: SocketAddr,
    server: Option<Child>,
    /// Receives an entry for each request.
    audit: Option<SocketAddr>,
}

impl Repository {
    /// Starts it with an empty bucket.
    pub fn start(platform: &Platform) -> Result<Self> {
        Self::start_with_audit(platform, None)
    }

    /// The same, with a webhook for MinIO's audit log.
    pub fn start_with_audit(platform: &Platform, audit: Option<SocketAddr>) -> Result<Self> {
        let address = TcpListener::bind((platform.testbed.machine_address(), 0))?.local_addr()?;
        let dir = tempfile::Builder::new().prefix("muster-repository-").tempdir_in("/var/tmp")?;
        fs::write(dir.path().join("passphrase"), "correct horse battery staple")?;
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../programs/backup/repository");
        let mut repository = Self { dir, script, address, server: None, audit };
        repository.resume()?;
        Ok(repository)
    }

    /// Starts the server on its existing data.
    pub fn resume(&mut self) -> Result<()> {
        let log = File::create(self.file("server.log"))?;
        let mut command = Command::new(&self.script);
        command.arg(self.dir.path()).args([self.address.ip().to_string(), self.address.port().to_string()]);
        if let Some(audit) = self.audit {
            command.env("MINIO_AUDIT_WEBHOOK_ENABLE", "on").env("NO_PROXY", "*");
            command.env("MINIO_AUDIT_WEBHOOK_ENDPOINT", format!("http://{audit}/"));
        }
        self.server = Some(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?);
        wait("the repository responds", Duration::from_secs(180), || {
            let mut curl = Command::new("curl");
            curl.args(["-fsS", "--noproxy", "*", "--cacert"]).arg(self.file("ca.pem"));
            let out = curl.arg(format!("https://{}/minio/health/cluster", self.address)).output()?;
            ensure!(out.status.success(), "{}", fs::read_to_string(self.file("server.log"))?);
            Ok(())
        })
    }

    /// Kills the server, and keeps its data.
    pub fn stop(&mut self) {
        if let Some(mut server) = self.server.take() {
            let _ = server.kill().and_then(|()| server.wait());
        }
    }

    /// One of `ca.pem`, `access-key`, `secret-key` and `passphrase`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The value of `backup.repository`.
    pub fn url(&self) -> String {
        format!("https://{}/{BUCKET}/{PATH}", self.address)
    }

    /// The spec's `backup:` section, with further lines such as `verify: never`.
    pub fn section(&self, settings: &[&str]) -> Result<String> {
        let ca = serde_json::to_string(&fs::read_to_string(self.file("ca.pem"))?)?;
        let settings: String = settings.iter().map(|line| format!("  {line}\n")).collect();
        Ok(format!("backup:\n  repository: {}\n  ca: {ca}\n{settings}", self.url()))
    }

    /// A spec with these services, which are backed up here.
    pub fn spec(&self, platform: &Platform, settings: &[&str], services: &[String]) -> Result<String> {
        Ok(specs::platform(&platform.settings, services) + &self.section(settings)?)
    }

    /// Sets the repository's keys and the passphrase.
    pub fn set_secrets(&self, platform: &Platform) -> Result<()> {
        let files = [
            (BACKUP_ACCESS_KEY, "access-key"),
            (BACKUP_SECRET_KEY, "secret-key"),
            (BACKUP_PASSPHRASE, "passphrase"),
        ];
        files.into_iter().try_for_each(|(secret, file)| {
            let file = self.file(file);
            platform
                .cli
                .run(&["--yes", "secret", "set", secret, "--from-file", &file.to_string_lossy()])
                .map(drop)
        })
    }

    /// Sets the secrets, and applies [`Self::spec`].
    pub fn apply(&self, platform: &Platform, settings: &[&str], services: &[String]) -> Result<String> {
        self.set_secrets(platform)?;
        platform.apply(&self.spec(platform, settings, services)?)
    }

    /// Runs rclone, in which the platform's path in the bucket is `repository:`.
    pub fn rclone(&self, arguments: &[&str]) -> Result<Vec<u8>> {
        let (key, secret) =
            (fs::read_to_string(self.file("access-key"))?, fs::read_to_string(self.file("secret-key"))?);
        let config = format!(
            "[s3]\ntype = s3\nprovider = Minio\nendpoint = https://{}\naccess_key_id = {key}\nsecret_access_key = {secret}\n\
             no_check_bucket = true\n[repository]\ntype = alias\nremote = s3:{BUCKET}/{PATH}\n",
            self.address
        );
        fs::write(self.file("rclone.conf"), config)?;
        let mut command = Command::new("rclone");
        command
            .env_clear()
            .arg("--config")
            .arg(self.file("rclone.conf"))
            .arg("--ca-cert")
            .arg(self.file("ca.pem"));
        let out = command.args(arguments).output().context("starting rclone")?;
        ensure!(out.status.success(), "rclone {arguments:?}: {}", String::from_utf8_lossy(&out.stderr));
        Ok(out.stdout)
    }

    /// The objects below a path such as `services/db`, with their sizes, largest first.
    pub fn objects(&self, below: &str) -> Result<Vec<(u64, String)>> {
        let listing =
            self.rclone(&["lsf", "-R", "--files-only", "--format=sp", &format!("repository:{below}")])?;
        let parse = |line: &str| {
            let (size, path) = line.split_once(';')?;
            Some((size.parse().ok()?, format!("{below}/{path}")))
        };
        let mut objects: Vec<(u64, String)> = String::from_utf8(listing)?.lines().filter_map(parse).collect();
        objects.sort_by(|a, b| b.cmp(a));
        Ok(objects)
    }

    /// Inverts one byte in the middle of the largest object below a path whose name contains `part`.
    pub fn damage(&self, below: &str, part: &str) -> Result<String> {
        let found = self.objects(below)?.into_iter().find(|(_, path)| path.contains(part));
        let (_, path) = found.with_context(|| format!("no object below {below} has `{part}` in its name"))?;
        let (remote, copy) = (format!("repository:{path}"), self.file("damaged"));
        let mut content = self.rclone(&["cat", &remote])?;
        let middle = content.len() / 2;
        content[middle] = !content[middle];
        fs::write(&copy, content)?;
        self.rclone(&["copyto", "--ignore-times", &copy.to_string_lossy(), &remote])?;
        Ok(path)
    }
}

impl Drop for Repository {
    fn drop(&mut self) {
        self.stop();
    }
}
