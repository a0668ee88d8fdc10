//! `recover` and `restore`: create a single-node Raft group on a stopped coordinator, from its log or from a snapshot.
//!
//! Procedure: `docs/troubleshooting/control-plane-recovery.md`. Safety argument: `docs/development/adr/0014-recovery.md`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use muster_consensus::{Beginning, Disk, Node, OsDisk, Position, Stopped, found};
use muster_core::apply::apply;
use muster_core::recovery::incarnation;
use muster_core::state::command::{Command, LogMeta};
use muster_core::state::format::{decode_state, encode_state};
use muster_core::state::{Host, State};
use muster_model::ids::{HostId, LogIndex};
use muster_model::time::Timestamp;
use muster_runtime::clock::SystemClock;
use muster_runtime::snapshot_file::{self, STATE_MAX};

use crate::cluster::membership::{Answered, hello};
use crate::cluster::replica::Replica;
use crate::lifecycle::data_dir::{DataDir, Known, NodeFile, group_name};
use crate::pki::authority::{catch_up, record, signs};

/// The gap left after the last known log index, so that new entries do not reuse indexes that only lost coordinators had.
const ENTRIES_SKIPPED: u64 = 1_000;
/// The directory in which the new log is written before it replaces the old one.
const NEW: &str = "log.new";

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
pub async fn recover(home: &DataDir, wish: &Recover) -> Result<Vec<String>> {
    let _lock = home.lock()?;
    let mut node = ready(home)?;
    if finish_interrupted(home)? {
        return Ok(vec!["completed an interrupted recovery".to_owned()]);
    }
    let disk = open(&home.path("log"))?;
    let own = Stopped::open(&disk)?;
    let mut lines = vec![line(&home.path("log"), &own)];
    let (mut most, mut better) = (own.position(), None);
    for dir in &wish.others {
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
        if other.position() > most {
            (most, better) = (other.position(), Some(dir));
        }
    }
    let table = lines.join("\n");
    if let Some(better) = better {
        bail!(
            "{table}\n{} has a newer log than this coordinator: run `recover` there, then rejoin this one",
            better.display()
        );
    }
    let voters = own.voters();
    if wish.others.is_empty() && !wish.compared && voters.len() > 1 {
        bail!(
            "{table}\nonly this one of {} voters was checked. If another one survived, compare their logs: \
             the higher term wins, then the higher index. `--others DIRECTORY` compares copies of their \
             directories. If this log is the newest that survives, pass `--i-have-compared`",
            voters.len()
        );
    }
    refuse_living(home, &node, &voters).await?;
    let mut replica = Replica::default();
    let at_ms = own.replay(&mut replica)?;
    let state = State::clone(&replica.state());
    let moved = move_to(&mut node, wish.advertise, &state);
    let found = Found { state, at_ms, term: own.term(), from: own.position(), how: "recovered".to_owned() };
    drop((own, disk));
    let begun = begin(home, node, found, &BTreeSet::new())?;
    lines.extend(told(home, &begun)?);
    lines.extend(moved);
    Ok(lines)
}

/// Starts a new incarnation from a snapshot file. Returns the lines to print.
///
/// # Errors
/// The coordinator is running or was removed, or a quorum still responds; or the snapshot is damaged, belongs to another
/// platform, predates a CA rotation, or is older than the local log.
pub async fn restore(home: &DataDir, wish: &Restore) -> Result<Vec<String>> {
    let _lock = home.lock()?;
    let mut node = ready(home)?;
    if finish_interrupted(home)? {
        return Ok(vec!["completed an interrupted recovery".to_owned()]);
    }
    let size =
        std::fs::metadata(&wish.from).with_context(|| format!("reading {}", wish.from.display()))?.len();
    ensure!(size <= STATE_MAX + 4096, "{} is too large to be a snapshot", wish.from.display());
    let file = std::fs::read(&wish.from).with_context(|| format!("reading {}", wish.from.display()))?;
    let (head, body) = snapshot_file::decode(&file).with_context(|| format!("{}", wish.from.display()))?;
    ensure!(
        head.platform_id == node.platform_id,
        "{} belongs to platform {} ({}), but this coordinator belongs to {} ({})",
        wish.from.display(),
        head.platform,
        head.platform_id,
        node.platform,
        node.platform_id
    );
    let mut from = Position { term: head.term, index: head.index };
    // Fallbacks for when there is no readable log.
    let (mut term, mut voters) = (head.term, known(&node));
    let mut lines =
        vec![format!("{}  incarnation {}  index {}", wish.from.display(), head.incarnation, head.index)];
    if let Some(own) = own_log(home, wish.older, &mut lines)? {
        let newer = (node.incarnation, own.position().index) > (head.incarnation, head.index);
        if newer && !wish.older {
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
    let mut state = decode_state(body).with_context(|| format!("{}", wish.from.display()))?;
    follow_ca(home, &mut state).with_context(|| format!("{}", wish.from.display()))?;
    refuse_living(home, &node, &voters).await?;
    node.incarnation = node.incarnation.max(head.incarnation);
    let moved = move_to(&mut node, wish.advertise, &state);
    let how = format!("restored from a snapshot of index {}", head.index);
    let at_ms = state.at.0;
    let begun = begin(home, node, Found { state, at_ms, term, from, how }, &BTreeSet::new())?;
    lines.extend(told(home, &begun)?);
    lines.extend(moved);
    Ok(lines)
}

/// Reissues this coordinator's certificate if the snapshot has a newer CA, as when the directory was copied before a
/// rotation. Must precede [`refuse_living`], because running peers accept only certificates of the new CA.
fn follow_ca(home: &DataDir, state: &mut State) -> Result<()> {
    let (seal, own) = (home.seal_key()?, home.ca_pem()?);
    if signs(state, &seal, &own)? {
        return Ok(());
    }
    let who = home.credentials()?.certificate().identity.clone();
    let csr = home.key()?.csr(&who.name)?;
    let given = catch_up(state, &seal, &own, &csr, &who, SystemClock::shared().now_ms())?.context(
        "the snapshot predates a CA rotation (`muster ca rotate`): agents, operators and the other \
         coordinators no longer trust its CA. Use a newer snapshot, or `rebuild` from the hosts: \
         docs/troubleshooting/control-plane-recovery.md",
    )?;
    home.store_certificate(&given.pem, &given.ca_pem)?;
    let meta = LogMeta { index: state.index, at: state.at };
    apply(state, &Command::internal(record(&given.certificate)), meta)?;
    Ok(())
}

/// Sets the advertised address. If it changed, returns instructions for reconnecting operators and agents.
fn move_to(node: &mut NodeFile, advertise: Option<SocketAddr>, state: &State) -> Vec<String> {
    let Some(at) = advertise.filter(|at| *at != node.advertise) else { return Vec::new() };
    node.advertise = at;
    let told = "contexts and agents know only the previous addresses. Create a context for your workstation:\n  \
         muster-coordinator admin issue --name NAME --out FILE\nthen rejoin each host with its own token \
         (`muster token host`); its members keep running:";
    std::iter::once(told.to_owned()).chain(joins(state, &BTreeSet::new(), at)).collect()
}

/// The command that rejoins each host, except the `lost` ones, to the coordinator at `at`.
pub(crate) fn joins(state: &State, lost: &BTreeSet<HostId>, at: SocketAddr) -> Vec<String> {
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
fn own_log(home: &DataDir, older: bool, lines: &mut Vec<String>) -> Result<Option<Stopped>> {
    let dir = home.path("log");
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
fn known(node: &NodeFile) -> Vec<Node> {
    let known = node.known.iter();
    known.map(|k| Node { id: k.node, endpoint: k.endpoint.clone(), key: k.key_digest.clone() }).collect()
}

fn ready(home: &DataDir) -> Result<NodeFile> {
    if let Some(why) = home.removed()? {
        bail!("{why}");
    }
    home.node()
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
async fn refuse_living(home: &DataDir, node: &NodeFile, voters: &[Node]) -> Result<()> {
    let tls = home.tls(node, SystemClock::shared())?;
    let mut living = Vec::new();
    for other in voters.iter().filter(|other| other.id != node.node) {
        match hello(&other.endpoint, &other.key, &tls).await {
            Answered::Hello(..) => living.push(other.endpoint.clone()),
            Answered::Revoked => bail!(
                "the platform is running at {} without this coordinator: move {} away, then run \
                 `muster-coordinator join`",
                other.endpoint,
                home.path("").display()
            ),
            Answered::Nothing => {}
        }
    }
    if living.len() + 1 > voters.len() / 2 && !living.is_empty() {
        bail!(
            "no recovery is needed: this coordinator forms a quorum with those running at {}. Start it \
             with `systemctl start muster-coordinator`",
            living.join(" and ")
        );
    }
    Ok(())
}

/// The state and Raft position from which a new incarnation starts.
pub(crate) struct Found {
    pub state: State,
    pub at_ms: u64,
    pub term: u64,
    pub from: Position,
    pub how: String,
}

/// The result of [`begin`].
pub(crate) struct Begun {
    pub incarnation: u64,
    /// Where the previous log was moved, if there was one.
    pub aside: Option<PathBuf>,
}

/// The closing summary and the operator's next steps.
fn told(home: &DataDir, begun: &Begun) -> Result<Vec<String>> {
    let node = home.node()?;
    let kept = begun.aside.iter().map(|aside| format!("the previous log is kept in {}", aside.display()));
    let next = [
        format!(
            "incarnation {} of platform {} starts with a single coordinator, {} at {}",
            begun.incarnation, node.platform, node.name, node.advertise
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
pub(crate) fn begin(
    home: &DataDir,
    node: NodeFile,
    found_here: Found,
    lost: &BTreeSet<HostId>,
) -> Result<Begun> {
    let Found { mut state, at_ms, term, from, how } = found_here;
    let key = home.key()?.digest().to_string();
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
        known: vec![Known { node: node.node, endpoint: node.advertise.to_string(), key_digest: key.clone() }],
        has_log: true,
        incarnation,
        ..node
    };
    let new = home.path(NEW);
    if new.exists() {
        std::fs::remove_dir_all(&new).with_context(|| format!("removing {}", new.display()))?;
    }
    std::fs::create_dir(&new).with_context(|| format!("creating {}", new.display()))?;
    let disk: Arc<dyn Disk> = Arc::new(OsDisk::open(&new)?);
    let member = Node { id: node.node, endpoint: node.advertise.to_string(), key };
    let group = group_name(&node.platform_id, incarnation);
    let body = encode_state(&state);
    let from = Position { term: from.term, index };
    found(&disk, &Beginning { platform: &group, node: member, from, term, at_ms, body: &body })?;
    drop(disk);
    home.store_node(&node)?;
    let before = home.path("log").exists();
    let aside = before.then(|| home.path(&format!("log.before-{incarnation}")));
    if let Some(path) = &aside {
        std::fs::rename(home.path("log"), path).with_context(|| format!("renaming to {}", path.display()))?;
    }
    finish_interrupted(home)?;
    Ok(Begun { incarnation, aside })
}

/// Renames the new log into place if the old one is gone. Returns whether it did.
fn finish_interrupted(home: &DataDir) -> Result<bool> {
    let (log, new) = (home.path("log"), home.path(NEW));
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
    std::fs::File::open(home.path(""))?.sync_all()?;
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
    fn the_one_that_goes_on_keeps_its_key_also_under_an_earlier_number_and_after_its_removal() {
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
        let (home, advertise) = (DataDir::new(&root), "127.0.0.1:7400".parse().unwrap());
        let context = home.path("context.json");
        init(&home, &Init { platform: shop(), name: shop(), advertise, timings: "lan".to_owned(), context })
            .unwrap();
        let (seal, former) = (home.seal_key().unwrap(), home.bootstrap_ca().unwrap().unwrap());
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
            vouched: former.vouch_for(&next, &shop(), later).unwrap(),
            former: former.pem().to_owned(),
            sealed: sealed(&next),
        };
        change(&mut after, 3, CommandKind::BeginCaRotation(Box::new(new)));

        follow_ca(&home, &mut before).unwrap();
        assert!(before.certificates.is_empty(), "it has that one");
        follow_ca(&home, &mut after).unwrap();
        assert_eq!(home.credentials().unwrap().ca(), mark(&after.ca.as_ref().unwrap().bundle()));
        assert_eq!(after.certificates.len(), 1);
        let (foreign, own) = (SealKey::generate().unwrap(), home.ca_pem().unwrap());
        assert!(signs(&after, &seal, &own).unwrap());
        assert!(signs(&after, &foreign, &own).is_err(), "no secret of this state could be opened");
        let refused = follow_ca(&home, &mut before).unwrap_err().to_string();
        assert!(refused.contains("predates a CA rotation"), "{refused}");
        std::fs::remove_dir_all(root).unwrap();
    }

    #[test]
    fn of_another_address_every_host_is_told() {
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
            assert!(move_to(&mut node, same, &state).is_empty() && node.advertise == before);
        }
        let told = move_to(&mut node, Some(new), &state);
        assert_eq!(node.advertise, new);
        assert!(told[0].contains("admin issue"), "{told:?}");
        assert!(told[1].contains("h2: ") && told[1].contains("--coordinator 10.0.0.9:7400"), "{told:?}");
    }

    fn made(root: &Path) -> DataDir {
        let (home, advertise) = (DataDir::new(root), "127.0.0.1:7400".parse().expect("an address"));
        let context = home.path("context.json");
        let wish = Init { platform: shop(), name: shop(), advertise, timings: "lan".to_owned(), context };
        init(&home, &wish).expect("the directory is new");
        home
    }

    #[tokio::test]
    async fn of_several_survivors_that_know_more_the_best_is_named() {
        let root = std::env::temp_dir().join(format!("muster-recovery-best-{}", std::process::id()));
        let home = made(&root);
        for (dir, index) in [("log", 5), ("best", 9), ("better", 7)] {
            std::fs::create_dir(home.path(dir)).expect("a directory can be made");
            let disk = open(&home.path(dir)).expect("nobody has it");
            let node = Node { id: 1, endpoint: "127.0.0.1:7400".to_owned(), key: "k".to_owned() };
            let from = Position { term: 1, index };
            let beginning = Beginning { platform: "x", node, from, term: 1, at_ms: 1, body: b"state" };
            found(&disk, &beginning).expect("it is empty");
        }
        let others = vec![home.path("best"), home.path("better")];
        let wish = Recover { others, compared: false, advertise: None };
        let refused = recover(&home, &wish).await.expect_err("both know more").to_string();
        let best = format!("{} has a newer log than this coordinator", home.path("best").display());
        assert!(refused.contains(&best), "{refused}");
        std::fs::remove_dir_all(root).expect("the directory is ours");
    }

    #[test]
    fn a_log_is_said_to_be_kept_only_if_there_was_one() {
        let root = std::env::temp_dir().join(format!("muster-recovery-kept-{}", std::process::id()));
        let home = made(&root);
        let begin_anew = || {
            let from = Position { term: 1, index: 1 };
            let found = Found { state: platform(), at_ms: 1, term: 1, from, how: "restored".to_owned() };
            let node = home.node().expect("it is a coordinator's");
            let begun = begin(&home, node, found, &BTreeSet::new()).expect("nothing is in the way");
            told(&home, &begun).expect("it is a coordinator's").join("\n")
        };
        let (first, second) = (begin_anew(), begin_anew());
        assert!(!first.contains("the previous log"), "{first}");
        assert!(
            second.contains("the previous log is kept in") && second.contains("log.before-3"),
            "{second}"
        );
        std::fs::remove_dir_all(root).expect("the directory is ours");
    }

    #[test]
    fn a_log_that_cannot_be_read_is_put_aside_only_if_that_was_meant() {
        let root = std::env::temp_dir().join(format!("muster-recovery-{}", std::process::id()));
        let (home, mut lines) = (DataDir::new(&root), Vec::new());
        std::fs::create_dir_all(home.path("log")).unwrap();
        assert!(own_log(&home, false, &mut lines).unwrap().is_none() && lines.is_empty());
        std::fs::write(home.path("log").join("node.json"), "half").unwrap();
        let refused = own_log(&home, false, &mut lines).err().unwrap().to_string();
        assert!(refused.contains("node.json") && refused.ends_with("`--older`"), "{refused}");
        assert!(own_log(&home, true, &mut lines).unwrap().is_none());
        assert!(lines[0].ends_with("moved aside unchanged"), "{lines:?}");
        std::fs::remove_dir_all(root).unwrap();
    }
}
