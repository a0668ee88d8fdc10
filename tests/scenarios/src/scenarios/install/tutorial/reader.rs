//! The reader's machine: the Debian package, a copy of the example app, a Docker Engine, and a shell that runs the page's blocks in order.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use muster_testbed::{Builder, Testbed};
use tempfile::TempDir;

use super::page::Block;
use crate::clock::step;
use crate::scenarios::install::provision::{Operator, checkout, succeeded};

const EXAMPLE: &str = "deploy/examples/notes/.";
/// Answers the prompts, for which there is no terminal.
const PRELUDE: &str = r#"muster() { "$INSTALLED_MUSTER" --yes "$@"; }"#;

pub struct Reader {
    blocks: VecDeque<Block>,
    builder: Builder,
    muster: PathBuf,
    path: OsString,
    home: TempDir,
    project: TempDir,
}

impl Reader {
    pub fn new(testbed: &Testbed, blocks: VecDeque<Block>) -> Result<Self> {
        let (builder, project) = (Builder::start(testbed.config())?, tempfile::tempdir()?);
        succeeded(Command::new("cp").arg("-r").arg(checkout()?.join(EXAMPLE)).arg(project.path()))?;
        // The `base` stage needs Docker Hub.
        let dockerfile = fs::read_to_string(project.path().join("Dockerfile"))?;
        let (_, stage) =
            dockerfile.split_once("\nFROM base\n").context("the Dockerfile has no base stage")?;
        fs::write(
            project.path().join("Dockerfile"),
            format!("FROM {}\n{stage}", builder.image_id(testbed.config(), "django")?),
        )?;
        let (muster, home) = (Operator::install(testbed)?.muster, tempfile::tempdir()?);
        Ok(Self { blocks, builder, muster, path: testbed.ssh().path(), home, project })
    }

    /// A file in the directory in which the commands run.
    pub fn file(&self, name: &str) -> PathBuf {
        self.project.path().join(name)
    }

    /// Puts a directory at the front of the PATH.
    pub fn prefer_programs_of(&mut self, directory: &Path) {
        self.path = [directory.as_os_str(), ":".as_ref(), &self.path].into_iter().collect();
    }

    pub fn context(&self) -> PathBuf {
        self.home.path().join(".config/muster/contexts/shop.json")
    }

    /// Stands in for DNS and the public CAs: curl connects to this gateway whatever the URL names.
    pub fn resolve_to(&self, gateway: Ipv4Addr, root: &Path) -> Result<()> {
        let options =
            format!("connect-to = \"::{gateway}:\"\ncacert = \"{}\"\nmax-time = 30\n", root.display());
        Ok(fs::write(self.home.path().join(".curlrc"), options)?)
    }

    /// Runs the next block, which must be under this heading, and returns its standard output.
    pub fn follow(&mut self, heading: &str) -> Result<String> {
        let block = self.blocks.pop_front().with_context(|| format!("no block is left for `{heading}`"))?;
        ensure!(block.heading.ends_with(heading), "expected `{heading}`, found `{}`", block.heading);
        if !block.yaml.is_empty() {
            OpenOptions::new()
                .append(true)
                .open(self.file("platform.yaml"))?
                .write_all(block.yaml.as_bytes())?;
        }
        step(&block.heading, || succeeded(&mut self.shell(&block.script)))
    }

    /// Omits the blocks before this heading.
    pub fn skip_to(&mut self, heading: &str) {
        while self.blocks.pop_front_if(|block| !block.heading.ends_with(heading)).is_some() {}
    }

    pub fn shell(&self, script: &str) -> Command {
        let mut shell = Command::new("bash");
        shell.args(["-euxo", "pipefail", "-c"]).arg(format!("{PRELUDE}\n{script}"));
        shell.current_dir(self.project.path()).env_clear().envs(self.builder.environment().iter().cloned());
        shell.env("PATH", &self.path).env("HOME", self.home.path());
        shell.env("INSTALLED_MUSTER", &self.muster);
        shell
    }

    /// Fails if a block was not run.
    pub fn finish(self) -> Result<()> {
        let left: Vec<&str> = self.blocks.iter().map(|block| block.script.as_str()).collect();
        ensure!(left.is_empty(), "these blocks were not run: {left:?}");
        Ok(())
    }
}
