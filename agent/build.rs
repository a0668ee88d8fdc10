//! Build script of the agent: sets the version like the other binaries, and compiles the launcher that the agent embeds.

#[path = "../deploy/version/build.rs"]
mod version;

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

/// Static, so that it runs in any image, and small, because it is part of the agent.
const CODEGEN: [&str; 6] =
    ["target-feature=+crt-static", "opt-level=s", "panic=abort", "strip=symbols", "lto", "codegen-units=1"];

fn main() {
    version::main();
    println!("cargo::rerun-if-changed=launcher");
    let mut rustc = Command::new(variable("RUSTC"));
    rustc.args(["launcher/main.rs", "--edition=2024", "--crate-name=muster_launcher"]);
    rustc.arg("--target").arg(setting("MUSTER_LAUNCHER_TARGET").unwrap_or_else(|| variable("TARGET")));
    rustc.arg("-o").arg(PathBuf::from(variable("OUT_DIR")).join("launcher"));
    for option in CODEGEN.map(str::to_owned).into_iter().chain(linker_options()) {
        rustc.arg("-C").arg(option);
    }
    assert!(
        rustc.status().expect("cannot run rustc").success(),
        "cannot build the launcher; it needs the static C library (libc6-dev on Debian, glibc-static on Fedora)"
    );
}

fn variable(name: &str) -> OsString {
    env::var_os(name).unwrap_or_else(|| panic!("cargo did not set {name}"))
}

/// `deploy/cross-build.sh` sets these variables, because its linker for the agent cannot link statically.
fn setting(name: &str) -> Option<OsString> {
    println!("cargo::rerun-if-env-changed={name}");
    env::var_os(name)
}

/// The launcher's own linker, or else the one that cargo is configured to use, and the linker options among the compiler's flags.
fn linker_options() -> Vec<String> {
    if let Some(linker) = setting("MUSTER_LAUNCHER_LINKER") {
        return vec![format!("linker={}", linker.display())];
    }
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let options = flags.split('\x1f').map(|flag| flag.strip_prefix("-C").unwrap_or(flag));
    let options = options.filter(|option| option.starts_with("linker") || option.starts_with("link-arg"));
    let linker = env::var("RUSTC_LINKER").ok().map(|linker| format!("linker={linker}"));
    linker.into_iter().chain(options.map(str::to_owned)).collect()
}
