//! `rebuild`: creates a coordinator from the agents' recovery copies, after all coordinators and their disks were lost.
//!
//! Procedure: `docs/troubleshooting/control-plane-recovery.md`. Design: `docs/development/adr/0017-rebuild-from-agents.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_consensus::Position;
use muster_core::apply::apply;
use muster_core::kind::CA_SECRET;
use muster_core::recovery::state_copy::StateCopy;
use muster_core::state::command::{Command, CommandKind, LogMeta};
use muster_core::state::{SecretRow, State};
use muster_model::ids::{HostId, LogIndex, Name};
use muster_model::spec::declared_name;
use muster_model::time::Timestamp;
use muster_runtime::ca::Ca;
use muster_runtime::certificate::PeerCertificate;
use muster_runtime::clock::SystemClock;
use muster_runtime::host_bundle::{HostBundle, Kept, SIZE_MAX};
use muster_runtime::identity::{Identity, Role};
use muster_runtime::seal::SealKey;
use muster_runtime::secret::Secret;

use crate::data_dir::{DataDir, NodeFile};
use crate::lifecycle::init::{Init, first_operator, import_instructions, known};
use crate::lifecycle::recovery::{RecoveredState, finish_interrupted, rejoin_commands, start_incarnation};
use crate::pki::authority::{CA_KEY, FORMER_CA, bound_to, record};
use crate::pki::certificate_life;

/// The first node ID and term. Both can restart at 1, because the new group accepts no message from the old one.
const NODE: u64 = 1;
const TERM: u64 = 1;

/// Options of [`rebuild`].
#[derive(Debug)]
pub struct Rebuild {
    /// Files written by `muster-agent bundle`, one per host.
    pub from: Vec<PathBuf>,
    /// Hosts that are permanently lost, and so have no bundle.
    pub without: Vec<Name>,
    /// This coordinator's name.
    pub name: Name,
    /// The address at which other hosts reach this coordinator.
    pub advertise: SocketAddr,
    /// The Raft timeout preset: `lan`, `vps` or `wan`.
    pub timings: String,
    /// The file to which the first administrator's context is written.
    pub context: PathBuf,
}

/// Initializes this directory as the first coordinator of the bundles' platform. Returns the lines to print.
///
/// # Errors
/// The directory is in use; a bundle is damaged, missing or from another platform; or a file cannot be written.
pub fn rebuild(data_dir: &DataDir, options: &Rebuild) -> Result<Vec<String>> {
    if data_dir.node().is_ok() && finish_interrupted(data_dir)? {
        return Ok(vec![
            "completed an interrupted rebuild; start the coordinator, then rejoin each host: \
             docs/troubleshooting/control-plane-recovery.md"
                .to_owned(),
        ]);
    }
    data_dir.ensure_fresh()?;
    let bundles = read_all(&options.from)?;
    let (kept, mut lines) = newest_copy(&bundles)?;
    let state_copy =
        StateCopy::decode(kept.body.as_bytes()).context("reading the agents' recovery copy of the state")?;
    let lost = lost_hosts(&state_copy.state, &bundles, &options.without)?;
    let plans = bundles.iter().filter_map(|one| Some((one.host.clone(), one.plan.clone()?)));
    let rebuilt = state_copy.rebuild(&plans.collect());
    let (mut state, notes) = (rebuilt.state, rebuilt.notes);
    lines.extend(notes);
    let platform =
        state.platform.clone().context("the agents' recovery copy of the state contains no platform")?;
    let seal = if data_dir.path("seal.key").exists() { data_dir.seal_key()? } else { SealKey::generate()? };
    let at_ms = SystemClock::shared().now_ms();
    lines.extend(reseal(&mut state, &bundles, &seal, Timestamp(at_ms))?);
    let incarnation = bundles.iter().map(incarnation_of).max().unwrap_or(1);
    let init_options = Init {
        platform: platform.name.clone(),
        name: options.name.clone(),
        advertise: options.advertise,
        timings: options.timings.clone(),
        context: options.context.clone(),
    };
    let node =
        create_identity(data_dir, &init_options, &platform.id, &mut state, &seal, (kept.index, at_ms))?;
    for host in state.hosts.values_mut() {
        host.since = Timestamp(at_ms);
    }
    let how = format!("rebuilt from {} agents, as of index {}", bundles.len(), kept.index);
    let from = Position { term: TERM, index: kept.index };
    let counts = counts(&state);
    let joins = rejoin_commands(&state, &lost, options.advertise);
    let started = start_incarnation(
        data_dir,
        NodeFile { incarnation, ..node },
        RecoveredState { state, at_ms, term: TERM, from, how },
        &lost,
    )?;
    lines.push(format!(
        "incarnation {} of platform {} starts with a single coordinator, {} at {}: {counts}",
        started.incarnation, platform.name, options.name, options.advertise
    ));
    lines.push(format!(
        "next, on this host:\n  systemctl enable --now muster-coordinator\nthen {}",
        import_instructions(&options.context)
    ));
    lines.push(
        "then rejoin each host with its own token (`muster token host`); its members keep running:"
            .to_owned(),
    );
    lines.extend(joins);
    Ok(lines)
}

fn read_all(files: &[PathBuf]) -> Result<Vec<HostBundle>> {
    let mut bundles: Vec<HostBundle> = Vec::new();
    for path in files {
        let bundle = read(path).with_context(|| format!("{}", path.display()))?;
        if let Some(first) = bundles.first() {
            ensure!(
                first.platform_id == bundle.platform_id,
                "{} belongs to platform {} ({}), but the other files belong to {} ({})",
                path.display(),
                bundle.platform,
                bundle.platform_id,
                first.platform,
                first.platform_id
            );
        }
        ensure!(
            bundles.iter().all(|other| other.host != bundle.host),
            "{}: host {} was given twice",
            path.display(),
            bundle.name
        );
        bundles.push(bundle);
    }
    // Newest first: if hosts disagree on a secret, the first value wins.
    bundles.sort_by_key(|bundle| std::cmp::Reverse(age(bundle)));
    Ok(bundles)
}

fn read(path: &Path) -> Result<HostBundle> {
    let size = std::fs::metadata(path)?.len();
    ensure!(size <= SIZE_MAX, "the file is too large to be a bundle");
    let file = Secret::new(std::fs::read(path)?);
    Ok(HostBundle::decode(file.expose())?)
}

fn age(bundle: &HostBundle) -> (u64, u64) {
    bundle.kept.as_ref().map_or((0, 0), Kept::age)
}

/// The latest incarnation that a host has seen. Its plan can be newer than its recovery copy.
fn incarnation_of(bundle: &HostBundle) -> u64 {
    age(bundle).0.max(bundle.plan.as_ref().map_or(0, |plan| plan.generation.incarnation))
}

/// The newest recovery copy, and a table of all bundles for the operator. `bundles` must be sorted newest first.
fn newest_copy(bundles: &[HostBundle]) -> Result<(&Kept, Vec<String>)> {
    let kept = bundles.iter().find_map(|bundle| bundle.kept.as_ref());
    let Some(kept) = kept else {
        bail!(
            "none of these hosts has a recovery copy of the state: their coordinator may have been older \
             than this version"
        )
    };
    let same_age = bundles.iter().filter(|bundle| age(bundle) == kept.age());
    let other = same_age.clone().find(|bundle| bundle.kept.as_ref() != Some(kept));
    if let Some(other) = other {
        bail!(
            "hosts {} and {} have different recovery copies for the same index: one of them was tampered \
             with. Omit its `--from` file and pass `--without NAME`",
            bundles[0].name,
            other.name
        );
    }
    let line = |bundle: &HostBundle| {
        let members = bundle.plan.as_ref().map_or(0, |plan| plan.members.len());
        let (incarnation, index) = age(bundle);
        format!(
            "{}  incarnation {incarnation}  index {index}  members {members}  secrets {}",
            bundle.name,
            bundle.secrets.len()
        )
    };
    let mut lines: Vec<String> = bundles.iter().map(line).collect();
    lines.push(format!(
        "using the state at index {}, which {} of {} hosts have",
        kept.index,
        same_age.count(),
        bundles.len()
    ));
    Ok((kept, lines))
}

/// Resolves the hosts named by `--without`, and checks that every other host has a bundle.
fn lost_hosts(state: &State, bundles: &[HostBundle], without: &[Name]) -> Result<BTreeSet<HostId>> {
    let mut lost = BTreeSet::new();
    for name in without {
        let (id, _) = state.host_named(name).with_context(|| format!("there is no host {name}"))?;
        ensure!(
            bundles.iter().all(|bundle| bundle.host != *id),
            "host {name} is given with both --from and --without: omit one of them"
        );
        lost.insert(id.clone());
    }
    let here: BTreeSet<&HostId> = bundles.iter().map(|bundle| &bundle.host).collect();
    let absent = state.hosts.iter().filter(|(id, _)| !here.contains(id) && !lost.contains(*id));
    let absent: Vec<&str> = absent.map(|(_, host)| host.name.as_str()).collect();
    ensure!(
        absent.is_empty(),
        "no bundle from {}: run `muster-agent bundle` there. Only if a host is permanently lost, pass \
         --without NAME",
        absent.join(", ")
    );
    Ok(lost)
}

/// Encrypts the secrets found in the bundles with the new seal key, and drops those that no host has. Returns warnings.
fn reseal(state: &mut State, bundles: &[HostBundle], seal: &SealKey, now: Timestamp) -> Result<Vec<String>> {
    let mut found: BTreeMap<&str, &str> = BTreeMap::new();
    let mut differ: BTreeSet<&str> = BTreeSet::new();
    for (name, value) in bundles.iter().flat_map(|bundle| &bundle.secrets) {
        if name.starts_with('/') {
            continue;
        }
        if found.entry(name).or_insert(value) != value {
            differ.insert(name);
        }
    }
    let mut lines = Vec::new();
    let absent: Vec<String> =
        state.secrets.keys().filter(|name| !found.contains_key(name.as_str())).cloned().collect();
    for name in absent {
        state.secrets.remove(&name);
        if let Some(declared) = declared_name(&name) {
            lines.push(format!(
                "secret {declared} is on no host; restore it with `muster secret set {declared}`, because a generated one gets a new value"
            ));
        } else if !name.starts_with('/') {
            lines.push(format!(
                "secret {name} is on no host, because no member used it; it will be regenerated when needed"
            ));
        }
    }
    for name in &differ {
        lines.push(format!(
            "secret {name} differs between hosts: using the value from the most up-to-date host"
        ));
    }
    for (name, value) in found {
        let plain =
            Secret::new(STANDARD.decode(value).with_context(|| format!("secret {name} is not base64"))?);
        let sealed = STANDARD.encode(seal.seal(plain.expose(), bound_to(name))?);
        match state.secrets.get_mut(name) {
            Some(row) => row.sealed = sealed,
            None => drop(state.secrets.insert(name.to_owned(), secret_row(sealed, now))),
        }
    }
    let former = former_cas(bundles)?;
    let sealed = STANDARD.encode(seal.seal(former.as_bytes(), bound_to(FORMER_CA))?);
    state.secrets.insert(FORMER_CA.to_owned(), secret_row(sealed, now));
    Ok(lines)
}

fn secret_row(sealed: String, changed: Timestamp) -> SecretRow {
    SecretRow { sealed, version: 1, changed, certificate: None }
}

/// The CA certificates that hosts and members currently trust, as PEM without duplicates.
fn former_cas(bundles: &[HostBundle]) -> Result<String> {
    const END: &str = "-----END CERTIFICATE-----\n";
    let mut all = BTreeSet::new();
    for bundle in bundles {
        let mut texts = vec![bundle.ca_pem.clone()];
        if let Some(trusted) = bundle.secrets.get(CA_SECRET) {
            let bytes = STANDARD.decode(trusted).context("the CA certificate is not base64")?;
            texts.push(String::from_utf8(bytes).context("the CA certificate is not text")?);
        }
        all.extend(texts.iter().flat_map(|text| text.split_inclusive(END)).map(str::to_owned));
    }
    Ok(all.into_iter().collect())
}

/// Creates a CA, the coordinator's certificate and the first administrator, as `init` does, and records them in the state.
fn create_identity(
    data_dir: &DataDir,
    options: &Init,
    platform_id: &str,
    state: &mut State,
    seal: &SealKey,
    (index, now_ms): (u64, u64),
) -> Result<NodeFile> {
    let ca = Ca::create(&options.platform, now_ms)?;
    let key = data_dir.key()?;
    let id = Name::new(NODE.to_string())?;
    let who = Identity {
        platform: options.platform.clone(),
        role: Role::Coordinator,
        id,
        name: options.name.clone(),
    };
    let certificate = ca.issue(&key.csr(&options.name)?, &who, certificate_life(), now_ms)?;
    let operator = first_operator(&ca, options, &key, now_ms)?;
    operator.store(&options.context)?;
    let sealed = STANDARD.encode(seal.seal(ca.key_pem().expose().as_bytes(), bound_to(CA_KEY))?);
    state.secrets.insert(CA_KEY.to_owned(), secret_row(sealed, Timestamp(now_ms)));
    let meta = LogMeta { index: LogIndex(index), at: Timestamp(now_ms) };
    let naming = CommandKind::NameCoordinator { node: NODE, name: options.name.clone() };
    let operator = PeerCertificate::from_pem(&operator.certificate_pem)?;
    for what in [record(&certificate.certificate), record(&operator), naming] {
        apply(state, &Command::internal(what), meta)?;
    }
    let node = NodeFile {
        node: NODE,
        name: options.name.clone(),
        platform_id: platform_id.to_owned(),
        platform: options.platform.clone(),
        advertise: options.advertise,
        timings: options.timings.clone(),
        known: vec![known(NODE, options.advertise, &key)],
        has_log: true,
        incarnation: 1,
    };
    // The node file is written later, with the log, so that a rebuild that is interrupted here can be repeated.
    data_dir.store_keys(&certificate.pem, ca.pem(), seal)?;
    Ok(node)
}

fn counts(state: &State) -> String {
    let written = state.services.values().filter(|service| service.parent.is_none()).count();
    format!("{} hosts, {written} services, {} members", state.hosts.len(), state.members.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trust_in_the_lost_ca_is_timed_from_the_rebuild() {
        let (mut state, seal) = (State::default(), SealKey::generate().unwrap());
        reseal(&mut state, &[], &seal, Timestamp(7)).unwrap();
        assert_eq!(state.secrets[FORMER_CA].changed, Timestamp(7));
    }
}
