//! Which images a run builds and seeds into its hosts: only those that its scenarios use.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use crate::run::Scenario;

/// PostgreSQL, the demo application and the drills' writer.
const COMMON: &[&str] = &["busybox", "etcd", "haproxy-3", "postgres", "writer"];
const OTHERS: &[&str] = &[
    "exporters",
    "haproxy",
    "mariadb",
    "mariadb-11",
    "mariadb-before",
    "mariadb-broken",
    "minio",
    "minio-2026-02-12",
    "minio-broken",
    "minio-next",
    "nats",
    "nats-exporter",
    "pgbouncer",
    "postgres-17",
    "postgres-before",
    "postgres-broken",
    "redis",
    "redis-8",
    "redis-broken",
    "redis-next",
    "valkey",
];

/// What scenarios use besides `COMMON`, by the start of their names. All matching lines apply. Large images are listed only here.
const USES: &[(&str, &[&str])] = &[
    ("rolling-update", &["postgres-before"]),
    ("broken-image", &["postgres-broken"]),
    ("mariadb-", &["mariadb", "mariadb-before"]),
    ("mariadb-broken-image", &["mariadb-broken"]),
    ("redis-", &["redis", "redis-next"]),
    ("redis-broken-image", &["redis-broken"]),
    ("s3-", &["minio", "minio-next"]),
    ("s3-broken-image", &["minio-broken"]),
    ("redis-workloads", &["haproxy-3", "redis-8"]),
    ("logical-replication", &["pgbouncer", "postgres-17"]),
    ("pooled-switchover", &["haproxy-3", "pgbouncer", "postgres-17"]),
    ("rejected-settings", &["mariadb-11", "postgres-17", "redis-next"]),
    ("postgres-owner", &["postgres-17"]),
    ("s3-owner", &["haproxy-3", "traefik"]),
    ("pgbench-load", &["haproxy-3", "postgres-17"]),
    ("sysbench-load", &["haproxy-3", "mariadb-11"]),
    ("proxy-sessions-redis-postgres", &["drivers", "haproxy", "postgres-17", "redis-8"]),
    ("proxy-sessions-mariadb-s3", &["drivers", "mariadb-11", "minio"]),
    ("backup-recover", &["backup", "backup-postgres-17", "postgres-17", "traefik"]),
    ("backup-postgres", &["backup", "backup-postgres-17", "postgres-17"]),
    ("backup-interrupted", &["backup", "backup-postgres-17", "postgres-17"]),
    ("backup-redis", &["backup", "backup-redis-8", "backup-valkey", "redis-8"]),
    ("backup-s3", &["backup", "backup-s3", "minio"]),
    ("backup-lineages", &["backup"]),
    ("backup-volumes", &["backup"]),
    ("s3-grow", &["rclone"]),
    (
        "backup-upgrade-postgres",
        &["backup", "backup-postgres-15", "backup-postgres-17", "haproxy", "postgres-17", "upgrade"],
    ),
    (
        "backup-upgrade-mariadb",
        &["backup", "backup-mariadb-10", "backup-mariadb-11", "mariadb", "mariadb-11"],
    ),
    (
        "backup-upgrade-preview",
        &[
            "backup",
            "backup-postgres-17",
            "backup-postgres-18",
            "postgres-17",
            "postgres-18",
            "upgrade-postgres-18",
        ],
    ),
    ("backup-upgrade-redis", &["backup", "backup-redis-7", "backup-redis-8", "redis", "redis-8"]),
    ("redis-grow", &["redis-8", "valkey"]),
    ("mariadb-grow", &["mariadb-11"]),
    ("backup-mariadb", &["backup", "backup-mariadb-10", "backup-mariadb-11", "mariadb", "mariadb-11"]),
    ("version-postgres-18", &["postgres-18"]),
    ("read-only-root", &["nginx"]),
    ("nats", &["nats"]),
    ("gateway", &["traefik"]),
    ("drill-app", &["traefik"]),
    ("sso", &["keycloak", "minio", "oauth2-proxy", "postgres-17", "traefik"]),
    (
        "profile-",
        &["alertmanager", "exporters", "grafana-stand-in", "jaeger", "keycloak", "minio", "node-exporter"],
    ),
    ("profile-", &["oauth2-proxy", "postgres-17", "prometheus", "redis-8", "traefik", "victoria-logs"]),
    ("profile-ha", &["mariadb-11"]),
    ("profile-standard", &["jenkins-stand-in"]),
    ("drivers", &["drivers"]),
    ("logs", &["victoria-logs"]),
    ("per-host", &["node-exporter"]),
    ("traces", &["jaeger", "traefik"]),
    (
        "monitoring",
        &[
            "alertmanager",
            "exporters",
            "grafana-stand-in",
            "jaeger",
            "node-exporter",
            "postgres-17",
            "prometheus",
            "traefik",
            "victoria-logs",
        ],
    ),
    ("compose-apps", &["mariadb", "miniflux", "nginx", "traefik", "wordpress"]),
    ("singles", &["mariadb", "mariadb-before", "redis", "redis-next", "minio", "minio-next"]),
];

static SELECTED: Mutex<Option<BTreeSet<&'static str>>> = Mutex::new(None);

/// Limits the images to those of these scenarios. A scenario that the test run never selects also gets all of `OTHERS`.
pub fn select<'a>(scenarios: impl Iterator<Item = &'a Scenario>, turns: &[&str]) {
    let of = |one: &Scenario| {
        let in_test_run = one.in_ci || turns.contains(&one.name);
        [used_by(one.name).as_slice(), if in_test_run { &[] } else { OTHERS }].concat()
    };
    let images = scenarios.flat_map(of).chain(COMMON.iter().copied()).collect();
    *SELECTED.lock().unwrap_or_else(PoisonError::into_inner) = Some(images);
}

/// Directory names in deploy/images and tests/images: `MUSTER_SHOW_IMAGES`, else the selected ones, else all.
pub fn selected() -> Vec<String> {
    if let Ok(list) = std::env::var("MUSTER_SHOW_IMAGES") {
        return list.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect();
    }
    let selected = SELECTED.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let names = selected.unwrap_or_else(|| COMMON.iter().chain(OTHERS).copied().collect());
    names.into_iter().map(str::to_owned).collect()
}

fn used_by(scenario: &str) -> Vec<&'static str> {
    let matching = USES.iter().filter(|(start, _)| scenario.starts_with(start));
    matching.flat_map(|(_, images)| images.iter().copied()).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn the_lists_name_every_recipe() {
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
        let listed: Vec<_> =
            [COMMON, OTHERS].into_iter().chain(USES.iter().map(|(_, images)| *images)).flatten().collect();
        assert_eq!(recipes, listed.iter().map(|name| (**name).to_owned()).collect());
        for (start, _) in USES {
            let mut scenarios = crate::run::TABLES.iter().flat_map(|table| table.scenarios);
            assert!(scenarios.any(|scenario| scenario.name.starts_with(start)), "{start}");
        }
    }
}
