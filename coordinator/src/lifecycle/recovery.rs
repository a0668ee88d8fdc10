//! `recover` and `restore`: create a single-node Raft group on a stopped coordinator, from its log or from a snapshot.
//!
//! Procedure: `docs/troubleshooting/control-plane-recovery.md`. Safety argument: `docs/development/adr/0014-recovery.md`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use muster_consensus::{Disk, NewGroup, Node, OsDisk, Position, Stopped, create_group};
use muster_core::apply::apply;
use muster_core::recovery::incarnation;
use muster_core::state::command::{Command, LogMeta};
use muster_core::state::format::{decode_state, encode_state};
use muster_core::state::{Host, State};
use muster_model::ids::{HostId, LogIndex};
use muster_model::time::Timestamp;
use muster_runtime::clock::SystemClock;
use muster_runtime::snapshot_file::{self, STATE_MAX};

use crate::cluster::hello::{HelloOutcome, hello};
use crate::cluster::replica::Replica;
use crate::data_dir::{DataDir, KnownCoordinator, NodeFile, group_name};
use crate::pki::authority::{is_issuer, issue_offline, record};

/// The gap left after the last known log index, so that new entries do not reuse indexes that only lost coordinators had.
const ENTRIES_SKIPPED: u64 = 1_000;
/// The directory in which the new log is written before it replaces the old one.
const NEW_LOG_DIR: &str = "log.new";

/// Options of [`recover`].
#[derive(Debug)]
pub struct Recover {
    /// Data or log directories of the other surviving coordinators, or copies of them.
    pub others: Vec<PathBuf>,
    /// The operator confirms that no survivor has a newer log.
    pub compared: bool,
    /// A new advertised address; `None` keeps the current one.
    pub advertise: Option<SocketAddr>,
}

/// Options of [`restore`].
#[derive(Debug)]
pub struct Restore {
    /// The snapshot file.
    pub from: PathBuf,
    /// Restore even if this coordinator's log is newer or unreadable.
    pub older: bool,
    /// A new advertised address; `None` keeps the current one.
    pub advertise: Option<SocketAddr>,
}

/// Starts a new incarnation from this coordinator's own log. Returns the lines to print.
///
/// # Errors
/// The coordinator is running or was removed, a quorum still responds, another survivor has a newer log, or the survivors'
/// logs were not compared.
pub async fn recover(data_dir: &DataDir, options: &Recover) -> Result<Vec<String>> {
    let _lock = data_dir.lock()?;
    let mut node = load_node(data_dir)?;
    if finish_interrupted(data_dir)? {
        return Ok(vec!["completed an interrupted recovery".to_owned()]);
    }
    let disk = open(&data_dir.path("log"))?;
    let own = Stopped::open(&disk)?;
    let mut lines = vec![line(&data_dir.path("log"), &own)];
    let (mut newest, mut newer_dir) = (own.position(), None);
    for dir in &options.others {
        let dir = if dir.join("log").is_dir() { dir.join("log") } else { dir.clone() };
        let other = Stopped::open(&open(&dir)?)?;
        ensure!(
            other.platform() == own.platform(),
            "{} belongs to platform {}, but this coordinator belongs to {}",
            dir.display(),
            other.platform(),
            own.platform()
        );
        lines.push(line(&dir, &other));
        if other.position() > newest {
            (newest, newer_dir) = (other.position(), Some(dir));
        }
    }
    let table = lines.join("\n");
    if let Some(newer_dir) = newer_dir {
        bail!(
            "{table}\n{} has a newer log than this coordinator: run `recover` there, then rejoin this one",
            newer_dir.display()
        );
    }
    let voters = own.voters();
    if options.others.is_empty() && !options.compared && voters.len() > 1 {
        bail!(
            "{table}\nonly this one of {} voters was checked. If another one survived, compare their logs: \
             the higher term wins, then the higher index. `--others DIRECTORY` compares copies of their \
             directories. If this log is the newest that survives, pass `--i-have-compared`",
            voters.len()
        );
    }
    refuse_running_group(data_dir, &node, &voters).await?;
    let mut replica = Replica::default();
    let at_ms = own.replay(&mut replica)?;
    let state = State::clone(&replica.state());
    let moved = set_address(&mut node, options.advertise, &state);
    let recovered =
        RecoveredState { state, at_ms, term: own.term(), from: own.position(), how: "recovered".to_owned() };
    drop((own, disk));
    let started = start_incarnation(data_dir, node, recovered, &BTreeSet::new())?;
    lines.extend(next_steps(data_dir, &started)?);
    lines.extend(moved);
    Ok(lines)
}

/// Starts a new incarnation from a snapshot file. Returns the lines to print.
///
/// # Errors
/// The coordinator is running or was removed, or a quorum still responds; or the snapshot is damaged, belongs to another
/// platform, predates a CA rotation, or is older than the local log.
pub async fn restore(data_dir: &DataDir, options: &Restore) -> Result<Vec<String>> {
    let _lock = data_dir.lock()?;
    let mut node = load_node(data_dir)?;
    if finish_interrupted(data_dir)? {
        return Ok(vec!["completed an interrupted recovery".to_owned()]);
    }
    let size = std::fs::metadata(&options.from)
        .with_context(|| format!("reading {}", options.from.display()))?
        .len();
    ensure!(size <= STATE_MAX + 4096, "{} is too large to be a snapshot", options.from.display());
    let file = std::fs::read(&options.from).with_context(|| format!("reading {}", options.from.display()))?;
    let (head, body) = snapshot_file::decode(&file).with_context(|| format!("{}", options.from.display()))?;
    ensure!(
        head.platform_id == node.platform_id,
        "{} belongs to platform {} ({}), but this coordinator belongs to {} ({})",
        options.from.display(),
        head.platform,
        head.platform_id,
        node.platform,
        node.platform_id
    );
    let mut from = Position { term: head.term, index: head.index };
    // Fallbacks for when there is no readable log.
    let (mut term, mut voters) = (head.term, known_members(&node));
    let mut lines =
        vec![format!("{}  incarnation {}  index {}", options.from.display(), head.incarnation, head.index)];
    if let Some(own) = own_log(data_dir, options.older, &mut lines)? {
        let newer = (node.incarnation, own.position().index) > (head.incarnation, head.index);
        if newer && !options.older {
            bail!(
                "{}\nthis coordinator's own log is newer than the snapshot, so `recover` loses less. To \
                 restore the snapshot anyway and discard all later changes, pass `--older`",
                lines.join("\n")
            );
        }
        (term, voters) = (term.max(own.term()), own.voters());
        from = Position {
            term: from.term.max(own.position().term),
            index: from.index.max(own.position().index),
        };
    }
    let mut state = decode_state(body).with_context(|| format!("{}", options.from.display()))?;
    follow_ca(data_dir, &mut state).with_context(|| format!("{}", options.from.display()))?;
    refuse_running_group(data_dir, &node, &voters).await?;
    node.incarnation = node.incarnation.max(head.incarnation);
    let moved = set_address(&mut node, options.advertise, &state);
    let how = format!("restored from a snapshot of index {}", head.index);
    let at_ms = state.at.0;
    let started = start_incarnation(
        data_dir,
        node,
        RecoveredState { state, at_ms, term, from, how },
        &BTreeSet::new(),
    )?;
    lines.extend(next_steps(data_dir, &started)?);
    lines.extend(moved);
    Ok(lines)
}

/// Reissues this coordinator's certificate if the snapshot has a newer CA, as when the directory was copied before a
/// rotation. Must precede [`refuse_running_group`], because running peers accept only certificates of the new CA.
fn follow_ca(data_dir: &DataDir, state: &mut State) -> Result<()> {
    let (seal, own) = (data_dir.seal_key()?, data_dir.ca_pem()?);
    if is_issuer(state, &seal, &own)? {
        return Ok(());
    }
    let who = data_dir.credentials()?.certificate().identity.clone();
    let csr = data_dir.key()?.csr(&who.name)?;
    let issued = issue_offline(state, &seal, &own, &csr, &who, SystemClock::shared().now_ms())?.context(
        "the snapshot predates a CA rotation (`muster ca rotate`): agents, operators and the other \
         coordinators no longer trust its CA. Use a newer snapshot, or `rebuild` from the hosts: \
         docs/troubleshooting/control-plane-recovery.md",
    )?;
    data_dir.store_certificate(&issued.pem, &issued.ca_pem)?;
    let meta = LogMeta { index: state.index, at: state.at };
    apply(state, &Command::internal(record(&issued.certificate)), meta)?;
    Ok(())
}

/// Sets the advertised address. If it changed, returns instructions for reconnecting operators and agents.
fn set_address(node: &mut NodeFile, advertise: Option<SocketAddr>, state: &State) -> Vec<String> {
    let Some(at) = advertise.filter(|at| *at != node.advertise) else { return Vec::new() };
    node.advertise = at;
    let instructions = "contexts and agents know only the previous addresses. Create a context for your workstation:\n  \
         muster-coordinator admin issue --name NAME --out FILE\nthen rejoin each host with its own token \
         (`muster token host`); its members keep running:";
    std::iter::once(instructions.to_owned()).chain(rejoin_commands(state, &BTreeSet::new(), at)).collect()
}

/// The command that rejoins each host, except the `lost` ones, to the coordinator at `at`.
pub(crate) fn rejoin_commands(state: &State, lost: &BTreeSet<HostId>, at: SocketAddr) -> Vec<String> {
    let hosts = state.hosts.iter().filter(|(id, _)| !lost.contains(*id));
    let line = |host: &Host| {
        format!(
            "  {}: systemctl stop muster-agent && muster-agent join --adopt --coordinator {at} --advertise {} --token TOKEN \
             && systemctl start muster-agent",
            host.name, host.address
        )
    };
    hosts.map(|(_, host)| line(host)).collect()
}

/// Opens this coordinator's log, if it has one. An unreadable log is an error, unless `older` allows ignoring it.
fn own_log(data_dir: &DataDir, older: bool, lines: &mut Vec<String>) -> Result<Option<Stopped>> {
    let dir = data_dir.path("log");
    if !dir.join("node.json").exists() {
        return Ok(None);
    }
    match Stopped::open(&open(&dir)?) {
        Ok(own) => {
            lines.push(line(&dir, &own));
            Ok(Some(own))
        }
        Err(_) if older => {
            lines.push(format!("{} cannot be read and will be moved aside unchanged", dir.display()));
            Ok(None)
        }
        Err(error) => bail!("{error}\nto restore the snapshot anyway, pass `--older`"),
    }
}

/// The members of the Raft group when this coordinator last ran.
fn known_members(node: &NodeFile) -> Vec<Node> {
    let known = node.known.iter();
    known.map(|k| Node { id: k.node, endpoint: k.endpoint.clone(), key: k.key_digest.clone() }).collect()
}

fn load_node(data_dir: &DataDir) -> Result<NodeFile> {
    if let Some(why) = data_dir.removed()? {
        bail!("{why}");
    }
    data_dir.node()
}

fn open(dir: &Path) -> Result<Arc<dyn Disk>> {
    ensure!(dir.is_dir(), "{} does not exist", dir.display());
    Ok(Arc::new(OsDisk::open(dir)?))
}

fn line(dir: &Path, of: &Stopped) -> String {
    let last = of.position();
    format!(
        "{}  coordinator {}  last term {}  last index {}",
        dir.display(),
        of.node(),
        last.term,
        last.index
    )
}

/// Fails if the old group can still form a quorum, or runs on without this coordinator: a second group would be a split
/// brain.
async fn refuse_running_group(data_dir: &DataDir, node: &NodeFile, voters: &[Node]) -> Result<()> {
    let tls = data_dir.tls(node, SystemClock::shared())?;
    let mut running = Vec::new();
    for other in voters.iter().filter(|other| other.id != node.node) {
        match hello(&other.endpoint, &other.key, &tls).await {
            HelloOutcome::Hello(..) => running.push(other.endpoint.clone()),
            HelloOutcome::Revoked => bail!(
                "the platform is running at {} without this coordinator: move {} away, then run \
                 `muster-coordinator join`",
                other.endpoint,
                data_dir.path("").display()
            ),
            HelloOutcome::Nothing => {}
        }
    }
    if running.len() + 1 > voters.len() / 2 && !running.is_empty() {
        bail!(
            "no recovery is needed: this coordinator forms a quorum with those running at {}. Start it \
             with `systemctl start muster-coordinator`",
            running.join(" and ")
        );
    }
    Ok(())
}

/// The state and Raft position from which a new incarnation starts.
pub(crate) struct RecoveredState {
    pub state: State,
    pub at_ms: u64,
    pub term: u64,
    pub from: Position,
    pub how: String,
}

/// The result of [`start_incarnation`].
pub(crate) struct NewIncarnation {
    pub incarnation: u64,
    /// Where the previous log was moved, if there was one.
    pub previous_log: Option<PathBuf>,
}

/// The closing summary and the operator's next steps.
fn next_steps(data_dir: &DataDir, started: &NewIncarnation) -> Result<Vec<String>> {
    let node = data_dir.node()?;
    let kept = started
        .previous_log
        .iter()
        .map(|previous_log| format!("the previous log is kept in {}", previous_log.display()));
    let next = [
        format!(
            "incarnation {} of platform {} starts with a single coordinator, {} at {}",
            started.incarnation, node.platform, node.name, node.advertise
        ),
        "next, on this host:\n  systemctl enable --now muster-coordinator".to_owned(),
        "the other coordinators must rejoin: empty their directories, then run `muster-coordinator join` \
         on each"
            .to_owned(),
    ];
    Ok(kept.chain(next).collect())
}

/// Replaces the log with that of a new incarnation, which does not wait for the `lost` hosts.
///
/// The new log is complete before the old one is moved, so an interrupted run can be repeated.
pub(crate) fn start_incarnation(
    data_dir: &DataDir,
    node: NodeFile,
    recovered: RecoveredState,
    lost: &BTreeSet<HostId>,
) -> Result<NewIncarnation> {
    let RecoveredState { mut state, at_ms, term, from, how } = recovered;
    let key = data_dir.key()?.digest().to_string();
    let index = from.index + ENTRIES_SKIPPED;
    let at_ms = at_ms.max(SystemClock::shared().now_ms());
    let incarnation = node.incarnation + 1;
    let beginning = incarnation::Beginning {
        node: node.node,
        key: key.clone(),
        incarnation,
        index: LogIndex(index),
        at: Timestamp(at_ms),
        how,
    };
    ensure!(incarnation::begin(&mut state, &beginning, lost), "the state contains no platform");
    let node = NodeFile {
        known: vec![KnownCoordinator {
            node: node.node,
            endpoint: node.advertise.to_string(),
            key_digest: key.clone(),
        }],
        has_log: true,
        incarnation,
        ..node
    };
    let new = data_dir.path(NEW_LOG_DIR);
    if new.exists() {
        std::fs::remove_dir_all(&new).with_context(|| format!("removing {}", new.display()))?;
    }
    std::fs::create_dir(&new).with_context(|| format!("creating {}", new.display()))?;
    let disk: Arc<dyn Disk> = Arc::new(OsDisk::open(&new)?);
    let member = Node { id: node.node, endpoint: node.advertise.to_string(), key };
    let group = group_name(&node.platform_id, incarnation);
    let body = encode_state(&state);
    let from = Position { term: from.term, index };
    create_group(&disk, &NewGroup { platform: &group, node: member, from, term, at_ms, body: &body })?;
    drop(disk);
    data_dir.store_node(&node)?;
    let before = data_dir.path("log").exists();
    let previous_log = before.then(|| data_dir.path(&format!("log.before-{incarnation}")));
    if let Some(path) = &previous_log {
        std::fs::rename(data_dir.path("log"), path)
            .with_context(|| format!("renaming to {}", path.display()))?;
    }
    finish_interrupted(data_dir)?;
    Ok(NewIncarnation { incarnation, previous_log })
}

/// Renames the new log into place if the old one is gone. Returns whether it did.
pub(super) fn finish_interrupted(data_dir: &DataDir) -> Result<bool> {
    let (log, new) = (data_dir.path("log"), data_dir.path(NEW_LOG_DIR));
    if log.join("node.json").exists() || !new.join("node.json").exists() {
        return Ok(false);
    }
    if log.exists() {
        // The coordinator was started after the interruption, and created a directory that holds only the lock file.
        std::fs::remove_file(log.join("lock")).ok();
        std::fs::remove_dir(&log)
            .with_context(|| format!("{} is not empty but has no node.json", log.display()))?;
    }
    std::fs::rename(&new, &log).with_context(|| format!("renaming {}", new.display()))?;
    std::fs::File::open(data_dir.path(""))?.sync_all()?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use muster_core::state::command::{CommandKind, HostRegistration, NewCa};
    use muster_model::ca::mark;
    use muster_model::ids::Name;
    use muster_runtime::ca::Ca;
    use muster_runtime::seal::SealKey;

    use super::*;
    use crate::lifecycle::init::{Init, init};
    use crate::pki::authority::{CA_KEY, bound_to};

    fn shop() -> Name {
        Name::new("shop").unwrap()
    }

    fn change(state: &mut State, index: u64, what: CommandKind) {
        let meta = LogMeta { index: LogIndex(index), at: Timestamp(index) };
        apply(state, &Command::internal(what), meta).unwrap();
    }

    fn platform() -> State {
        let mut state = State::default();
        change(&mut state, 1, CommandKind::Init { id: "x".to_owned(), name: shop() });
        state
    }

    #[test]
    fn the_recovered_node_keeps_its_key_under_earlier_ids_and_after_removal() {
        let mut state = platform();
        for (serial, number, key) in [("01", 7, "own"), ("02", 8, "own"), ("03", 9, "other")] {
            let (subject, key_digest) = (format!("muster://shop/coordinator/{number}"), key.to_owned());
            let (serial, expires) = (serial.to_owned(), Timestamp(9));
            change(
                &mut state,
                number,
                CommandKind::RecordCertificate { serial, subject, key_digest, expires },
            );
        }
        change(&mut state, 10, CommandKind::RemoveCoordinator { node: 8 });
        let beginning = incarnation::Beginning {
            node: 8,
            key: "own".to_owned(),
            incarnation: 2,
            index: LogIndex(10),
            at: Timestamp(10),
            how: "recovered".to_owned(),
        };
        assert!(incarnation::begin(&mut state, &beginning, &BTreeSet::new()));
        let revoked = state.certificates.iter().filter(|(_, row)| row.revoked.is_some());
        assert_eq!(revoked.map(|(serial, _)| serial.as_str()).collect::<Vec<_>>(), ["03"]);
    }

    #[test]
    fn a_copy_from_before_a_rotation_follows_the_ca_of_the_snapshot() {
        let root = std::env::temp_dir().join(format!("muster-recovery-ca-{}", std::process::id()));
        let (data_dir, advertise) = (DataDir::new(&root), "127.0.0.1:7400".parse().unwrap());
        let context = data_dir.path("context.json");
        init(
            &data_dir,
            &Init { platform: shop(), name: shop(), advertise, timings: "lan".to_owned(), context },
        )
        .unwrap();
        let (seal, former) = (data_dir.seal_key().unwrap(), data_dir.bootstrap_ca().unwrap().unwrap());
        let later = SystemClock::shared().now_ms() + 60_000;
        let next = Ca::create(&shop(), later).unwrap();
        let sealed =
            |ca: &Ca| STANDARD.encode(seal.seal(ca.key_pem().expose().as_bytes(), bound_to(CA_KEY)).unwrap());
        let mut before = platform();
        let (name, of_former) = (CA_KEY.to_owned(), sealed(&former));
        change(
            &mut before,
            2,
            CommandKind::PutSecret { name, sealed: of_former, replaces: 0, certificate: None },
        );
        let mut after = before.clone();
        let new = NewCa {
            pem: next.pem().to_owned(),
            vouched: former.cross_sign(&next, &shop(), later).unwrap(),
            former: former.pem().to_owned(),
            sealed: sealed(&next),
        };
        change(&mut after, 3, CommandKind::BeginCaRotation(Box::new(new)));

        follow_ca(&data_dir, &mut before).unwrap();
        assert!(before.certificates.is_empty(), "it has that one");
        follow_ca(&data_dir, &mut after).unwrap();
        assert_eq!(data_dir.credentials().unwrap().ca(), mark(&after.ca.as_ref().unwrap().bundle()));
        assert_eq!(after.certificates.len(), 1);
        let (foreign, own) = (SealKey::generate().unwrap(), data_dir.ca_pem().unwrap());
        assert!(is_issuer(&after, &seal, &own).unwrap());
        assert!(is_issuer(&after, &foreign, &own).is_err(), "no secret of this state could be opened");
        let refused = follow_ca(&data_dir, &mut before).unwrap_err().to_string();
        assert!(refused.contains("predates a CA rotation"), "{refused}");
        std::fs::remove_dir_all(root).unwrap();
    }

    #[test]
    fn a_new_address_yields_a_rejoin_command_for_every_host() {
        let mut state = platform();
        let host = HostRegistration {
            id: HostId::new("0123456789abcdef").unwrap(),
            name: Name::new("h2").unwrap(),
            address: [10, 0, 0, 2].into(),
            zone: "z".to_owned(),
            labels: Default::default(),
            key_digest: String::new(),
        };
        change(&mut state, 2, CommandKind::RegisterHost(host));
        let (before, new): (SocketAddr, SocketAddr) =
            ("10.0.0.1:7400".parse().unwrap(), "10.0.0.9:7400".parse().unwrap());
        let mut node = NodeFile {
            node: 1,
            name: Name::new("h1").unwrap(),
            platform_id: "x".to_owned(),
            platform: shop(),
            advertise: before,
            timings: "lan".to_owned(),
            known: Vec::new(),
            has_log: true,
            incarnation: 1,
        };
        for same in [None, Some(before)] {
            assert!(set_address(&mut node, same, &state).is_empty() && node.advertise == before);
        }
        let instructions = set_address(&mut node, Some(new), &state);
        assert_eq!(node.advertise, new);
        assert!(instructions[0].contains("admin issue"), "{instructions:?}");
        assert!(
            instructions[1].contains("h2: ") && instructions[1].contains("--coordinator 10.0.0.9:7400"),
            "{instructions:?}"
        );
    }

    fn initialized(root: &Path) -> DataDir {
        let (data_dir, advertise) = (DataDir::new(root), "127.0.0.1:7400".parse().expect("an address"));
        let context = data_dir.path("context.json");
        let options = Init { platform: shop(), name: shop(), advertise, timings: "lan".to_owned(), context };
        init(&data_dir, &options).expect("the directory is new");
        data_dir
    }

    #[tokio::test]
    async fn the_survivor_with_the_newest_log_is_named() {
        let root = std::env::temp_dir().join(format!("muster-recovery-best-{}", std::process::id()));
        let data_dir = initialized(&root);
        for (dir, index) in [("log", 5), ("best", 9), ("better", 7)] {
            std::fs::create_dir(data_dir.path(dir)).expect("a directory can be made");
            let disk = open(&data_dir.path(dir)).expect("nobody has it");
            let node = Node { id: 1, endpoint: "127.0.0.1:7400".to_owned(), key: "k".to_owned() };
            let from = Position { term: 1, index };
            let beginning = NewGroup { platform: "x", node, from, term: 1, at_ms: 1, body: b"state" };
            create_group(&disk, &beginning).expect("it is empty");
        }
        let others = vec![data_dir.path("best"), data_dir.path("better")];
        let options = Recover { others, compared: false, advertise: None };
        let refused = recover(&data_dir, &options).await.expect_err("both know more").to_string();
        let best = format!("{} has a newer log than this coordinator", data_dir.path("best").display());
        assert!(refused.contains(&best), "{refused}");
        std::fs::remove_dir_all(root).expect("the directory is ours");
    }

    #[test]
    fn the_previous_log_is_mentioned_only_if_it_existed() {
        let root = std::env::temp_dir().join(format!("muster-recovery-kept-{}", std::process::id()));
        let data_dir = initialized(&root);
        let recover_once = || {
            let from = Position { term: 1, index: 1 };
            let recovered =
                RecoveredState { state: platform(), at_ms: 1, term: 1, from, how: "restored".to_owned() };
            let node = data_dir.node().expect("it is a coordinator's");
            let started = start_incarnation(&data_dir, node, recovered, &BTreeSet::new())
                .expect("nothing is in the way");
            next_steps(&data_dir, &started).expect("it is a coordinator's").join("\n")
        };
        let (first, second) = (recover_once(), recover_once());
        assert!(!first.contains("the previous log"), "{first}");
        assert!(
            second.contains("the previous log is kept in") && second.contains("log.before-3"),
            "{second}"
        );
        std::fs::remove_dir_all(root).expect("the directory is ours");
    }

    #[test]
    fn an_unreadable_log_is_ignored_only_with_the_older_flag() {
        let root = std::env::temp_dir().join(format!("muster-recovery-{}", std::process::id()));
        let (data_dir, mut lines) = (DataDir::new(&root), Vec::new());
        std::fs::create_dir_all(data_dir.path("log")).unwrap();
        assert!(own_log(&data_dir, false, &mut lines).unwrap().is_none() && lines.is_empty());
        std::fs::write(data_dir.path("log").join("node.json"), "half").unwrap();
        let refused = own_log(&data_dir, false, &mut lines).err().unwrap().to_string();
        assert!(refused.contains("node.json") && refused.ends_with("`--older`"), "{refused}");
        assert!(own_log(&data_dir, true, &mut lines).unwrap().is_none());
        assert!(lines[0].ends_with("moved aside unchanged"), "{lines:?}");
        std::fs::remove_dir_all(root).unwrap();
    }
}
