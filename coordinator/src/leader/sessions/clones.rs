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
    pub at_home: bool,
}

/// The machines that have one host's key, as their sessions show.
#[derive(Debug, Default)]
pub struct Clones {
    /// The runs that have sent heartbeats, most recent last.
    spoke: VecDeque<AgentRun>,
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
        self.others.retain(|_, heard| now.saturating_sub(*heard) < GONE);
        if let Some(last) = self.spoke.back_mut().filter(|last| last.boot == run.boot) {
            last.address = run.address;
            return;
        }
        self.others.remove(&run.address);
        let rival = self.spoke.back().map(|last| last.address);
        let before = self.spoke.iter().position(|known| known.boot == run.boot);
        if let (Some(rival), Some(before)) = (rival, before) {
            self.spoke.remove(before);
            self.hear(rival, now);
        }
        self.spoke.push_back(run.clone());
        if self.spoke.len() > RUNS_MAX {
            self.spoke.pop_front();
        }
    }

    /// Whether to reject `run` because clones exist and `holder`, whose last heartbeat was at `beat`, is alive. A run at the
    /// registered address displaces a clone that took the session while the host restarted.
    pub fn turn_away(&mut self, run: &AgentRun, holder: &AgentRun, beat: Duration, now: Duration) -> bool {
        let beats = now.saturating_sub(beat) < SILENT;
        let rightful = holder.at_home || !run.at_home;
        let stays = !self.others.is_empty() && holder.boot != run.boot && beats && rightful;
        if stays {
            self.hear(run.address, now);
        }
        stays
    }

    fn hear(&mut self, other: IpAddr, now: Duration) {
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
        AgentRun { boot: BootId(boot.to_owned()), address: address(host), at_home: false }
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
        let told = clones.notice(address(1)).unwrap().text;
        assert!(told.contains("10.0.0.1 is connected") && told.contains("10.0.0.2 was rejected"), "{told}");
        assert!(clones.turn_away(&clone, &first, at(3), at(4)));
        clones.beat(&first, at(18));
        assert!(clones.notice(address(1)).is_some(), "it tried again at 4");
        clones.beat(&first, at(19));
        assert_eq!(clones.notice(address(1)), None);
        assert!(!clones.turn_away(&run("c", 3), &first, at(19), at(19)), "there is one machine again");
    }

    /// Otherwise the host would be locked out, and its plans sent to the clone, for as long as the clone runs.
    #[test]
    fn a_host_that_was_started_anew_takes_the_session_back_from_its_clone() {
        let mut clones = Clones::default();
        let (host, clone) = (AgentRun { at_home: true, ..run("a", 1) }, run("b", 2));
        [&host, &clone, &host, &clone].into_iter().for_each(|run| clones.beat(run, at(1)));
        let anew = AgentRun { at_home: true, ..run("c", 1) };
        assert!(!clones.turn_away(&anew, &clone, at(1), at(2)));
        clones.beat(&anew, at(2));
        clones.beat(&clone, at(3));
        assert!(!clones.turn_away(&anew, &clone, at(3), at(3)));
        clones.beat(&anew, at(4));
        assert!(clones.turn_away(&clone, &anew, at(4), at(4)));
    }

    #[test]
    fn three_machines_are_noticed_whatever_their_order() {
        let mut clones = Clones::default();
        let all = [run("a", 1), run("b", 2), run("c", 3)];
        (1..).zip(&all).for_each(|(second, run)| clones.beat(run, at(second)));
        assert_eq!(clones.notice(address(3)), None);
        clones.beat(&all[0], at(4));
        assert!(clones.turn_away(&all[1], &all[0], at(4), at(5)));
        let told = clones.notice(address(1)).unwrap().text;
        assert!(told.contains("10.0.0.2, 10.0.0.3"), "{told}");
    }

    #[test]
    fn an_agent_that_starts_again_or_moves_is_no_clone() {
        let mut clones = Clones::default();
        let runs = [run("a", 1), run("a", 2), run("a", 1), run("b", 1), run("b", 2), run("c", 2)];
        for (second, run) in (1..).zip(&runs) {
            assert!(!clones.turn_away(run, &runs[0], at(second), at(second)));
            clones.beat(run, at(second));
            assert_eq!(clones.notice(run.address), None, "{run:?}");
        }
    }

    #[test]
    fn the_session_is_kept_only_for_a_machine_that_beats() {
        let mut clones = Clones::default();
        let (first, clone) = (run("a", 1), run("b", 2));
        [&first, &clone, &first].into_iter().for_each(|run| clones.beat(run, at(1)));
        assert!(!clones.turn_away(&first, &first, at(1), at(1)), "its own next connection");
        assert!(clones.turn_away(&clone, &first, at(1), at(2)));
        assert!(!clones.turn_away(&clone, &first, at(1), at(3)));
    }
}
