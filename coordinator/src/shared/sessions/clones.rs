//! Detects machines that share a host's key, such as a cloned VM. Their agents would otherwise replace each other's sessions
//! forever.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use muster_model::ids::BootId;
use muster_model::observed::Condition;

/// Agent runs remembered per host.
const RUNS_MAX: usize = 8;
/// The most clone addresses tracked per host.
const OTHERS_MAX: usize = 4;
/// A rejected agent retries every few seconds, so a clone that is silent for this long has stopped.
const GONE: Duration = Duration::from_secs(15);
/// A session without a heartbeat for this long can be taken over. Agents send two per second.
const SILENT: Duration = Duration::from_secs(2);

/// One agent process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentRun {
    pub boot: BootId,
    /// The source address of its connection.
    pub address: IpAddr,
    /// Whether that is the host's registered address.
    pub at_registered_address: bool,
}

/// The machines that have one host's key, as their sessions show.
#[derive(Debug, Default)]
pub struct Clones {
    /// The runs that have sent heartbeats, most recent last.
    recent_runs: VecDeque<AgentRun>,
    /// The last contact with each machine other than the session's holder.
    others: BTreeMap<IpAddr, Duration>,
}

impl Clones {
    /// Records a heartbeat of the run that holds the session.
    ///
    /// The directory lock keeps runs on one machine from overlapping. So a run that sends heartbeats both before and after
    /// another run is on a different machine. Only heartbeats count, because they follow the welcome, whereas the hello of
    /// an exited agent can arrive late.
    pub fn beat(&mut self, run: &AgentRun, now: Duration) {
        self.others.retain(|_, last_seen| now.saturating_sub(*last_seen) < GONE);
        if let Some(last) = self.recent_runs.back_mut().filter(|last| last.boot == run.boot) {
            last.address = run.address;
            return;
        }
        self.others.remove(&run.address);
        let rival = self.recent_runs.back().map(|last| last.address);
        let before = self.recent_runs.iter().position(|known| known.boot == run.boot);
        if let (Some(rival), Some(before)) = (rival, before) {
            self.recent_runs.remove(before);
            self.record_clone(rival, now);
        }
        self.recent_runs.push_back(run.clone());
        if self.recent_runs.len() > RUNS_MAX {
            self.recent_runs.pop_front();
        }
    }

    /// Whether to reject `run` because clones exist and `holder`, whose last heartbeat was at `beat`, is alive. A run at the
    /// registered address displaces a clone that took the session while the host restarted.
    pub fn should_reject(
        &mut self,
        run: &AgentRun,
        holder: &AgentRun,
        beat: Duration,
        now: Duration,
    ) -> bool {
        let beats = now.saturating_sub(beat) < SILENT;
        let rightful = holder.at_registered_address || !run.at_registered_address;
        let stays = !self.others.is_empty() && holder.boot != run.boot && beats && rightful;
        if stays {
            self.record_clone(run.address, now);
        }
        stays
    }

    fn record_clone(&mut self, other: IpAddr, now: Duration) {
        if self.others.len() < OTHERS_MAX || self.others.contains_key(&other) {
            self.others.insert(other, now);
        }
    }

    /// The host condition to show while clones exist. `own` is the address of the session's holder.
    #[must_use]
    pub fn notice(&self, own: IpAddr) -> Option<Condition> {
        if self.others.is_empty() {
            return None;
        }
        let others: Vec<String> = self.others.keys().map(IpAddr::to_string).collect();
        let text = format!(
            "several machines have this host's key: the one at {own} is connected, and the one at {} was \
             rejected. Stop the clone. To add it as a separate host, run `muster-agent uninstall --yes \
             --force` on it, then `muster-agent join` with a new token and a different `--name`",
            others.join(", ")
        );
        Some(Condition { code: "cloned".to_owned(), text })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn run(boot: &str, host: u8) -> AgentRun {
        AgentRun { boot: BootId(boot.to_owned()), address: address(host), at_registered_address: false }
    }

    fn address(host: u8) -> IpAddr {
        Ipv4Addr::new(10, 0, 0, host).into()
    }

    fn at(second: u64) -> Duration {
        Duration::from_secs(second)
    }

    #[test]
    fn a_clone_is_named_with_both_addresses_until_it_is_gone() {
        let mut clones = Clones::default();
        let (first, clone) = (run("a", 1), run("b", 2));
        for (run, second) in [(&first, 1), (&clone, 2)] {
            clones.beat(run, at(second));
            assert_eq!(clones.notice(run.address), None);
        }
        clones.beat(&first, at(3));
        let message = clones.notice(address(1)).unwrap().text;
        assert!(
            message.contains("10.0.0.1 is connected") && message.contains("10.0.0.2 was rejected"),
            "{message}"
        );
        assert!(clones.should_reject(&clone, &first, at(3), at(4)));
        clones.beat(&first, at(18));
        assert!(clones.notice(address(1)).is_some(), "it tried again at 4");
        clones.beat(&first, at(19));
        assert_eq!(clones.notice(address(1)), None);
        assert!(!clones.should_reject(&run("c", 3), &first, at(19), at(19)), "there is one machine again");
    }

    /// Otherwise the host would be locked out, and its plans sent to the clone, for as long as the clone runs.
    #[test]
    fn a_restarted_host_reclaims_the_session_from_its_clone() {
        let mut clones = Clones::default();
        let (host, clone) = (AgentRun { at_registered_address: true, ..run("a", 1) }, run("b", 2));
        [&host, &clone, &host, &clone].into_iter().for_each(|run| clones.beat(run, at(1)));
        let restarted = AgentRun { at_registered_address: true, ..run("c", 1) };
        assert!(!clones.should_reject(&restarted, &clone, at(1), at(2)));
        clones.beat(&restarted, at(2));
        clones.beat(&clone, at(3));
        assert!(!clones.should_reject(&restarted, &clone, at(3), at(3)));
        clones.beat(&restarted, at(4));
        assert!(clones.should_reject(&clone, &restarted, at(4), at(4)));
    }

    #[test]
    fn three_machines_are_noticed_whatever_their_order() {
        let mut clones = Clones::default();
        let all = [run("a", 1), run("b", 2), run("c", 3)];
        (1..).zip(&all).for_each(|(second, run)| clones.beat(run, at(second)));
        assert_eq!(clones.notice(address(3)), None);
        clones.beat(&all[0], at(4));
        assert!(clones.should_reject(&all[1], &all[0], at(4), at(5)));
        let message = clones.notice(address(1)).unwrap().text;
        assert!(message.contains("10.0.0.2, 10.0.0.3"), "{message}");
    }

    #[test]
    fn an_agent_that_starts_again_or_moves_is_no_clone() {
        let mut clones = Clones::default();
        let runs = [run("a", 1), run("a", 2), run("a", 1), run("b", 1), run("b", 2), run("c", 2)];
        for (second, run) in (1..).zip(&runs) {
            assert!(!clones.should_reject(run, &runs[0], at(second), at(second)));
            clones.beat(run, at(second));
            assert_eq!(clones.notice(run.address), None, "{run:?}");
        }
    }

    #[test]
    fn a_session_without_heartbeats_can_be_taken_over() {
        let mut clones = Clones::default();
        let (first, clone) = (run("a", 1), run("b", 2));
        [&first, &clone, &first].into_iter().for_each(|run| clones.beat(run, at(1)));
        assert!(!clones.should_reject(&first, &first, at(1), at(1)), "its own next connection");
        assert!(clones.should_reject(&clone, &first, at(1), at(2)));
        assert!(!clones.should_reject(&clone, &first, at(1), at(3)));
    }
}
