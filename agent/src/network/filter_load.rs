//! Loads the firewall rules in one transaction when the plan has changed or the loaded rules were modified.

use super::command::{CommandError, run};
use super::filter::{BRIDGE_RESETS, Ruleset};
use super::sysctl;
use crate::decide::network_problem::Problem;

/// The rules that were last loaded, with the kernel's listing of them.
#[derive(Debug, Default)]
pub struct Filter {
    loaded: Option<Loaded>,
}

#[derive(Debug)]
struct Loaded {
    text: String,
    listing: String,
    /// Whether frames on one bridge are filtered by table `bridge muster`.
    frames: bool,
}

impl Loaded {
    /// Whether the tables differ from what was loaded. A listing that fails, as it can on an overloaded host, is
    /// evidence of a change only if a table is missing.
    async fn was_changed(&self) -> Result<bool, CommandError> {
        let error = match listing(self.frames).await {
            Ok(listing) => return Ok(listing != self.listing),
            Err(error) => error,
        };
        let tables = run("nft", &["list", "tables"], "").await?;
        let intact = has_table(&tables, "inet") && (!self.frames || has_table(&tables, "bridge"));
        if intact { Err(error) } else { Ok(true) }
    }
}

impl Filter {
    /// Compares the loaded rules with the wanted ones, and replaces both tables on any difference.
    pub async fn ensure(&mut self, wanted: &Ruleset) -> Vec<Problem> {
        if wanted.is_empty() {
            self.loaded = None;
            return remove().await.err().map(failed).into_iter().collect();
        }
        let text = format!("{}{}", wanted.inet(), wanted.bridge());
        let mut problems = Vec::new();
        if let Some(loaded) = self.loaded.take_if(|loaded| loaded.text != text) {
            tracing::debug!(bytes = loaded.text.len(), "the rules, or the host's addresses, changed");
        }
        if let Some(loaded) = &self.loaded {
            let changed = loaded.was_changed().await;
            match &changed {
                Ok(false) => {}
                Ok(true) => problems.push(Problem::note(
                    "net-filter-changed",
                    "Muster's nftables tables were flushed or edited externally and have been reloaded; \
                     check for `nft flush ruleset` or a firewall service that reloads",
                )),
                Err(error) => tracing::warn!(%error, "cannot verify the nftables tables; loading them again"),
            }
            if !matches!(changed, Ok(false)) {
                self.loaded = None;
            }
        }
        if self.loaded.is_none() {
            match load(wanted).await {
                Ok(frames) => match listing(frames).await {
                    Ok(listing) => self.loaded = Some(Loaded { text, listing, frames }),
                    Err(error) => problems.push(Problem::everything("net-filter", error.to_string())),
                },
                Err(error) => problems.push(failed(error)),
            }
        }
        problems.extend(self.frames_unfiltered().await);
        problems
    }

    /// Loads both tables with one command; the next [`Self::ensure`] loads and lists them again. Returns whether they are in effect.
    pub async fn load_now(&mut self, wanted: &Ruleset) -> bool {
        self.loaded = None;
        match load(wanted).await {
            Ok(frames) => frames || sysctl::bridged_packets_are_filtered().await,
            Err(_) => false,
        }
    }

    /// Returns a problem if neither table filters the frames between members on one bridge.
    pub async fn frames_unfiltered(&self) -> Option<Problem> {
        // The sysctl affects every bridge of the host, so it is not changed if the bridge table is in effect.
        if self.loaded.as_ref()?.frames {
            return None;
        }
        (!sysctl::bridged_packets_are_filtered().await).then(|| {
            Problem::everything(
                "net-bridge-filter",
                "members on the same bridge cannot be isolated from each other: the kernel has neither \
                 nftables for family `bridge` nor br_netfilter; run `modprobe br_netfilter` or install a \
                 kernel that has one of them",
            )
        })
    }
}

fn failed(error: CommandError) -> Problem {
    Problem::everything("net-filter", format!("cannot load the firewall rules, so no member starts: {error}"))
}

/// Loads both tables, or only `inet` if the kernel cannot filter bridges or match them by name. Returns whether the bridge
/// table was loaded.
async fn load(wanted: &Ruleset) -> Result<bool, CommandError> {
    let (inet, bridge) = (replace("inet", &wanted.inet()), replace("bridge", &wanted.bridge()));
    let both = format!("{inet}{bridge}");
    let with_resets = (!wanted.shut_out.is_empty()).then(|| format!("{both}{BRIDGE_RESETS}"));
    for script in with_resets.iter().chain([&both]) {
        match run("nft", &["-f", "-"], script).await {
            Ok(_) => return Ok(true),
            Err(CommandError::Failed { .. }) => {}
            // A timeout says nothing about what the kernel supports.
            Err(error) => return Err(error),
        }
    }
    // A stale bridge table would block traffic that is now allowed. Its removal fails on kernels without that family.
    run("nft", &["-f", "-"], &replace("bridge", "")).await.ok();
    run("nft", &["-f", "-"], &inet).await?;
    Ok(false)
}

/// A script that replaces a table. The table is declared first so that its deletion cannot fail.
fn replace(family: &str, table: &str) -> String {
    format!("table {family} muster\ndelete table {family} muster\n{table}")
}

/// The tables as the kernel has them, without counters.
async fn listing(frames: bool) -> Result<String, CommandError> {
    let show = async |family| run("nft", &["-s", "list", "table", family, "muster"], "").await;
    let mut text = show("inet").await?;
    if frames {
        text.push_str(&show("bridge").await?);
    }
    Ok(text)
}

/// Whether the output of `nft list tables` names our table of this family.
fn has_table(tables: &str, family: &str) -> bool {
    tables.lines().any(|line| line.trim() == format!("table {family} muster"))
}

/// Removes both tables, if they are there.
pub async fn remove() -> Result<(), CommandError> {
    let tables = run("nft", &["list", "tables"], "").await?;
    for family in ["inet", "bridge"] {
        if has_table(&tables, family) {
            run("nft", &["delete", "table", family, "muster"], "").await?;
        }
    }
    Ok(())
}
