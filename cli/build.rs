//! Build script of the CLI: sets the version like the other binaries, and embeds the recipes of `deploy/images`.

#[path = "../deploy/version/build.rs"]
mod version;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    version::main();
    let variable = |name| env::var_os(name).map(PathBuf::from).ok_or_else(|| io::Error::other(name));
    let root = variable("CARGO_MANIFEST_DIR")?.join("../deploy/images");
    println!("cargo::rerun-if-changed={}", root.display());
    let mut code = String::from("&[\n");
    for directory in sources(&root)?.into_iter().filter(|directory| directory.join("Dockerfile").is_file()) {
        let name = directory.file_name().unwrap_or_default().to_string_lossy();
        let dockerfile = fs::read_to_string(directory.join("Dockerfile"))?;
        let _ = writeln!(code, "Directory {{ name: {name:?}, dockerfile: {dockerfile:?}, files: &[");
        let mut pending = sources(&directory)?;
        while let Some(path) = pending.pop() {
            let relative = path.strip_prefix(&directory).map_err(io::Error::other)?.to_string_lossy();
            if path.is_dir() {
                pending.extend(sources(&path)?);
            } else if relative != "Dockerfile" {
                let _ = writeln!(code, "({relative:?}, {:?}),", fs::read_to_string(&path)?);
            }
        }
        code.push_str("] },\n");
    }
    fs::write(variable("OUT_DIR")?.join("recipes.rs"), code + "]\n")
}

/// The entries of a directory in a fixed order, without hidden files and Python's bytecode.
fn sources(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_name() != "__pycache__" && !entry.file_name().to_string_lossy().starts_with('.') {
            paths.push(entry.path());
        }
    }
    paths.sort();
    Ok(paths)
}
