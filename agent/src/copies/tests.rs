//! A link and a receiver over loopback, with the host's rsync; and the fate of copies that a plan does not list.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use muster_model::ids::MemberId;
use muster_model::plan::{CopyProblem, CopyStamp, HostPlan, ReceiveOrder};
use muster_model::time::Timestamp;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::capture::{Capture, Reader};
use super::link::{AtRest, Link};
use super::protocol::{self, Request};
use super::receiver::Receiver;
use super::source::Source;
use super::unlisted::{Evidence, sweep};
use crate::container::writers::Writers;
use crate::fixtures::{PLATFORM, member, plan};
use crate::storage::copy::keep::Owner;
use crate::storage::copy::scan::{Scan, Scope, TIMESTAMP_STEP};
use crate::storage::copy::store::Store;
use crate::storage::copy::tests::{assert_same, pattern};
use crate::storage::volumes::Volumes;

const MEMBER: MemberId = MemberId(1);

struct Hosts {
    dir: tempfile::TempDir,
    source: Source,
    to: SocketAddr,
    link: Link,
    stamp: watch::Receiver<Option<CopyStamp>>,
    _tasks: JoinSet<()>,
}

impl Hosts {
    async fn new(patches: bool) -> Self {
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let root = dir.path().join("source");
        fs::create_dir_all(root.join("files/data")).unwrap();
        let source = Source { root, directories: vec!["files/data".into()], writers: Writers::default() };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (to, (queue, calls), (report, stamp)) =
            (listener.local_addr().unwrap(), mpsc::channel(1), watch::channel(None));
        let receiver = Receiver::new(dir.path(), Store::path(&dir.path().join("copies"), MEMBER));
        let owner = || Some(Owner { platform: PLATFORM.to_owned(), slot: member(1).slot });
        let mut tasks = JoinSet::new();
        tasks.spawn(receiver.run(calls, owner, move |stamp| _ = report.send(stamp)));
        tasks.spawn(async move {
            let mut greetings = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let queues = BTreeMap::from([(MEMBER, queue.clone())]);
                greetings.spawn(super::dispatch(stream, Timestamp(60_000), queues));
            }
        });
        let mut link = Link::new(dir.path(), MEMBER, to);
        link.restart(patches);
        Self { dir, source, to, link, stamp, _tasks: tasks }
    }

    fn path(&self, file: &str) -> PathBuf {
        self.source.root.join("files/data").join(file)
    }

    fn copied(&self, file: &str) -> PathBuf {
        self.dir.path().join("copies/1/trees/current/files/data").join(file)
    }

    async fn scan(&self) -> Scan {
        tokio::time::sleep(TIMESTAMP_STEP).await;
        let source = self.source.clone();
        self.link.with(move |known, _| Ok(source.scan(known, Scope::Changed)?)).await.unwrap()
    }

    /// A last pass.
    async fn seal(&mut self, seal: u64) -> Result<(), CopyProblem> {
        let (scan, at_rest) =
            (self.scan().await, AtRest { seal: Some(seal), ..AtRest::since(Instant::now()) });
        assert!(self.link.send(&self.source.root, scan, Some(at_rest)).await?);
        self.stamp.wait_for(|stamp| stamp.is_some_and(|it| it.seal == Some(seal))).await.unwrap();
        assert_same(&self.path(""), &self.copied(""));
        Ok(())
    }

    /// `meanwhile` runs after the scan.
    async fn capture(&self, is_frozen: bool, meanwhile: impl FnOnce()) -> Option<Capture> {
        let (scan, source, state) = (self.scan().await, self.source.clone(), self.dir.path().to_owned());
        meanwhile();
        let read = self.link.with(move |known, meter| {
            let reader = Reader { known, source: &source, state: &state, meter };
            match is_frozen {
                true => reader.frozen(Duration::from_secs(60), drop).1.map(Some),
                false => reader.between_writes(scan, Instant::now()),
            }
        });
        read.await.unwrap()
    }
}

/// rsync runs in namespaces of its own.
fn can_run_rsync() -> bool {
    let works = std::process::Command::new("unshare").args(["--mount", "rsync", "--version"]).output();
    works.is_ok_and(|output| output.status.success()) || {
        muster_property::skipped!("a transfer needs root and rsync");
        false
    }
}

#[tokio::test]
async fn a_first_pass_skips_holes_and_later_ones_patch_what_rsync_has_sent() {
    if !can_run_rsync() {
        return;
    }
    let mut hosts = Hosts::new(true).await;
    fs::write(hosts.path("db"), pattern(2 << 20)).unwrap();
    File::create(hosts.path("sparse")).unwrap().write_all_at(b"end", 1 << 40).unwrap();
    let meter = hosts.link.restart(true);
    hosts.seal(1).await.unwrap();
    assert_eq!(meter.done.load(Ordering::Relaxed), (2 << 20) + 3);
    assert!(fs::metadata(hosts.copied("sparse")).unwrap().blocks() <= 8);
    File::options().write(true).open(hosts.path("db")).unwrap().write_all_at(b"row", 9_000).unwrap();
    let scan = hosts.scan().await;
    hosts.link.fetch_digests(&scan.changes).await.unwrap();
    let capture = hosts.capture(true, || ()).await.unwrap();
    assert!(capture.spool.length() < 5_000);
    hosts.link.send_capture(capture).await.unwrap();
    assert_same(&hosts.path(""), &hosts.copied(""));
    // As after a restart of the sender.
    hosts.link.start_over();
    fs::remove_file(hosts.path("db")).unwrap();
    hosts.seal(2).await.unwrap();
}

#[tokio::test]
async fn a_receiver_without_patches_gets_whole_files() {
    if !can_run_rsync() {
        return;
    }
    let mut hosts = Hosts::new(false).await;
    for file in ["db", "journal"] {
        fs::write(hosts.path(file), pattern(200_000)).unwrap();
    }
    hosts.seal(1).await.unwrap();
    fs::write(hosts.path("db"), pattern(300_000)).unwrap();
    fs::remove_file(hosts.path("journal")).unwrap();
    let capture = hosts.capture(true, || ()).await.unwrap();
    hosts.link.send_capture(capture).await.unwrap();
    assert_same(&hosts.path(""), &hosts.copied(""));
}

#[tokio::test]
async fn changes_are_read_without_a_freeze_only_between_two_writes() {
    let hosts = Hosts::new(true).await;
    fs::write(hosts.path("first"), "1").unwrap();
    let capture = hosts.capture(false, || fs::write(hosts.path("second"), "2").unwrap()).await.unwrap();
    assert!(capture.scan.changes.iter().any(|change| change.path.ends_with("second")));
    // The next write would come before this file is read.
    fs::write(hosts.path("large"), vec![1; 65 << 20]).unwrap();
    assert!(hosts.capture(false, || ()).await.is_none());
}

#[tokio::test]
async fn a_last_pass_does_not_wait_for_an_abandoned_one() {
    if !can_run_rsync() {
        return;
    }
    let mut hosts = Hosts::new(true).await;
    fs::write(hosts.path("log"), "first").unwrap();
    hosts.seal(1).await.unwrap();
    fs::write(hosts.path("log"), "second").unwrap();
    // This pass is abandoned just before its end.
    let (stalled, released) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    let (is_stalled, is_released) = (stalled.clone(), released.clone());
    let holds = Box::new(move || {
        is_stalled.store(true, Ordering::Relaxed);
        while !is_released.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(1));
        }
        true
    });
    let scan = hosts.scan().await;
    let until_stalled = async {
        while !stalled.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        _ = hosts.link.send(&hosts.source.root, scan, Some(AtRest { holds, ..AtRest::since(Instant::now()) })) => panic!(),
        () = until_stalled => released.store(true, Ordering::Relaxed),
    }
    fs::write(hosts.path("log"), "third").unwrap();
    hosts.seal(2).await.unwrap();
    // The receiver waits on a connection whose sender has disappeared.
    let (mut silent, start_over) = (
        protocol::connect(hosts.to).await.unwrap(),
        Request::Transfer { sequence: None, bytes: 0, files: 0 },
    );
    silent.write_all(&protocol::greeting(MEMBER, &start_over).unwrap()).await.unwrap();
    assert_eq!(protocol::read::<Result<bool, CopyProblem>>(&mut silent).await.unwrap(), Ok(true));
    let refused = tokio::time::timeout(Duration::from_secs(60), hosts.seal(3)).await;
    assert_eq!(refused, Ok(Err(CopyProblem::OutOfSequence)));
}

#[tokio::test]
async fn changes_are_never_applied_to_a_deleted_copy() {
    if !can_run_rsync() {
        return;
    }
    let mut hosts = Hosts::new(true).await;
    fs::write(hosts.path("old"), "1").unwrap();
    hosts.seal(1).await.unwrap();
    fs::remove_dir_all(hosts.dir.path().join("copies/1/trees")).unwrap();
    // More than the sockets buffer, so that the refusal arrives during the stream.
    (0..200).for_each(|number| fs::write(hosts.path(&number.to_string()), vec![1; 100_000]).unwrap());
    assert_eq!(hosts.seal(2).await, Err(CopyProblem::OutOfSequence));
    hosts.link.start_over();
    hosts.seal(3).await.unwrap();
}

#[test]
fn an_unlisted_copy_is_quarantined_unless_it_is_redundant_or_incomplete() {
    let dir = tempfile::tempdir().unwrap();
    let volumes = Volumes::open(dir.path()).unwrap();
    for number in 1..=4 {
        let store = Store::open(&Store::path(volumes.copies(), MemberId(number))).unwrap();
        store.label(&Owner { platform: PLATFORM.to_owned(), slot: member(1).slot }).unwrap();
        fs::create_dir_all(store.trees().join("current/files/data")).unwrap();
        fs::write(store.trees().join("current/files/data/page"), "text").unwrap();
        if number != 3 {
            store.commit(CopyStamp { taken: Timestamp(1), seal: None }, Default::default()).unwrap();
        }
    }
    assert!(!sweep(dir.path(), |id| id.0 != 4, &[MemberId(2)], Timestamp(9)).unwrap());
    assert_eq!(fs::read_dir(volumes.copies()).unwrap().count(), 1);
    let kept = volumes.quarantined(PLATFORM);
    let described: Vec<_> = kept.iter().map(|it| (it.member, it.slot.clone(), it.foreign)).collect();
    assert_eq!(described, [(MEMBER, Some(member(1).slot), false)]);
    assert_eq!(fs::read_to_string(dir.path().join("quarantine/1-9/files/data/page")).unwrap(), "text");
}

#[test]
fn a_copy_is_redundant_only_if_a_current_plan_has_just_said_so() {
    let listing = |counter, may_be_last| {
        let mut plan = plan(counter, Vec::new());
        plan.copies.receive.insert(MEMBER, ReceiveOrder { may_be_last, ..ReceiveOrder::default() });
        plan
    };
    let is_redundant = |history: &[(&HostPlan, bool, u64)]| {
        let mut evidence = Evidence::default();
        for (plan, is_connected, second) in history {
            evidence.note(plan, *is_connected, Timestamp(second * 1_000));
        }
        evidence.redundant() == [MEMBER]
    };
    let (intact, lost, dropped, mut restored) =
        (listing(1, false), listing(2, true), plan(3, Vec::new()), plan(3, Vec::new()));
    restored.generation.incarnation += 1;
    let known = [(&intact, true, 0), (&intact, true, 5)];
    let then = |later: &[(&HostPlan, bool, u64)]| is_redundant(&[&known[..], later].concat());
    assert!(then(&[(&dropped, true, 7)]));
    assert!(!then(&[(&restored, true, 7)]), "a snapshot was restored");
    assert!(!then(&[(&lost, true, 6), (&dropped, true, 7)]), "the source was lost");
    assert!(!then(&[(&intact, false, 10), (&intact, true, 90), (&dropped, true, 91)]), "this host was away");
    assert!(!is_redundant(&[(&intact, false, 0), (&dropped, true, 1)]), "the agent has just started");
}
