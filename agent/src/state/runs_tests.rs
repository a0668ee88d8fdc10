//! Tests of containers that run once, through the host model that the worker and the simulator share.

use muster_model::ids::MemberId;
use muster_model::observed::Refusal;
use muster_model::plan::Run;
use muster_model::time::Timestamp;

use super::*;
use crate::container::profile::{self, Places};
use crate::decide::diff::{Gates, StepKind};
use crate::decide::host::{Host, Outcome};
use crate::decide::report::status;
use crate::fixtures::{PLATFORM, host, member, plan};

const NOW: Timestamp = Timestamp(1_000);

struct World {
    host: Host,
    job: MemberPlan,
    container: Option<ContainerStatus>,
    starts: u32,
    /// The outcome of the next start, which then leaves the container unchanged.
    failure: Option<Outcome>,
}

fn gates() -> Gates {
    Gates { images: ["muster/busybox:1.35".to_owned()].into(), ..Gates::default() }
}

impl World {
    fn new() -> Self {
        let mut job = member(1);
        job.rendered.options.run_once = true;
        Self { host: Host::default(), job, container: None, starts: 0, failure: None }
    }

    fn running() -> Self {
        let mut world = Self::new();
        world.replan(|_| {});
        world
    }

    fn replan(&mut self, change: fn(&mut MemberPlan)) {
        change(&mut self.job);
        let next = plan(self.host.ledger.generation().counter + 1, vec![self.job.clone()]);
        self.host.ledger.accept(next, &host(), PLATFORM).unwrap();
        self.settle();
    }

    fn settle(&mut self) {
        for _ in 0..10 {
            self.host.observe(NOW, self.container.as_slice());
            let Some(step) = self.host.steps(NOW, self.container.as_slice(), &gates()).pop() else { return };
            self.host.begin(&step);
            let outcome = self.carry_out(&step.kind);
            self.host.finish(NOW, &step, outcome);
        }
    }

    fn carry_out(&mut self, kind: &StepKind) -> Outcome {
        match kind {
            StepKind::Create { .. } => {
                let (job, places) = (self.job.clone(), Places { files: "/a".into(), data: "/b".into() });
                let wanted = profile::container(&plan(1, Vec::new()), &job, &places, false);
                self.container = Some(profile::made("c".to_owned(), &job, wanted, false));
            }
            StepKind::Start => match self.failure.take() {
                Some(failure) => return failure,
                None => {
                    self.starts += 1;
                    self.set(ContainerPhase::Running { since: NOW });
                }
            },
            StepKind::Stop { .. } => self.set(ContainerPhase::Stopped { code: 143 }),
            StepKind::Remove => self.container = None,
            _ => {}
        }
        Outcome::Done
    }

    fn set(&mut self, state: ContainerPhase) {
        self.container.as_mut().unwrap().state = state;
    }

    fn exit(&mut self, code: i64) {
        self.set(ContainerPhase::Stopped { code });
        self.settle();
    }

    fn restart_agent(&mut self) {
        let stored = serde_json::to_vec(&self.host.ledger).unwrap();
        let plan = self.host.ledger.plan.take();
        self.host = Host { ledger: serde_json::from_slice(&stored).unwrap(), ..Host::default() };
        self.host.ledger.plan = plan;
        self.host.ledger.resume(NOW);
        self.settle();
    }

    /// The number of starts, and the number and exit code of the reported run.
    fn result(&self) -> (u32, Option<(u64, Option<i64>)>) {
        let (gates, seen) = (gates(), Some(self.container.as_slice()));
        let mut all = status(self.host.plan().unwrap(), seen, &self.host.facts(&gates), &[], &|_| Vec::new());
        (self.starts, all.remove(0).finished.map(|run| (run.number, run.code)))
    }
}

#[test]
fn each_number_and_hash_runs_once_and_without_a_back_off() {
    let mut world = World::running();
    for run in 0..4 {
        assert_eq!(world.result(), (run + 1, None));
        world.exit(3);
        assert_eq!(world.result(), (run + 1, Some((run.into(), Some(3)))));
        world.replan(|job| job.restarts += 1);
    }
    world.exit(0);
    world.replan(|job| job.rendered.command.push("other".to_owned()));
    assert_eq!(world.result(), (6, None));
}

#[test]
fn a_finished_run_is_not_repeated_after_a_restart_even_without_its_container() {
    let mut world = World::running();
    world.exit(0);
    world.container = None;
    world.restart_agent();
    world.replan(|_| {});
    assert_eq!(world.result(), (1, Some((0, Some(0)))));
}

#[test]
fn an_interrupted_run_is_reported_and_not_resumed() {
    let mut rebooted = World::running();
    rebooted.set(ContainerPhase::Stopped { code: 255 });
    rebooted.restart_agent();
    let mut removed = World::running();
    removed.container = None;
    let mut stopped = World::running();
    stopped.replan(|job| job.run = Run::Stopped);
    for (mut world, code) in [(rebooted, Some(255)), (removed, None), (stopped, Some(143))] {
        world.replan(|job| job.run = Run::Running);
        assert_eq!(world.result(), (1, Some((0, code))));
    }
}

#[test]
fn a_stored_plan_starts_no_run_until_it_is_confirmed() {
    let mut world = World::running();
    world.set(ContainerPhase::Created);
    world.restart_agent();
    assert_eq!(world.result(), (1, None));
    world.replan(|_| {});
    assert_eq!(world.result(), (2, None));
}

#[test]
fn a_failed_start_is_repeated_unless_the_program_is_at_fault() {
    let after = |failure: Outcome| {
        let mut world = World { failure: Some(failure), ..World::new() };
        world.replan(|_| {});
        world.host.memory.get_mut(&MemberId(1)).unwrap().next_start = NOW;
        world.settle();
        world.result()
    };
    let refused = |message: &str| Outcome::Failed(Refusal::Engine { message: message.to_owned() });
    assert_eq!(after(Outcome::Unknown), (1, None));
    assert_eq!(after(refused("address already in use")), (1, None));
    assert_eq!(after(refused(r#"exec: "app": executable file not found"#)), (0, Some((0, Some(127)))));
}

#[test]
fn an_additive_plan_does_not_start_the_container_of_an_earlier_run() {
    let mut world = World::running();
    world.exit(0);
    let mut next = plan(9, vec![MemberPlan { restarts: 1, ..world.job.clone() }]);
    next.additive_only = true;
    world.host.ledger.accept(next, &host(), PLATFORM).unwrap();
    world.settle();
    assert_eq!(world.result(), (1, Some((0, Some(0)))));
}
