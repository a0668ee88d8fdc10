//! Whether a host's key is on one machine alone. A cloned host has it too, and the agents of both would end
//! each other's sessions for ever.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use muster_model::ids::BootId;
use muster_model::observed::Condition;

/// Runs of a host's agent that are remembered.
const RUNS_MAX: usize = 8;
/// Other machines that are named.
const OTHERS_MAX: usize = 4;
/// Whoever is turned away tries again every few seconds: without a try for so long it is gone.
const GONE: Duration = Duration::from_secs(15);
/// Agents beat twice a second: a session without a beat for so long is kept for nobody.
const SILENT: Duration = Duration::from_secs(2);

/// One run of an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentRun {
    /// Which one.
    pub boot: BootId,
    /// Where it connects from.
    pub address: IpAddr,
    /// The platform knows the host at this address.
    pub at_home: bool,
}

/// The machines that have one host's key, as their sessions show.
#[derive(Debug, Default)]
pub struct Clones {
    /// Runs that beat, in the order in which they began to.
    spoke: VecDeque<AgentRun>,
    /// Machines beside the one that has the session, by address, and when each was heard of last.
    others: BTreeMap<IpAddr, Duration>,
}

impl Clones {
    /// The host's session, which is this run's, beats.
    ///
    /// On one machine an agent ends before the next one starts, because its directory is locked. So a run
    /// that beat before another one did, and beats again after it, is on another machine. Only beats count,
    /// since an agent sends none before it is welcomed: the hello of one that has ended may arrive late.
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

    /// Whether a run does not get the session that it asks for: there are clones, and `holder` has it, whose
    /// last beat came at `beat`. A clone that took it while the host was started anew gives it back.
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

    /// What operators are told while there are clones; the session comes from `own`.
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

    /// It was turned away for as long as its clone ran, which was told what the host's members are to do.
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
