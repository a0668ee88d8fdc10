//! Which images a run builds and seeds into its hosts: only those that its scenarios declare.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use anyhow::Result;
use muster_testbed::{Config, archives};

use crate::suite::Scenario;

/// On every platform: PostgreSQL, the demo application and the drills' writer.
const COMMON: &[&str] = &["busybox", "etcd", "haproxy-3", "postgres-17", "writer"];
/// An engine's default version, and another image of that version to update to.
pub const MARIADB: &[&str] = &["mariadb-11", "mariadb-before"];
pub const REDIS: &[&str] = &["redis-8", "redis-next"];
pub const S3: &[&str] = &["minio", "minio-next"];
/// Every engine, with its older version and its test variants.
pub const ENGINES: &[&str] = &[
    "exporters",
    "haproxy",
    "mariadb",
    "mariadb-11",
    "mariadb-before",
    "mariadb-broken",
    "minio",
    "minio-2026-02-12",
    "minio-2026-02-12-p1",
    "minio-broken",
    "minio-next",
    "nats",
    "nats-exporter",
    "pgbouncer",
    "postgres",
    "postgres-before",
    "postgres-broken",
    "redis",
    "redis-8",
    "redis-broken",
    "redis-next",
    "valkey",
];

static SELECTED: Mutex<Option<BTreeSet<&'static str>>> = Mutex::new(None);

/// Limits the images to those of these scenarios.
pub fn select<'a>(scenarios: impl Iterator<Item = &'a Scenario>) {
    let images = scenarios.flat_map(|one| one.images).chain(COMMON).copied().collect();
    *SELECTED.lock().unwrap_or_else(PoisonError::into_inner) = Some(images);
}

/// Directory names in deploy/images and tests/images: `MUSTER_SHOW_IMAGES`, else the selected ones, else all engines.
pub fn selected() -> Vec<String> {
    if let Ok(list) = std::env::var("MUSTER_SHOW_IMAGES") {
        return list.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect();
    }
    let selected = SELECTED.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let names = selected.unwrap_or_else(|| COMMON.iter().chain(ENGINES).copied().collect());
    names.into_iter().map(str::to_owned).collect()
}

/// Builds the selected images, and returns their archives. Checking the recipes takes seconds, so each is checked once.
pub fn build(config: &Config) -> Result<Vec<PathBuf>> {
    static BUILT: Mutex<BTreeMap<String, PathBuf>> = Mutex::new(BTreeMap::new());
    let mut built = BUILT.lock().unwrap_or_else(PoisonError::into_inner);
    let names = selected();
    let missing: Vec<_> =
        names.iter().filter(|name| !built.contains_key(*name)).map(String::as_str).collect();
    if !missing.is_empty() {
        built.extend(missing.iter().map(|name| (*name).to_owned()).zip(archives(config, &missing)?));
    }
    Ok(names.iter().map(|name| built[name].clone()).collect())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn scenarios_declare_every_recipe() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let entries = ["deploy/images", "tests/images"].map(|dir| root.join(dir).read_dir().unwrap());
        let recipes =
            entries.into_iter().flatten().flatten().filter(|entry| entry.path().join("Dockerfile").exists());
        let with_variants = |entry: std::fs::DirEntry| {
            let text = std::fs::read_to_string(entry.path().join("Dockerfile")).unwrap();
            let variants =
                text.lines().filter_map(|line| line.strip_prefix("# variant: ")?.split(' ').next());
            variants.map(str::to_owned).chain(entry.file_name().into_string()).collect::<Vec<_>>()
        };
        let recipes: BTreeSet<String> = recipes.flat_map(with_variants).collect();
        // Only the operator's Docker gets the base of the tutorial's app.
        let declared = crate::suite::all().flat_map(|one| one.images).chain(COMMON).chain(&["django"]);
        assert_eq!(recipes, declared.map(|name| (*name).to_owned()).collect());
    }
}
