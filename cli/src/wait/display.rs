//! What a waiting command shows: one line per service or operation, and the reasons when it stops making progress.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::{MemberId, Name};
use muster_model::reason::Signal;
use muster_model::time::Timestamp;
use muster_model::view::{
    EventView, HealthWord, OperationState, OperationView, PlatformView, ProblemView, ServiceView,
};

use crate::console::Console;
use crate::output::Tone;
use crate::pages::{self, CREATING, operation_name, operation_title, operation_word, tone_of};
use crate::progress::Progress;

/// A member that is not ready after this many restarts during the wait is reported.
const RESTARTS: u32 = 3;

/// The progress of services, each together with its child services.
pub struct Services {
    progress: Progress,
    /// Seen while being created, and not healthy since: until then, missing redundancy is no fault.
    creating: BTreeSet<Name>,
    /// The restart count of each member when it was first seen.
    restarts: BTreeMap<MemberId, u32>,
}

impl Services {
    pub fn new(console: &Console) -> Self {
        Self { progress: Progress::new(console), creating: BTreeSet::new(), restarts: BTreeMap::new() }
    }

    pub fn event(&self, event: &EventView) {
        self.progress.say(event.at, &event.about, &event.text);
    }

    pub fn show(&mut self, view: &PlatformView, wanted: &BTreeSet<Name>) {
        for owner in view.services.iter().filter(|one| wanted.contains(&one.name)) {
            let in_group =
                |one: &&ServiceView| one.name == owner.name || one.owner.as_ref() == Some(&owner.name);
            let group: Vec<&ServiceView> = view.services.iter().filter(in_group).collect();
            let holds = |one: &&OperationView| group.iter().any(|service| service.name == one.service);
            let operations: Vec<&OperationView> = view.operations.iter().filter(holds).collect();

            let (word, tone) = self.phase(&group);
            let line = format!("{word}  {}", counts(&owner.name, &group));
            let doing = operations.iter().map(|one| format!("; {}: {}", operation_name(&one.kind), one.step));
            let doing: String = doing.filter(|_| self.progress.is_live()).collect();
            self.progress.phase(view.at, owner.name.as_str(), &word, tone, &format!("{line}{doing}"));
            for one in &operations {
                self.operation(view.at, one);
            }
            self.failing(view.at, &group);

            let steps: Vec<_> =
                operations.iter().map(|one| (one.id, one.log.last().map(|line| line.0))).collect();
            let is_stalled =
                self.progress.is_stalled(view.at, owner.name.as_str(), &format!("{line}{steps:?}"));
            if is_stalled && (tone != Tone::Good || !operations.is_empty()) {
                self.explain(view, &group, &operations);
            }
        }
    }

    /// The worst health in a group, leaving out the services that are being created.
    fn phase(&mut self, group: &[&ServiceView]) -> (String, Tone) {
        if group.iter().any(|one| one.stopped) {
            return (pages::STOPPED.to_owned(), Tone::Good);
        }
        for one in group {
            if one.health.word == HealthWord::Healthy {
                self.creating.remove(&one.name);
            } else if one.creating {
                self.creating.insert(one.name.clone());
            }
        }
        let (new, old): (Vec<&&ServiceView>, Vec<_>) =
            group.iter().partition(|one| self.creating.contains(&one.name));
        let worst =
            old.iter().map(|one| one.health.word).max_by_key(|word| (*word == HealthWord::Down, *word));
        let worst = worst.unwrap_or(HealthWord::Healthy);
        if new.iter().any(|one| one.owner.is_none()) || (!new.is_empty() && worst == HealthWord::Healthy) {
            return (CREATING.to_owned(), Tone::Plain);
        }
        (worst.to_string(), tone_of(worst))
    }

    /// On a terminal, a running operation is part of its service's line.
    fn operation(&mut self, at: Timestamp, one: &OperationView) {
        let (title, state) = (operation_title(one), operation_word(one.state));
        if one.state == OperationState::NeedsOperator {
            let hint = one.remedy.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default();
            self.progress.say_once(at, &title, &format!("{state}: {}{hint}", one.step));
        } else if !self.progress.is_live() {
            self.progress.phase(at, &title, state, Tone::Plain, &one.step);
        }
    }

    fn failing(&mut self, at: Timestamp, group: &[&ServiceView]) {
        for member in group.iter().flat_map(|one| &one.members) {
            let first = *self.restarts.entry(member.member).or_insert(member.restarts);
            if !member.ready && member.restarts >= first.saturating_add(RESTARTS) {
                // Attempts to create or start a container count as restarts too, and leave no log.
                let text = match member.failure.is_some() || member.running_since.is_some() {
                    true => format!("keeps restarting on {}; see `muster logs {}`", member.host, member.slot),
                    false if member.detail.is_empty() => continue,
                    false => format!("does not start on {}: {}", member.host, member.detail),
                };
                self.progress.say_once(at, &member.slot.to_string(), &text);
            }
        }
    }

    /// Prints everything that may explain a lack of progress, such as a failed pull or a member that fits on no host.
    fn explain(&mut self, view: &PlatformView, group: &[&ServiceView], operations: &[&OperationView]) {
        for one in group {
            for reason in &one.health.reasons {
                self.progress.say_once(view.at, one.name.as_str(), &format!("still waiting: {reason}"));
            }
            for member in one.members.iter().filter(|member| !member.ready && !member.detail.is_empty()) {
                let text = format!("{} on {}: {}", pages::member_state(member), member.host, member.detail);
                self.progress.say_once(view.at, &member.slot.to_string(), &text);
            }
        }
        for one in operations.iter().filter(|one| one.state == OperationState::Running) {
            self.progress.say_once(view.at, &operation_title(one), &one.step);
        }
        // A coordinator before 0.5.0 has some entries only as text.
        let lines = match view.advice {
            Some(_) => view.entries().filter(|entry| !entry.is_health()).map(ProblemView::line).collect(),
            None => view.notices.clone(),
        };
        for line in &lines {
            self.progress.say_once(view.at, "notice", line);
        }
    }
}

/// The ready members of a service and of each child, such as `etcd 3/3, members 1/3, proxies 0/2`.
fn counts(owner: &Name, group: &[&ServiceView]) -> String {
    let prefix = format!("{owner}-");
    let count = |one: &&ServiceView| {
        let label = match one.name.as_str().strip_prefix(&prefix) {
            _ if one.name == *owner => "members",
            Some("proxy") => "proxies",
            suffix => suffix.unwrap_or(one.name.as_str()),
        };
        let state = if one.job.is_some() { pages::health_word(one).0 } else { pages::ready_members(one) };
        format!("{label} {state}")
    };
    let mut counts: Vec<String> = group.iter().map(count).collect();
    counts.sort();
    counts.join(", ")
}

/// The progress of one operation. Each line of its log is a change of phase.
pub struct Operation {
    progress: Progress,
    verbose: bool,
    is_first: bool,
    seen: Option<(Timestamp, String)>,
}

impl Operation {
    pub fn new(console: &Console) -> Self {
        Self { progress: Progress::new(console), verbose: console.verbose, is_first: true, seen: None }
    }

    pub fn show(&mut self, now: Timestamp, view: &OperationView) {
        let about = view.service.as_str();
        // A terminal gets only the history from before the watch.
        if std::mem::take(&mut self.is_first) || self.verbose || !self.progress.is_live() {
            // The caller reports why it failed or paused.
            let is_error = !matches!(view.state, OperationState::Running | OperationState::Done);
            let lines = new_lines(&view.log, self.seen.as_ref()).iter();
            for (at, text) in lines.filter(|(_, text)| !(is_error && *text == view.step)) {
                self.progress.say_and_remember(*at, about, text);
            }
        }
        self.seen = view.log.last().cloned().or_else(|| self.seen.take());
        if view.state != OperationState::Running {
            return;
        }
        if self.progress.is_live() {
            let line = format!("{} {}  {}", operation_name(&view.kind), view.id, view.step);
            self.progress.show(now, about, Tone::Plain, &line);
        }
        let is_stalled = self.progress.is_stalled(now, about, &format!("{:?}", self.seen));
        if self.verbose || is_stalled || view.has(Signal::AwaitsFault) {
            self.progress.say_once(now, about, &view.step);
        }
    }
}

/// The lines after the last one that was seen; old ones may have been dropped meanwhile.
fn new_lines<'a>(
    log: &'a [(Timestamp, String)],
    seen: Option<&(Timestamp, String)>,
) -> &'a [(Timestamp, String)] {
    let after = seen.and_then(|seen| log.iter().rposition(|line| line == seen));
    &log[after.map_or(0, |at| at + 1)..]
}

#[cfg(test)]
mod tests {
    use muster_model::reason::Reason;

    use super::*;
    use crate::console::{Buffer, Format};
    use crate::pages::sample;

    /// The lines printed since the last call, without their times.
    fn printed(buffer: &Buffer) -> Vec<String> {
        let text = String::from_utf8(std::mem::take(&mut *buffer.lock().unwrap())).unwrap();
        text.lines().map(|line| line.split_once("  ").unwrap().1.to_owned()).collect()
    }

    /// A new database: etcd is up, and one member is ready.
    fn new_database() -> (PlatformView, BTreeSet<Name>) {
        let mut view =
            PlatformView { operations: Vec::new(), problems: Vec::new(), advice: None, ..sample::platform() };
        let service = |name, kind, members, ready, word| {
            let mut one = sample::service(name, kind, members, word, 1);
            one.members.iter_mut().for_each(|member| member.ready = member.slot.index <= ready);
            one.owner = (name != "pg-main").then(|| sample::name("pg-main"));
            one.creating = word == HealthWord::Down;
            one
        };
        view.services = vec![
            service("pg-main", "postgres", 3, 1, HealthWord::Down),
            service("pg-main-etcd", "etcd", 3, 3, HealthWord::Healthy),
            service("pg-main-proxy", "haproxy", 2, 0, HealthWord::Down),
        ];
        (view, BTreeSet::from([sample::name("pg-main")]))
    }

    #[test]
    fn a_new_service_is_creating_until_it_is_healthy() {
        let ((mut view, wanted), (console, _, err)) = (new_database(), Console::buffered(Format::Table, ""));
        let mut display = Services::new(&console);
        display.show(&view, &wanted);
        assert_eq!(printed(&err), ["pg-main  creating  etcd 3/3, members 1/3, proxies 0/2"]);

        let mut step = |word, ready| {
            for one in view.services.iter_mut().filter(|one| one.kind.as_str() != "etcd") {
                (one.creating, one.health.word) = (false, word);
                one.members.iter_mut().for_each(|member| member.ready = member.slot.index <= ready);
            }
            display.show(&view, &wanted);
            printed(&err)
        };
        assert_eq!(step(HealthWord::Critical, 2), [] as [&str; 0]);
        assert_eq!(step(HealthWord::Healthy, 3), ["pg-main  healthy  etcd 3/3, members 3/3, proxies 2/2"]);
        assert_eq!(step(HealthWord::Down, 0), ["pg-main  down  etcd 3/3, members 0/3, proxies 0/2"]);
    }

    #[test]
    fn a_terminal_has_one_live_line_per_service_with_its_operation() {
        let ((mut view, wanted), (mut console, ..)) = (new_database(), Console::buffered(Format::Table, ""));
        console.err_is_terminal = true;
        let step = "starting pg-main/2".to_owned();
        view.operations = vec![OperationView { state: OperationState::Running, step, ..sample::operation() }];
        let mut display = Services::new(&console);
        display.show(&view, &wanted);
        let line = "pg-main  creating  etcd 3/3, members 1/3, proxies 0/2; update: starting pg-main/2";
        assert_eq!(display.progress.live_lines(), [line]);
    }

    #[test]
    fn without_progress_each_reason_is_printed_once() {
        let ((mut view, wanted), (console, _, err)) = (new_database(), Console::buffered(Format::Table, ""));
        view.services[0].health.reasons = vec![Reason::untyped("no primary")];
        view.services[0].members[1].detail = "image missing: access denied".to_owned();
        view.notices = vec!["pg-main-proxy/3: no host fits".to_owned()];
        let mut display = Services::new(&console);
        let mut after = |seconds: u64| {
            view.at.0 += seconds * 1000;
            display.show(&view, &wanted);
            printed(&err)
        };
        assert_eq!((after(0).len(), after(10).len()), (1, 0));
        let expected = [
            "pg-main  still waiting: no primary",
            "pg-main/2  running on h2: image missing: access denied",
            "notice  pg-main-proxy/3: no host fits",
        ];
        assert_eq!(after(20), expected);
        assert_eq!(after(60), [] as [&str; 0]);
    }

    #[test]
    fn a_member_that_keeps_restarting_and_a_paused_operation_are_reported_at_once() {
        let ((mut view, wanted), (console, _, err)) = (new_database(), Console::buffered(Format::Table, ""));
        view.services[0].members[1].restarts = 7;
        view.services[0].members[1].running_since = Some(view.at);
        let mut display = Services::new(&console);
        display.show(&view, &wanted);
        assert_eq!(printed(&err).len(), 1, "earlier restarts do not count");
        view.services[0].members[1].restarts += RESTARTS;
        view.operations = vec![sample::operation()];
        display.show(&view, &wanted);
        display.show(&view, &wanted);
        let expected = [
            "update 9 of pg-main  paused: pg-main/2 is not ready after 5m; muster op continue 9, or muster op cancel 9",
            "pg-main/2  keeps restarting on h2; see `muster logs pg-main/2`",
        ];
        assert_eq!(printed(&err), expected);
        let member = &mut view.services[0].members[1];
        (member.running_since, member.detail) = (None, "Docker error: only 1 CPU".to_owned());
        display.show(&view, &wanted);
        assert_eq!(printed(&err), ["pg-main/2  does not start on h2: Docker error: only 1 CPU"]);
    }

    #[test]
    fn a_step_of_an_operation_is_printed_only_if_it_lasts_and_is_not_in_the_log() {
        let (console, _, err) = Console::buffered(Format::Table, "");
        let mut display = Operation::new(&console);
        let log = vec![(Timestamp(1), "stopping".to_owned())];
        let mut at = |seconds: u64, step: &str| {
            let (state, step, log) = (OperationState::Running, step.to_owned(), log.clone());
            display
                .show(Timestamp(seconds * 1000), &OperationView { state, step, log, ..sample::operation() });
            printed(&err)
        };
        assert_eq!(at(0, "stopping"), ["pg-main  stopping"]);
        assert_eq!([at(1, "waiting for h1"), at(30, "stopping")].concat(), [] as [&str; 0]);
        assert_eq!(at(60, "waiting for h1"), ["pg-main  waiting for h1"]);
    }

    #[test]
    fn only_new_lines_of_a_log_are_shown() {
        let log: Vec<_> = (0..5).map(|at| (Timestamp(at), at.to_string())).collect();
        assert_eq!(new_lines(&log, None).len(), 5);
        assert_eq!(new_lines(&log, Some(&log[3])), &log[4..]);
        assert_eq!(new_lines(&log, Some(&log[4])), &[]);
        assert_eq!(new_lines(&log, Some(&(Timestamp(9), "dropped".to_owned()))).len(), 5);
    }
}
