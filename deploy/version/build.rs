//! Build script of the four binaries: sets `MUSTER_COMMIT`, which `--version` prints.
//!
//! The value is the variable `MUSTER_COMMIT` if it is set, else the commit recorded by `git archive`, else the
//! checkout's `HEAD`, else `unknown`. The script watches the binary's sources instead of `HEAD`, so a commit that
//! does not touch a binary does not rebuild it, and the binary keeps naming the commit it was compiled from.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// Replaced with the commit hash by `git archive` (see `.gitattributes`).
const ARCHIVED: &str = "$Format:%H$";

const SHORT_HASH_LEN: usize = 7;

/// Public because the agent's build script calls it.
pub fn main() {
    println!("cargo::rerun-if-env-changed=MUSTER_COMMIT");
    let stated = env::var("MUSTER_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = stated.unwrap_or_else(|| {
        let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
        let root = package.ancestors().find(|dir| dir.join("Cargo.lock").exists()).unwrap_or(&package);
        watch_sources(&package, root);
        short_hash(ARCHIVED).or_else(|| checked_out(root)).unwrap_or_else(|| "unknown".to_owned())
    });
    println!("cargo::rustc-env=MUSTER_COMMIT={commit}");
}

/// Reruns this script when the package or one of the workspace crates it links changes.
fn watch_sources(package: &Path, root: &Path) {
    let manifest = fs::read_to_string(package.join("Cargo.toml")).unwrap_or_default();
    let dependencies = manifest.split("[dev-dependencies]").next().unwrap_or_default();
    let crates = [
        ("muster-model", "common/model"),
        ("muster-runtime", "common/runtime"),
        ("muster-spec", "common/spec"),
        ("muster-proto", "proto"),
        ("muster-core", "coordinator/core/src"),
        ("muster-core", "coordinator/kinds/src"),
        ("muster-core", "coordinator/state/src"),
        ("muster-consensus", "coordinator/consensus/src"),
    ];
    let linked = crates.iter().filter(|(name, _)| dependencies.contains(name)).map(|(_, dir)| root.join(dir));
    for path in linked.chain([package.join("src"), root.join("Cargo.lock")]) {
        println!("cargo::rerun-if-changed={}", path.display());
    }
}

/// `HEAD` of the checkout at `root`. An archive unpacked inside another repository must not report that one's.
fn checked_out(root: &Path) -> Option<String> {
    let git_dir = root.join(".git");
    if !git_dir.exists() {
        return None;
    }
    let output = Command::new("git").arg("-C").arg(root).args(["rev-parse", "HEAD"]).output().ok();
    output.and_then(|output| short_hash(&String::from_utf8_lossy(&output.stdout))).or_else(|| {
        // `cargo install --git` works without the git command.
        let head = fs::read_to_string(git_dir.join("HEAD")).ok()?;
        match head.trim().strip_prefix("ref: ") {
            Some(branch) => short_hash(&fs::read_to_string(git_dir.join(branch)).ok()?),
            None => short_hash(&head),
        }
    })
}

fn short_hash(text: &str) -> Option<String> {
    let hash = text.trim();
    let is_hash = hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    hash.get(..SHORT_HASH_LEN).filter(|_| is_hash).map(str::to_owned)
}
