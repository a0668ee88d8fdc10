//! Measures the members' directories within a time budget, and attributes their growth.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use muster_model::ids::MemberId;
use muster_model::observed::MemberSpace;

use crate::container::footprint::Footprint;
use crate::storage::usage::{Tree, Usage};
use crate::storage::writeback::Appended;

/// The files of a member that is seen for the first time count as growth if they are at most this old.
const NEW_FOR: Duration = Duration::from_secs(60);
/// The longest time between two passes over a small tree, and between two listings of open files.
const IDLE_PERIOD: Duration = Duration::from_secs(60);
/// A pass over a tree with this many files takes a few milliseconds.
const SMALL_TREE: u32 = 10_000;

/// How hard to measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effort {
    Idle,
    /// Something has taken disk space.
    Changed,
    /// It has, and the reserve is near.
    Urgent,
}

impl Effort {
    /// The time for walks in one round.
    const fn budget(self) -> Duration {
        Duration::from_millis(match self {
            Self::Idle => 2,
            Self::Changed => 20,
            Self::Urgent => 100,
        })
    }

    /// The time between two passes over a tree.
    fn rest(self, tree: &Tree) -> Duration {
        let files = u32::try_from(tree.total().files).unwrap_or(u32::MAX);
        match self {
            Self::Idle => IDLE_PERIOD.max(Duration::from_millis(10) * files),
            Self::Changed => Duration::from_millis(1) * files.saturating_sub(SMALL_TREE),
            Self::Urgent => Duration::ZERO,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Volume,
    /// Another member's volume.
    Shared,
    Layer,
    Logs,
}

/// A directory that a member writes to.
#[derive(Debug, Clone)]
pub struct Directory {
    pub part: Part,
    pub on_host: PathBuf,
    /// Its path in the container.
    pub inside: Option<PathBuf>,
}

/// A member to measure.
#[derive(Debug, Clone)]
pub struct Subject {
    pub member: MemberId,
    pub directories: Vec<Directory>,
    /// When its container started, if it runs.
    pub started: Option<SystemTime>,
    pub footprint: Option<Footprint>,
}

impl Subject {
    fn own(&self) -> impl Iterator<Item = &Directory> {
        self.directories.iter().filter(|it| it.part != Part::Shared)
    }

    /// The directory on the host that has a file of the container, and the file's path in it.
    fn locate<'a>(&'a self, file: &'a Path) -> Option<(&'a Path, &'a Path)> {
        let within = |it: &'a Directory| Some((&*it.on_host, file.strip_prefix(it.inside.as_ref()?).ok()?));
        self.directories.iter().filter_map(within).min_by_key(|(_, rest)| rest.as_os_str().len())
    }
}

#[derive(Debug, Default)]
struct Account {
    /// Its net growth, by device.
    grown: BTreeMap<u64, Usage>,
    /// The bytes of its open files that are deleted, by device; `None` before the first listing.
    deleted: Option<BTreeMap<u64, i64>>,
    /// When its open files were last listed, and how long that took.
    listed: Option<(Instant, Duration)>,
    /// Its write counter when a volume that it shares last grew.
    written: u64,
}

/// The measurements of all members.
#[derive(Debug, Default)]
pub struct Meters {
    trees: BTreeMap<PathBuf, (MemberId, Tree)>,
    accounts: BTreeMap<MemberId, Account>,
}

impl Meters {
    /// One round. `since` has the start of the period of interest for each device.
    pub fn measure(&mut self, subjects: &[Subject], effort: Effort, since: &BTreeMap<u64, SystemTime>) {
        self.follow(subjects);
        for subject in subjects {
            self.list_open_files(subject, effort);
        }
        let (deadline, count) = (Instant::now() + effort.budget(), self.trees.len());
        let mut trees: Vec<&mut Tree> = self.trees.values_mut().map(|(_, tree)| tree).collect();
        // Small trees come first, and leave the rest of their share to the large ones and to those that grow fast.
        trees.sort_by_key(|tree| (tree.is_behind(), tree.total().files));
        for (index, tree) in trees.into_iter().enumerate() {
            let (now, left) = (Instant::now(), u32::try_from(count - index).unwrap_or(u32::MAX));
            let since = since.get(&tree.device()).copied().unwrap_or(UNIX_EPOCH);
            tree.advance(now + deadline.saturating_duration_since(now) / left, effort.rest(tree), since);
        }
        self.attribute(subjects);
    }

    /// Adds the trees that are new, and drops those that are gone.
    fn follow(&mut self, subjects: &[Subject]) {
        let wanted: BTreeMap<&PathBuf, &Subject> =
            subjects.iter().flat_map(|subject| subject.own().map(move |it| (&it.on_host, subject))).collect();
        for (_, (owner, tree)) in self.trees.extract_if(.., |path, _| !wanted.contains_key(path)) {
            let grown = self.accounts.entry(owner).or_default().grown.entry(tree.device()).or_default();
            *grown = *grown - tree.total();
        }
        self.accounts.retain(|member, _| subjects.iter().any(|it| it.member == *member));
        for (path, subject) in wanted {
            if !self.trees.contains_key(path) {
                let now = SystemTime::now();
                let started = subject.started.map_or(now, |started| started.max(now - NEW_FOR));
                self.trees.extend(Tree::open(path, started).map(|it| (path.clone(), (subject.member, it))));
            }
        }
    }

    fn list_open_files(&mut self, subject: &Subject, effort: Effort) {
        let (account, begin) = (self.accounts.entry(subject.member).or_default(), Instant::now());
        let is_due = account.listed.is_none_or(|(at, took)| {
            let pause = match effort {
                Effort::Idle => IDLE_PERIOD,
                Effort::Changed => took * 100,
                Effort::Urgent => took * 10,
            };
            begin.duration_since(at) >= pause.min(IDLE_PERIOD)
        });
        if subject.footprint.is_some() && !is_due {
            return;
        }
        let open = subject.footprint.as_ref().map(Footprint::open_files).unwrap_or_default();
        account.listed = subject.footprint.as_ref().map(|_| (begin, begin.elapsed()));
        for (directory, file) in open.written.iter().filter_map(|file| subject.locate(file)) {
            if let Some((_, tree)) = self.trees.get_mut(directory) {
                tree.expect_change(file);
            }
        }
        let mut deleted: BTreeMap<u64, i64> = BTreeMap::new();
        for (file, bytes) in &open.deleted {
            if let Some((_, tree)) = subject.locate(file).and_then(|(directory, _)| self.trees.get(directory))
            {
                *deleted.entry(tree.device()).or_default() += bytes.cast_signed();
            }
        }
        // What a container of an earlier agent has open is not new.
        let is_old = subject.started.is_some_and(|at| at.elapsed().is_ok_and(|age| age > NEW_FOR));
        if account.deleted.is_none() && is_old {
            account.deleted = subject.footprint.as_ref().map(|_| deleted);
            return;
        }
        let before = account.deleted.replace(deleted.clone()).unwrap_or_default();
        for (device, bytes) in deleted.into_iter().chain(before.into_iter().map(|(at, bytes)| (at, -bytes))) {
            account.grown.entry(device).or_default().bytes += bytes;
        }
    }

    /// Books each tree's growth. In a volume that a job or a backup shares, it belongs to the container that wrote most.
    fn attribute(&mut self, subjects: &[Subject]) {
        let mut written: BTreeMap<MemberId, u64> = BTreeMap::new();
        for (path, (owner, tree)) in &mut self.trees {
            let growth = tree.take_growth();
            if growth == Usage::default() {
                continue;
            }
            let mounts = |it: &&Subject| it.directories.iter().any(|directory| directory.on_host == *path);
            let users: Vec<&Subject> =
                subjects.iter().filter(mounts).filter(|it| it.started.is_some()).collect();
            let mut rank = |subject: &Subject| {
                let wrote = written.entry(subject.member).or_insert_with(|| {
                    let now = subject.footprint.as_ref().map_or(0, Footprint::bytes_written);
                    let account = self.accounts.entry(subject.member).or_default();
                    now.saturating_sub(std::mem::replace(&mut account.written, now))
                });
                (*wrote, subject.member == *owner)
            };
            let writer = match users.as_slice() {
                [only] => only.member,
                all => all.iter().max_by_key(|it| rank(it)).map_or(*owner, |it| it.member),
            };
            // What a borrower deletes beyond its own growth was the owner's.
            let has_grown =
                self.accounts.get(&writer).is_some_and(|it| it.grown.values().any(|it| it.bytes > 0));
            let writer = if growth.bytes < 0 && !has_grown { *owner } else { writer };
            *self.accounts.entry(writer).or_default().grown.entry(tree.device()).or_default() += growth;
        }
    }

    /// What was added to the files that grow fast since the last call, with their owners.
    pub fn take_appended(&mut self) -> impl Iterator<Item = (MemberId, Appended)> {
        self.trees.values_mut().flat_map(|(owner, tree)| tree.take_appended().map(|file| (*owner, file)))
    }

    /// A member's net growth on one device, or on all.
    pub fn grown(&self, member: MemberId, device: Option<u64>) -> Usage {
        let mut sum = Usage::default();
        let all = self.accounts.get(&member).into_iter().flat_map(|account| &account.grown);
        all.filter(|(on, _)| device.is_none_or(|device| device == **on)).for_each(|(_, usage)| sum += *usage);
        sum
    }

    /// What has been found of a member so far, without a rate.
    pub fn space(&self, subject: &Subject) -> MemberSpace {
        let of = |part: Part| {
            let directories = subject.directories.iter().filter(|it| it.part == part);
            directories.filter_map(|it| self.trees.get(&it.on_host)).map(|it| it.1.total().bytes).sum::<i64>()
        };
        let deleted = self.accounts.get(&subject.member).and_then(|it| it.deleted.as_ref());
        let deleted: i64 = deleted.into_iter().flat_map(BTreeMap::values).sum();
        MemberSpace {
            member: subject.member,
            volumes: (of(Part::Volume) + deleted).cast_unsigned(),
            layer: of(Part::Layer).cast_unsigned(),
            logs: of(Part::Logs).cast_unsigned(),
            rate: 0,
        }
    }

    /// Whether the first pass over a member's volumes has ended.
    pub fn is_measured(&self, subject: &Subject) -> bool {
        let volumes = subject.directories.iter().filter(|it| it.part == Part::Volume);
        volumes.filter_map(|it| self.trees.get(&it.on_host)).all(|(_, tree)| tree.is_measured())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_is_charged_for_the_volume_of_a_stopped_app() {
        let dir = tempfile::tempdir().unwrap();
        let subject = |member, part, started| Subject {
            member: MemberId(member),
            directories: vec![Directory {
                part,
                on_host: dir.path().to_owned(),
                inside: Some("/data".into()),
            }],
            started,
            footprint: None,
        };
        let subjects = [subject(1, Part::Volume, None), subject(2, Part::Shared, Some(SystemTime::now()))];
        let mut meters = Meters::default();
        meters.measure(&subjects, Effort::Urgent, &BTreeMap::new());
        std::fs::write(dir.path().join("export"), vec![1; 1 << 20]).unwrap();
        meters.measure(&subjects, Effort::Urgent, &BTreeMap::new());
        let found =
            subjects.map(|it| (meters.space(&it).bytes() >> 20, meters.grown(it.member, None).bytes >> 20));
        assert_eq!(found, [(1, 0), (0, 1)]);
    }
}
