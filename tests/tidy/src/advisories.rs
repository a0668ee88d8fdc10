//! Checks dependencies for known vulnerabilities, offline, against a committed extract of the RustSec database.
//!
//! `cargo run -p muster-tidy --bin advisories -- CLONE >tests/tidy/advisories.tsv` brings it up to date.

use std::fs;
use std::io;
use std::path::Path;

use semver::{Version, VersionReq};
use serde::Deserialize;

/// The extract: a line for each advisory.
pub const EXTRACT: &str = include_str!("../advisories.tsv");

/// A RustSec advisory for one crate.
#[derive(Debug, PartialEq, Eq)]
pub struct Advisory<'a> {
    /// The crate.
    pub name: &'a str,
    /// `RUSTSEC-...`.
    pub id: &'a str,
    /// The unaffected and the patched versions.
    pub good: Vec<VersionReq>,
}

/// Reads the extract.
///
/// # Errors
/// A line is malformed.
pub fn read(extract: &str) -> Result<Vec<Advisory<'_>>, String> {
    let line = |line| advisory(line).ok_or_else(|| format!("not an advisory: {line}"));
    extract.lines().filter(|line| !line.starts_with('#')).map(line).collect()
}

fn advisory(line: &str) -> Option<Advisory<'_>> {
    let mut fields = line.split('\t');
    let (name, id, good) = (fields.next()?, fields.next()?, fields.next()?);
    let good: Result<Vec<VersionReq>, _> =
        good.split(';').filter(|text| !text.is_empty()).map(VersionReq::parse).collect();
    Some(Advisory { name, id, good: good.ok()? })
}

/// A line for each crate in a lock file that an advisory affects.
#[must_use]
pub fn affected(lock: &str, advisories: &[Advisory<'_>]) -> Vec<String> {
    let check = |(name, version): (&str, &str)| {
        let version = Version::parse(version).ok()?;
        let bad = |a: &&Advisory<'_>| a.name == name && !a.good.iter().any(|good| good.matches(&version));
        let found = advisories.iter().find(bad)?;
        Some(format!("{name} {version}: https://rustsec.org/advisories/{}", found.id))
    };
    packages(lock).into_iter().filter_map(check).collect()
}

/// Names and versions of the crates that come from a registry.
fn packages(lock: &str) -> Vec<(&str, &str)> {
    let read = |package| {
        let value = |key: &str| {
            let line = str::lines(package).find_map(|line| line.strip_prefix(key)?.strip_prefix(" = \""));
            line?.strip_suffix('"')
        };
        value("source")?;
        Some((value("name")?, value("version")?))
    };
    lock.split("[[package]]").filter_map(read).collect()
}

#[derive(Deserialize)]
struct Document {
    advisory: Head,
    #[serde(default)]
    versions: Versions,
}

#[derive(Deserialize)]
struct Head {
    id: String,
    package: String,
    withdrawn: Option<toml::Value>,
}

#[derive(Default, Deserialize)]
struct Versions {
    #[serde(default)]
    patched: Vec<String>,
    #[serde(default)]
    unaffected: Vec<String>,
}

/// The lines of the extract, from a clone of the database.
///
/// # Errors
/// It cannot be read, or has an advisory that is not understood.
pub fn extract(clone: &Path) -> io::Result<Vec<String>> {
    let mut lines = Vec::new();
    for folder in fs::read_dir(clone.join("crates"))? {
        for file in fs::read_dir(folder?.path())? {
            let path = file?.path();
            let text = fs::read_to_string(&path)?;
            let head = text.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next());
            let document: Document = toml::from_str(head.unwrap_or_default())
                .map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
            let Document { advisory: Head { id, package, withdrawn }, versions } = document;
            if withdrawn.is_none() {
                let good: Vec<String> = versions.patched.into_iter().chain(versions.unaffected).collect();
                lines.push(format!("{package}\t{id}\t{}", good.join(";")));
            }
        }
    }
    lines.sort();
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_dependency_has_a_known_advisory() {
        let lock =
            fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../Cargo.lock")).unwrap();
        assert!(packages(&lock).len() > 100, "the lock file was not read");
        let advisories = read(EXTRACT).unwrap();
        assert!(advisories.len() > 500, "the extract was not read");
        assert_eq!(affected(&lock, &advisories), [] as [&str; 0]);
    }

    #[test]
    fn a_vulnerable_crate_is_reported() {
        let advisories =
            read("# made by hand\nh2\tRUSTSEC-1\t^0.3.26;>= 0.4.4;< 0.2\nold\tRUSTSEC-2\t\n").unwrap();
        let told = |name: &str, version: &str| {
            let lock =
                format!("[[package]]\nname = \"{name}\"\nversion = \"{version}\"\nsource = \"registry\"\n");
            affected(&lock, &advisories).len()
        };
        assert_eq!(["0.4.3", "0.3.25"].map(|version| told("h2", version)), [1, 1]);
        assert_eq!(["0.4.4", "0.3.26", "0.1.9", "1.0.0"].map(|version| told("h2", version)), [0; 4]);
        assert_eq!((told("old", "1.0.0"), told("new", "1.0.0")), (1, 0));
        assert!(read("h2\tRUSTSEC-1\tsoon").is_err());
    }
}
