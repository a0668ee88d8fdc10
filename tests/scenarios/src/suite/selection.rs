//! Selects scenarios by tier or by name, and splits them into shards.

use anyhow::{Context, Result, bail, ensure};

use super::results::Results;
use super::{Scenario, Tier, all};

/// Which scenarios to run. Without any option: the commit tier.
#[derive(Debug, Default, clap::Args)]
pub struct Selection {
    /// Only these scenarios.
    #[arg(conflicts_with = "all")]
    names: Vec<String>,
    /// The commit tier and the full tier.
    #[arg(long)]
    all: bool,
    /// Leave out the scenarios that have passed according to tests/scenarios/RESULTS.md.
    #[arg(long)]
    remaining: bool,
    /// Only part K of N, counted from 1.
    #[arg(long, value_name = "K/N", value_parser = parse_shard)]
    shard: Option<(usize, usize)>,
}

fn parse_shard(text: &str) -> Result<(usize, usize)> {
    let (part, parts) = text.split_once('/').context("write K/N, such as 2/4")?;
    let (part, parts) = (part.parse()?, parts.parse()?);
    ensure!((1..=parts).contains(&part), "K must be from 1 to N");
    Ok((part, parts))
}

impl Selection {
    /// The names of the selected scenarios, in the order in which they run.
    ///
    /// # Errors
    /// A name is unknown.
    pub fn names(&self) -> Result<Vec<&'static str>> {
        if let Some(name) = self.names.iter().find(|name| all().all(|one| one.name != *name)) {
            bail!("no scenario {name}; `tests/show` lists them");
        }
        let is_wanted = |one: &&Scenario| match &self.names[..] {
            [] => one.tier == Tier::Commit || self.all && one.tier == Tier::Full,
            names => names.iter().any(|name| name == one.name),
        };
        let names: Vec<_> = all().filter(is_wanted).map(|one| one.name).collect();
        // Neighbours share a platform, so a shard is a contiguous range.
        let (part, parts) = self.shard.unwrap_or((1, 1));
        let shard = &names[names.len() * (part - 1) / parts..names.len() * part / parts];
        let results = if self.remaining { Results::read()? } else { Results::default() };
        Ok(shard.iter().copied().filter(|name| !results.has_passed(name)).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_shards_together_run_every_scenario_once() {
        let shard =
            |part| Selection { all: true, shard: Some((part, 7)), ..Selection::default() }.names().unwrap();
        let names: Vec<_> = (1..=7).flat_map(shard).collect();
        assert_eq!(names, all().filter(|one| one.tier != Tier::Vm).map(|one| one.name).collect::<Vec<_>>());
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len(), "a name is used twice");
    }

    #[test]
    fn the_commit_tier_covers_the_main_guarantees() {
        let names = Selection::default().names().unwrap();
        for name in
            ["all-engines-host-loss", "backup-postgres", "rolling-update", "gateway", "identity", "upgrade"]
        {
            assert!(names.contains(&name), "{name}");
        }
        assert!(!names.contains(&"all-engines-noisy"));
    }

    #[test]
    fn unknown_names_and_invalid_shards_are_errors() {
        assert!(
            Selection { names: vec!["up".into(), "nope".into()], ..Selection::default() }.names().is_err()
        );
        for text in ["0/2", "3/2", "1/0", "2", "a/b"] {
            assert!(parse_shard(text).is_err(), "{text}");
        }
    }
}
