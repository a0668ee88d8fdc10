//! The binaries of earlier versions, which are built from the Git history on first use.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};

use crate::suite::Skipped;

/// The exit code of `tests/scenarios/earlier` in a shallow clone.
const NO_HISTORY: i32 = 77;

/// The directory with the binaries of a version that `tests/scenarios/earlier` knows. Its name is the commit.
pub fn binaries(version: &str) -> Result<PathBuf> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/earlier");
    let output = Command::new(script).arg(version).stderr(Stdio::inherit()).output()?;
    ensure!(output.status.code() != Some(NO_HISTORY), Skipped("this clone lacks the Git history"));
    ensure!(output.status.success(), "the binaries of {version} could not be built");
    Ok(String::from_utf8(output.stdout)?.trim_end().into())
}

pub fn commit(version: &str) -> Result<String> {
    Ok(binaries(version)?.file_name().unwrap_or_default().to_string_lossy().into_owned())
}
