//! The operator's Docker and the image archives, both provided by the scripts in tests/images.

use std::io::{BufRead, BufReader};
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::config::{Config, image_script};

/// Prints the engine's environment and an empty line, then keeps the engine in use until standard input closes.
const HOLD: &str =
    "env | grep -E '^(DOCKER_(HOST|BUILDKIT)|DEBIAN_(SECURITY_)?MIRROR|PIP_INDEX_URL|GOPROXY)='; echo; cat";
/// The maker's plugin from conda-forge. Debian 12 has none.
const BUILDX: &str = "docker-buildx=0.34.1";

/// A private Docker Engine on this machine that reaches the package mirrors but no public registry. It runs at least
/// until this value is dropped; its layer cache is permanent and shared with other testbeds.
pub struct Builder {
    holder: Child,
    environment: Vec<(String, String)>,
}

impl Builder {
    /// The base images of all recipes.
    pub const BASES: [&str; 3] = ["debian:12-slim", "debian:13-slim", "golang:1"];

    /// Starts the engine with stand-ins for `BASES`, which the first use bootstraps from packages.
    pub fn start(config: &Config) -> Result<Self> {
        let mut command = Command::new(image_script("builder"));
        command.args(["run", "sh", "-c", HOLD]).env("MUSTER_CACHE", &config.cache_dir);
        command.env("MUSTER_TB_NET", format!("{}.{}", config.net[0], config.net[1]));
        let mut holder =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context("starting the builder")?;
        let lines = BufReader::new(holder.stdout.take().context("no output")?).lines().map_while(Result::ok);
        let pair = |line: String| line.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
        let builder = Self { environment: lines.map_while(pair).collect(), holder };
        ensure!(!builder.environment.is_empty(), "tests/images/builder failed; its messages are above");
        Ok(builder)
    }

    /// DOCKER_HOST, and the mirrors under the names of their build arguments.
    pub fn environment(&self) -> &[(String, String)] {
        &self.environment
    }

    /// The variables that make `docker build` use BuildKit instead of the classic builder. Installs buildx if necessary.
    pub fn buildkit(config: &Config) -> Result<[(String, String); 2]> {
        let prefix = config.cache_dir.join(BUILDX.replace('=', "-"));
        if !prefix.exists() {
            let options = "create --yes --quiet --no-deps --override-channels --channel conda-forge --prefix";
            let status =
                Command::new("micromamba").args(options.split(' ')).arg(&prefix).arg(BUILDX).status();
            ensure!(status.context("running micromamba")?.success(), "{BUILDX} was not installed");
        }
        if !prefix.join("cli-plugins").exists() {
            symlink("bin", prefix.join("cli-plugins"))?;
        }
        Ok([("DOCKER_BUILDKIT".into(), "1".into()), ("DOCKER_CONFIG".into(), prefix.display().to_string())])
    }

    /// The mirrors, for `images.build_args`.
    pub fn build_args(&self) -> serde_json::Value {
        self.environment
            .iter()
            .filter(|(name, value)| !name.starts_with("DOCKER_") && !value.is_empty())
            .cloned()
            .collect()
    }

    /// The ID of a test image in this engine, for a `FROM` line. Unlike a name, an ID is never pulled.
    pub fn image_id(&self, config: &Config, name: &str) -> Result<String> {
        archives(config, &[name])?;
        let output = self
            .docker_command(&["image", "inspect", "--format", "{{.Id}}", &format!("muster-cache/{name}")])
            .output()?;
        ensure!(output.status.success(), "the builder has no image {name}");
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// The `docker` client against this engine.
    pub fn docker_command<S: AsRef<str>>(&self, arguments: &[S]) -> Command {
        let mut command = Command::new("docker");
        command.envs(self.environment.iter().cloned()).args(arguments.iter().map(AsRef::as_ref));
        command
    }
}

impl Drop for Builder {
    fn drop(&mut self) {
        // Waiting closes standard input first, which ends the holder.
        let _ = self.holder.wait();
    }
}

/// The archives of images by their directory names in deploy/images and tests/images; builds those not in the cache.
pub fn archives(config: &Config, names: &[&str]) -> Result<Vec<PathBuf>> {
    let mut command = Command::new(image_script("build"));
    command
        .arg("--archives")
        .args(names)
        .env("MUSTER_CACHE", &config.cache_dir)
        .env("MUSTER_BIN_DIR", &config.bin_dir);
    let output = command.stderr(Stdio::inherit()).output().context("starting tests/images/build")?;
    ensure!(output.status.success(), "tests/images/build failed; its messages are above");
    Ok(String::from_utf8_lossy(&output.stdout).lines().map(PathBuf::from).collect())
}
