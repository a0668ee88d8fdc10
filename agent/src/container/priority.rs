//! What a member's class means to the kernel: its CPU weight, its memory protection and its OOM score (ADR 59).

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use muster_model::plan::{Class, MemberPlan};

use super::freezer;

/// The least reservation that Docker accepts.
const RESERVATION_MIN: u64 = 6 << 20;

/// The class of a new container. Coordinators before 0.5 send none, and their databases must keep their weight.
#[must_use]
pub fn class_of(member: &MemberPlan) -> Class {
    let unclassified = if member.rendered.system_id.is_some() { Class::Engine } else { Class::App };
    member.class.unwrap_or(unclassified)
}

/// Docker's CPU shares. With cgroup v2, runc converts them to weights of 20, 313 and 469, and since 1.3.2 to 59, 532 and 742.
/// An app has none, because only then is its weight 100 with both: the earlier formula turns 1024 shares into 39.
#[must_use]
pub const fn cpu_shares(class: Class) -> Option<i64> {
    match class {
        Class::Background => Some(512),
        Class::App => None,
        Class::Engine => Some(8_192),
        Class::Control => Some(12_288),
    }
}

/// The memory that the kernel reclaims last (`memory.low`). Protecting the whole limit would let a database's page cache
/// displace Docker and sshd.
#[must_use]
pub fn memory_reservation(class: Class, limit: u64) -> Option<i64> {
    i64::try_from(limit / 2).ok().filter(|_| class >= Class::Engine && limit / 2 >= RESERVATION_MIN)
}

/// `oom_score_adj`. The daemons have -900.
#[must_use]
pub const fn oom_score(class: Class) -> i64 {
    match class {
        Class::Background => 800,
        Class::App => 300,
        Class::Engine => -500,
        Class::Control => -800,
    }
}

/// Gives this score to a container's processes, except to those that have chosen their own, as PostgreSQL's backends do.
///
/// # Errors
/// The container has stopped, or the score is negative and this process lacks `CAP_SYS_RESOURCE`.
pub fn set_oom_score(first: u32, score: i64) -> io::Result<()> {
    let switch = freezer::switch(first).map_err(|error| io::Error::new(io::ErrorKind::NotFound, error))?;
    set_scores(first, &switch.with_file_name("cgroup.procs"), score)
}

fn set_scores(first: u32, processes: &Path, score: i64) -> io::Result<()> {
    let inherited = read_score(first)?;
    if inherited == score {
        return Ok(());
    }
    let others = || {
        let listed = fs::read_to_string(processes)?;
        let listed = listed.lines().filter_map(|line| line.parse().ok());
        for process in listed.filter(|it| *it != first && read_score(*it).ok() == Some(inherited)) {
            // It may have exited.
            fs::write(score_file(process), score.to_string()).ok();
        }
        io::Result::Ok(())
    };
    // The first process marks the work as done. Those that were forked meanwhile follow.
    others()?;
    fs::write(score_file(first), score.to_string())?;
    others()
}

fn score_file(process: u32) -> PathBuf {
    format!("/proc/{process}/oom_score_adj").into()
}

fn read_score(process: u32) -> io::Result<i64> {
    fs::read_to_string(score_file(process))?.trim().parse().map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use muster_model::plan::{Ask, Probe};

    use super::*;
    use crate::fixtures;

    #[test]
    fn a_database_in_a_plan_without_classes_keeps_its_weight() {
        let mut member = fixtures::member(1);
        assert_eq!(cpu_shares(class_of(&member)), None);
        member.rendered.system_id = Some(Probe { timeout_ms: 1_000, ask: Ask::Tcp { port: 1 } });
        assert_eq!(cpu_shares(class_of(&member)), Some(8_192));
        member.class = Some(Class::Control);
        assert_eq!(class_of(&member), Class::Control);
    }

    #[test]
    fn a_process_that_chose_its_score_keeps_it() {
        let mut children = [(); 3].map(|()| Command::new("sleep").arg("60").spawn().unwrap());
        let ids = children.each_ref().map(std::process::Child::id);
        let listing = tempfile::NamedTempFile::new().unwrap();
        fs::write(&listing, ids.map(|id| id.to_string()).join("\n")).unwrap();
        fs::write(score_file(ids[2]), "999").unwrap();
        let set = set_scores(ids[0], listing.path(), 998);
        let scores = ids.map(|id| read_score(id).unwrap());
        for child in &mut children {
            child.kill().unwrap();
            child.wait().unwrap();
        }
        set.unwrap();
        assert_eq!(scores, [998, 998, 999]);
    }
}
