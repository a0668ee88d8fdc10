//! Hosts as an earlier release left them: with its binaries, and with images from its own recipes.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use super::provision::{checkout, succeeded};
use super::upgrade::install_release;
use crate::clock::step;
use crate::platform::Platform;
use crate::releases;

const LOAD: Duration = Duration::from_secs(600);

/// Installs the release on empty hosts. Its builds of `images` replace the current ones that have the same tag.
pub fn install_with_images(platform: &Platform, version: &str, images: &str) -> Result<Platform> {
    let archives = step("the release's images", || build(platform, &releases::commit(version)?, images))?;
    platform.testbed.seed(&Vec::from_iter(archives.lines().map(Path::new)))?;
    let released = install_release(platform, &releases::binaries(version)?)?;
    for host in released.hosts()? {
        archives
            .lines()
            .try_for_each(|archive| host.docker(&["load", "--input", archive], LOAD).map(drop))?;
    }
    Ok(released)
}

/// Returns the paths of the archives, one on each line.
fn build(platform: &Platform, commit: &str, images: &str) -> Result<String> {
    let source = tempfile::tempdir()?;
    let unpack = format!("git archive {commit} deploy/images tests/images | tar -x -C \"$0\"");
    succeeded(Command::new("sh").args(["-c", &unpack]).arg(source.path()).current_dir(checkout()?))?;
    // Other tests run the builder's images by these names.
    let script = source.path().join("tests/images/build");
    fs::write(&script, fs::read_to_string(&script)?.replace("muster-cache/", "muster-released/"))?;
    let mut build = Command::new(script);
    build.arg("--archives").args(images.split(' ')).env("MUSTER_CACHE", &platform.testbed.config().cache_dir);
    succeeded(build.env("MUSTER_BIN_DIR", &platform.testbed.config().bin_dir))
}
