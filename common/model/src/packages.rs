//! The Debian packages of hosts and images.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// The shell script whose output [`Upgrade::parse`] reads.
pub const SIMULATE_UPGRADE: &str = include_str!("packages.sh");

/// Versions by package name.
pub type Packages = BTreeMap<String, String>;

/// A package that is added, removed or replaced.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct PackageChange {
    /// The package's name.
    pub package: String,
    /// The old version; absent if the package is added.
    pub from: Option<String>,
    /// The new version; absent if the package is removed.
    pub to: Option<String>,
}

/// What a host reports about its packages.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct HostPackages {
    /// The number of packages with a pending security update.
    pub security: usize,
    /// Whether an installed update requires a reboot.
    pub reboot: bool,
    /// Since when security updates or a reboot have been pending.
    pub since: Option<Timestamp>,
    /// When the package lists were last refreshed; 0 if never, or if apt fails.
    pub listed: Timestamp,
    /// The time of day at which unattended-upgrades reboots the host after an update. Only in state format 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reboot_time: Option<String>,
}

/// What upgrading a host's packages would do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Upgrade {
    /// The packages to install.
    pub changes: Vec<PackageChange>,
    /// An earlier upgrade left packages unconfigured.
    pub unfinished: bool,
    /// The totals, without `since`.
    pub summary: HostPackages,
}

impl Upgrade {
    /// Absent if the host has no apt.
    #[must_use]
    pub fn parse(output: &str) -> Option<Self> {
        let all = |prefix: &'static str| output.lines().filter_map(move |line| line.strip_prefix(prefix));
        let changes: Vec<_> = all("Inst ").filter_map(installation).collect();
        let summary = HostPackages {
            security: all("Inst ")
                .filter_map(|it| it.split_once('('))
                .filter(|(_, origins)| origins.contains("-security"))
                .count(),
            reboot: all("Reboot").next().is_some(),
            since: None,
            // `now` and `+MINUTES` follow the upgrade, which starts at a random time.
            reboot_time: all("Scheduled ").find(|time| time.contains(':')).map(str::to_owned),
            listed: Timestamp(all("Listed ").next()?.parse::<u64>().ok()?.saturating_mul(1_000)),
        };
        Some(Self { unfinished: all("Conf ").count() > changes.len(), changes, summary })
    }
}

/// Reads `NAME [OLD] (NEW ORIGINS [ARCHITECTURE])`.
fn installation(line: &str) -> Option<PackageChange> {
    let (old, new) = line.split_once(" (")?;
    let mut old = old.split(' ').map(|word| word.trim_matches(['[', ']']).to_owned());
    Some(PackageChange {
        package: old.next()?,
        from: old.next(),
        to: new.split(' ').next().map(str::to_owned),
    })
}

/// Reads dpkg's status file.
#[must_use]
pub fn installed(status: &str) -> Packages {
    let package = |entry: &str| {
        let field = |name: &str| entry.lines().find_map(|line| line.strip_prefix(name)).map(str::to_owned);
        field("Status: ").filter(|status| status.ends_with(" installed"))?;
        field("Package: ").zip(field("Version: "))
    };
    status.split("\n\n").filter_map(package).collect()
}

/// The packages that differ.
#[must_use]
pub fn compare(old: &Packages, new: &Packages) -> Vec<PackageChange> {
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let change = |name: &String| PackageChange {
        package: name.clone(),
        from: old.get(name).cloned(),
        to: new.get(name).cloned(),
    };
    names.into_iter().map(change).filter(|it| it.from != it.to).collect()
}

/// A version without its epoch and Debian revision.
#[must_use]
pub fn upstream(version: &str) -> &str {
    let version = version.split_once(':').map_or(version, |(_, rest)| rest);
    version.rsplit_once('-').map_or(version, |(upstream, _)| upstream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_simulated_upgrade_is_read() {
        let output = "Listed 7\nInst libssl3 [3.0.1-1] (3.0.2-1 Ubuntu:24.04/noble-updates, Ubuntu:24.04/noble-security [amd64]) []\n\
                      Inst mod-security (2:1.0-2 Debian:13.1/stable [all])\nConf libssl3 (3.0.2-1)\nConf mod-security (2:1.0-2)\n";
        let found = Upgrade::parse(output).unwrap();
        let versions = Vec::from_iter(
            found.changes.iter().map(|it| (it.from.as_deref(), it.to.as_deref().map(upstream))),
        );
        assert_eq!(versions, [(Some("3.0.1-1"), Some("3.0.2")), (None, Some("1.0"))]);
        assert_eq!((found.summary.security, found.summary.reboot, found.unfinished), (1, false, false));
        let broken = Upgrade::parse("Listed 0\nReboot\nConf a (1 local [all])\n").unwrap();
        assert!(broken.unfinished && broken.summary.reboot);
        assert_eq!(Upgrade::parse(""), None);
        let time = |at| Upgrade::parse(&format!("Listed 0\nScheduled {at}\n")).unwrap().summary.reboot_time;
        assert_eq!(["now", "02:00"].map(time), [None, Some("02:00".to_owned())]);
    }

    #[test]
    fn a_package_of_which_only_the_configuration_remains_is_removed() {
        let with = |status| {
            installed(&format!(
                "Package: a\nStatus: install ok installed\nVersion: 1\n\nPackage: b\nStatus: {status}\nVersion: 2\n"
            ))
        };
        let removed = PackageChange { package: "b".to_owned(), from: Some("2".to_owned()), to: None };
        assert_eq!(compare(&with("install ok installed"), &with("deinstall ok config-files")), [removed]);
    }
}
