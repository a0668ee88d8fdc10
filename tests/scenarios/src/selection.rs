//! Selects the scenarios of a test run: the PostgreSQL platform, an app, the catalog and the gateway always, and one more platform by commit.

use anyhow::{Context, Result};

use crate::run::{Scenario, TABLES, Table, all};

/// A test run includes one of these, chosen by the commit.
pub const TURNS: &[&str] = &[
    "partition",
    "switchover",
    "redis-switchover",
    "headless",
    "mariadb-switchover",
    "broken-image",
    "s3-rolling-restart",
    "engine-frozen",
    "redis-broken-image",
    "mariadb-broken-image",
    "kill-primary-held",
    "s3-kill-host",
    "dead-host",
    "redis-replicas",
    "mariadb-kill-host",
    "kill-replica",
    "s3-full-stop",
    "packet-loss",
    "redis-kill-all",
    "mariadb-two-kill-host",
    "s3-heal",
    "nats",
    "mariadb-cold-start",
    "singles",
    "redis-secret-rotate",
    "mariadb-secret-rotate",
    "s3-broken-image",
    "s3-wide",
    "kill-host",
    "s3-console",
    "gateway-load",
    "app-jobs",
    "stable-name",
    "backup-postgres",
    "backup-volumes",
    "postgres-fenced",
];

/// Part of every run, each on a small platform of its own.
const ALWAYS: &[&str] = &["app-secrets", "catalog", "gateway"];

/// Only `--all` includes these: they run long, or their images take long to build.
pub const LONG: &[&str] = &[
    "all-engines-noisy",
    "backup-interrupted",
    "backup-lineages",
    "backup-mariadb",
    "backup-recover",
    "backup-redis",
    "backup-s3",
    "backup-upgrade-mariadb",
    "backup-upgrade-postgres",
    "backup-upgrade-preview",
    "backup-upgrade-redis",
    "drill-app",
    "drill-faults",
    "logical-replication",
    "logs",
    "mariadb-grow",
    "mariadb-owner",
    "monitoring",
    "per-host",
    "pgbench-load",
    "pooled-switchover",
    "postgres-owner",
    "profile-ha",
    "profile-standard",
    "proxy-sessions-mariadb-s3",
    "proxy-sessions-redis-postgres",
    "read-only-root",
    "redis-fenced",
    "redis-grow",
    "redis-workloads",
    "rejected-settings",
    "s3-grow",
    "s3-owner",
    "scheduled-drill",
    "sso",
    "sso-access",
    "sysbench-load",
    "tour",
    "traces",
    "upgrade-release",
    "version-mariadb-11",
    "version-postgres-17",
    "version-postgres-18",
    "version-redis-8",
];

/// Runs in place of a second platform when the commit's scenario uses the first one.
const INSTALLATION: &str = "platform-create";

/// Which scenarios to run. Without any option: those marked `in_ci`.
#[derive(Debug, Default, clap::Args)]
pub struct Selection {
    /// Only these scenarios.
    #[arg(conflicts_with_all = ["turn", "all"])]
    names: Vec<String>,
    /// The PostgreSQL platform's scenarios, and those of one other platform that this commit selects.
    #[arg(long, value_name = "HASH")]
    turn: Option<String>,
    /// Every scenario that any commit can select, and the long ones.
    #[arg(long, conflicts_with = "turn")]
    all: bool,
}

impl Selection {
    /// The names of the selected scenarios.
    ///
    /// # Errors
    /// A name is unknown, or the commit is not a hexadecimal number.
    pub fn names(&self) -> Result<Vec<&'static str>> {
        if !self.names.is_empty() {
            let known = |name: &String| all().map(|scenario| scenario.name).find(|known| known == name);
            let find =
                |name| known(name).with_context(|| format!("no scenario {name}; `tests/show` lists them"));
            return self.names.iter().map(find).collect();
        }
        let Some(commit) = &self.turn else {
            let more = if self.all { [TURNS, LONG].concat() } else { Vec::new() };
            let wanted = |scenario: &&Scenario| scenario.in_ci || more.contains(&scenario.name);
            return Ok(all().filter(wanted).map(|scenario| scenario.name).collect());
        };
        let number = usize::from_str_radix(commit.get(..8).unwrap_or(commit), 16);
        let turn = TURNS[number.with_context(|| format!("{commit} is not a commit hash"))? % TURNS.len()];
        let has = |table: &Table, name: &str| table.scenarios.iter().any(|scenario| scenario.name == name);
        let second = if has(&TABLES[0], turn) { INSTALLATION } else { turn };
        let selected = |table: &&Table| [second].iter().chain(ALWAYS).any(|name| has(table, name));
        let tables = std::iter::once(&TABLES[0]).chain(TABLES.iter().filter(selected));
        let wanted = |scenario: &&Scenario| scenario.in_ci || scenario.name == turn;
        Ok(tables.flat_map(|table| table.scenarios).filter(wanted).map(|scenario| scenario.name).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn of_commit(commit: &str) -> Result<Vec<&'static str>> {
        Selection { turn: Some(commit.to_owned()), ..Selection::default() }.names()
    }

    #[test]
    fn commits_take_turns_through_everything_but_the_long_scenarios() {
        let runs: Vec<_> =
            (0..TURNS.len()).map(|number| of_commit(&format!("{number:08x}ff")).unwrap()).collect();
        let everything = Selection { all: true, ..Selection::default() }.names().unwrap();
        for (run, turn) in runs.iter().zip(TURNS) {
            assert!(run.contains(turn) && run.contains(&"kill-primary") && run.len() < 20, "{run:?}");
        }
        let selected = runs.concat().into_iter().chain(LONG.iter().copied());
        assert_eq!(selected.collect::<BTreeSet<_>>(), everything.into_iter().collect());
    }

    #[test]
    fn unknown_names_and_commits_are_errors() {
        assert!(of_commit("main").is_err());
        assert!(
            Selection { names: vec!["up".into(), "nope".into()], ..Selection::default() }.names().is_err()
        );
    }
}
