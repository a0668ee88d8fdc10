//! Locates the binaries under test: in `MUSTER_BIN_DIR`, or else built on first use with the tests' profile.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// `muster-coordinator`.
#[must_use]
pub fn coordinator() -> &'static Path {
    static FOUND: OnceLock<PathBuf> = OnceLock::new();
    FOUND.get_or_init(|| find("muster-coordinator"))
}

/// `muster`.
#[must_use]
pub fn cli() -> &'static Path {
    static FOUND: OnceLock<PathBuf> = OnceLock::new();
    FOUND.get_or_init(|| find("muster"))
}

/// The path of libfaketime, if it is installed.
#[must_use]
pub fn faketime() -> Option<PathBuf> {
    let folders = std::fs::read_dir("/usr/lib").ok()?;
    let libraries = folders.flatten().map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
    libraries.into_iter().find(|library| library.exists())
}

fn find(program: &str) -> PathBuf {
    if let Some(folder) = std::env::var_os("MUSTER_BIN_DIR") {
        return Path::new(&folder).join(program);
    }
    // <target>/<profile>/build/<package>/<hash>/out/<test>
    let test = std::env::current_exe().expect("a program knows where it is");
    let folder = test.ancestors().nth(5).expect("cargo puts tests five folders deep");
    let profile = match folder.file_name().and_then(|name| name.to_str()) {
        Some("debug") | None => "dev",
        Some(other) => other,
    };
    let target = folder.parent().expect("the profile's folder is in the target folder");
    // The same features and environment as in `cargo test` for the workspace, so that nothing is compiled a second time.
    let mut cargo = Command::new(env!("CARGO"));
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            cargo.env_remove(name);
        }
    }
    let built = cargo
        .args(["build", "--quiet", "--workspace", "--test", "real", "--bin", program, "--profile", profile])
        .arg("--target-dir")
        .arg(target)
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .status();
    assert!(built.is_ok_and(|status| status.success()), "{program} cannot be built");
    folder.join(program)
}
