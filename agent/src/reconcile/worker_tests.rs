//! Tests of the worker against a fake Docker: failed calls, crashes, external changes and an unresponsive daemon.

use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt;

use futures::future::BoxFuture;
use muster_model::ids::TaskId;
use muster_model::network::Mesh;
use muster_model::observed::{ContainerState, TaskOutcome};
use muster_model::plan::{
    Act, ActionSpec, Ask, FileSpec, Guard, MemberPlan, OnChange, Predicate, Probe, ProbeSpec, Task, TaskKind,
    UserIds,
};
use muster_runtime::clock::SystemClock;
use muster_runtime::secret::Secret;

use super::*;
use crate::container::profile;
use crate::container::runtime::fake::Fake;
use crate::container::secrets::SecretMap;
use crate::container::status::ContainerPhase;
use crate::fixtures::{self, PLATFORM};
use crate::probes::prober;
use crate::reconcile::upkeep::{NetworkKeeper, keep_network};
use crate::shared::Ours;
use crate::storage::files::Files;

const M: MemberId = MemberId(1);

struct World {
    dir: tempfile::TempDir,
    engine: Arc<Fake>,
    shared: Arc<Shared>,
    group: TaskGroup,
}

impl World {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let engine = Arc::new(Fake::with_image("muster/busybox:1.35"));
        let shared = open(dir.path(), &engine);
        Self { dir, engine, shared, group: TaskGroup::new() }
    }

    /// A world with one running member.
    async fn running() -> Self {
        let world = Self::new();
        world.accept(1, vec![world.member()]).await;
        world.settle().await;
        world
    }

    fn member(&self) -> MemberPlan {
        let mut member = fixtures::member(1);
        let owner = std::fs::metadata(self.dir.path()).unwrap();
        member.rendered.user = UserIds { uid: owner.uid(), gid: owner.gid() };
        member
    }

    async fn accept(&self, counter: u64, members: Vec<MemberPlan>) {
        self.accept_plan(fixtures::plan(counter, members)).await;
    }

    async fn accept_plan(&self, plan: HostPlan) {
        let network = plan.network.clone();
        let secrets = SecretMap::from([("web/key".to_owned(), Secret::new(b"s3cret".to_vec()))]);
        self.shared.accept(plan, secrets).await.unwrap();
        self.shared.state().network = Some((network, Vec::new()));
    }

    /// Runs enough rounds to converge, without waiting for timers.
    async fn settle(&self) {
        for _ in 0..40 {
            self.run_round().await;
        }
    }

    /// Runs one round and waits for its steps.
    async fn run_round(&self) {
        round(&self.shared, &self.group).await;
        self.until_idle().await;
    }

    /// Waits until no step or task is in progress.
    async fn until_idle(&self) {
        while !self.group.running().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    fn state(&self) -> ContainerState {
        self.shared.report().members[0].state.clone()
    }

    fn only(&self) -> (String, ContainerPhase) {
        let containers = self.engine.containers();
        assert_eq!(containers.len(), 1, "{containers:?}");
        containers.into_iter().map(|(id, (_, state))| (id, state)).next().unwrap()
    }
}

fn open(dir: &std::path::Path, engine: &Arc<Fake>) -> Arc<Shared> {
    open_as(PLATFORM, dir, engine)
}

fn open_as(platform: &str, dir: &std::path::Path, engine: &Arc<Fake>) -> Arc<Shared> {
    let ours = Ours {
        host: fixtures::host(),
        platform: platform.to_owned(),
        boot: muster_model::ids::BootId("boot".to_owned()),
    };
    let files = Files::without_mount(&dir.join("run"));
    Shared::open(ours, dir, files, Arc::clone(engine) as _, SystemClock::shared()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_starts_crashes_and_restarts() {
    let world = World::running().await;
    let (id, _) = world.only();
    assert!(matches!(world.state(), ContainerState::Running { .. }));
    world.engine.exit(&id, 1);
    world.settle().await;
    assert!(matches!(world.only().1, ContainerPhase::Running { .. }));
    assert_eq!(world.shared.report().members[0].restarts, 1);
    world.engine.remove_by_force(&id);
    // The second crash within a minute waits half a second.
    world.settle().await;
    tokio::time::sleep(Duration::from_millis(600)).await;
    world.settle().await;
    assert_ne!(world.only().0, id);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fault_at_any_call_only_delays() {
    for nth in 0..6 {
        let world = World::new();
        world.engine.fail_at(nth);
        world.accept(1, vec![world.member()]).await;
        world.settle().await;
        let mut changed = world.member();
        changed.rendered.command.push("more".to_owned());
        world.accept(2, vec![changed.clone()]).await;
        world.settle().await;
        tokio::time::sleep(Duration::from_millis(600)).await;
        world.settle().await;
        let (id, state) = world.only();
        assert!(matches!(state, ContainerPhase::Running { .. }), "fault {nth}: {:?}", world.engine.calls());
        let made = world.engine.containers().remove(&id).unwrap().0;
        assert_eq!(made.command, changed.rendered.command, "fault {nth}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_adopted_host_keeps_and_reports_its_members_with_their_plan_and_secrets() {
    let mut world = World::new();
    world.accept(7, vec![world.member()]).await;
    world.settle().await;
    let before = world.engine.containers();
    let stored = |file: &str| std::fs::read(world.dir.path().join(file)).unwrap();
    let plan = stored("plan.json");

    // As after `join --adopt`: a new agent process with the same state and the id of another platform.
    world.shared = open_as("rebuilt", world.dir.path(), &world.engine);
    let offered = HostPlan { platform: "rebuilt".to_owned(), ..fixtures::plan(1, vec![]) };
    for offered in [offered.clone(), HostPlan { members: vec![world.member()], ..offered }] {
        let refused = world.shared.accept(offered, SecretMap::new()).await.unwrap_err();
        assert!(refused.to_string().contains("still runs members of platform"), "{refused}");
    }
    world.shared.state().network = Some((fixtures::plan(7, vec![]).network, Vec::new()));
    world.settle().await;
    assert_eq!(world.engine.containers(), before, "neither restarted nor re-created");
    assert_eq!(stored("plan.json"), plan);

    let report = world.shared.report();
    assert_eq!((report.generation, report.members.len()), (muster_model::ids::Generation::default(), 0));
    let found = report.conditions.iter().find(|c| c.code == muster_model::observed::FOUND_MEMBERS).unwrap();
    assert!(found.text.contains("not in the spec: web/1;"), "{found:?}");
    assert_eq!(world.shared.acting_platform(), PLATFORM);

    // The agent still supervises the members, with their secrets.
    let (id, _) = world.only();
    world.engine.exit(&id, 1);
    world.settle().await;
    assert!(matches!(world.only().1, ContainerPhase::Running { .. }));
    assert!(world.shared.state().secrets.contains_key("web/key"));
}

/// A guard that expects this exit code. In the fake Docker, `exec` exits with 0.
fn guard(code: i32) -> Guard {
    let ask = Ask::Exec { argv: vec!["ask".to_owned()] };
    Guard {
        name: "redirected to the leader".to_owned(),
        probe: Probe { timeout_ms: 100, ask },
        accept: Predicate::Code(code),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_guard_keeps_a_member_running() {
    let world = World::running().await;
    let (id, _) = world.only();
    let mut changed = world.member();
    changed.rendered.command.push("more".to_owned());
    changed.guard = Some(guard(1));
    world.accept(2, vec![changed.clone()]).await;
    world.settle().await;
    assert_eq!(world.only().0, id);
    let status = world.shared.report().members.remove(0);
    assert_eq!(status.refused.as_deref(), Some("redirected to the leader"));
    assert!(matches!(status.state, ContainerState::Running { .. }), "{status:?}");
    // The guard does not apply to a container that has crashed.
    world.engine.exit(&id, 1);
    world.settle().await;
    assert_ne!(world.only().0, id, "a stopped container is re-created without the guard");
    assert_eq!(world.shared.report().members[0].refused, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_planned_stop_is_guarded_unless_the_plan_skips_the_guard() {
    let world = World::running().await;
    let mut stopped = world.member();
    (stopped.run, stopped.guard) = (Run::Stopped, Some(guard(1)));
    world.accept(2, vec![stopped.clone()]).await;
    world.settle().await;
    assert!(matches!(world.only().1, ContainerPhase::Running { .. }));
    assert_eq!(world.shared.report().members[0].refused.as_deref(), Some("redirected to the leader"));
    stopped.unguarded = true;
    world.accept(3, vec![stopped]).await;
    world.settle().await;
    assert!(matches!(world.only().1, ContainerPhase::Stopped { .. }));
    assert_eq!(world.shared.report().members[0].refused, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_passing_guard_allows_the_step() {
    let world = World::running().await;
    let (id, _) = world.only();
    let mut restarted = world.member();
    (restarted.restarts, restarted.guard) = (1, Some(guard(0)));
    world.accept(2, vec![restarted]).await;
    world.settle().await;
    assert_ne!(world.only().0, id);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unresponsive_docker_only_raises_a_condition() {
    let world = World::running().await;
    let before = world.engine.calls().len();
    world.engine.freeze(true);
    round(&world.shared, &world.group).await;
    let report = world.shared.report();
    assert!(!report.engine.answering);
    assert_eq!(report.members[0].state, ContainerState::Unknown);
    assert!(report.conditions.iter().any(|c| c.code == "engine-not-answering"));
    world.engine.freeze(false);
    record_engine_status(&world.shared, Ok(()));
    // A responding Docker with an empty container list would confirm that retiring members are gone.
    assert!(!world.shared.report().engine.answering, "Docker responds, but was not listed yet");
    world.settle().await;
    let report = world.shared.report();
    assert!(report.engine.answering && report.conditions.is_empty(), "{report:?}");
    assert_eq!(world.engine.calls().len(), before);
    assert_eq!(report.members[0].restarts, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reboot_starts_everything_from_what_is_stored() {
    let world = World::new();
    let mut member = world.member();
    member.rendered.files.push(FileSpec {
        path: "/muster/key".to_owned(),
        content: "${secret:web/key}".to_owned(),
        mode: 0o400,
        on_change: OnChange::None,
    });
    world.accept(1, vec![member]).await;
    world.settle().await;
    let (id, _) = world.only();
    std::fs::remove_dir_all(world.dir.path().join("run")).unwrap();
    world.engine.exit(&id, 255);
    let rebooted = World { shared: open(world.dir.path(), &world.engine), ..world };
    rebooted.shared.state().network = Some(Default::default());
    rebooted.settle().await;
    assert!(matches!(rebooted.only().1, ContainerPhase::Running { .. }));
    let key = rebooted.dir.path().join("run/1/muster/key");
    assert_eq!(std::fs::read_to_string(key).unwrap(), "s3cret");
}

/// A running member whose volume got its first data after the worker's last round. Its plan does not say `has_data`.
async fn with_new_data(probes: Vec<ProbeSpec>) -> World {
    let world = World::new();
    let mut member = world.member();
    member.rendered.volumes.push(fixtures::data_volume());
    member.rendered.probes = probes;
    world.accept(1, vec![member]).await;
    world.settle().await;
    std::fs::write(world.dir.path().join("members/1/data/data/file"), "x").unwrap();
    world
}

/// Stops the member, empties its volume and restarts the agent, which must not start it.
async fn assert_emptied_volume_is_refused(world: World) {
    world.engine.exit(&world.only().0, 1);
    std::fs::remove_file(world.dir.path().join("members/1/data/data/file")).unwrap();
    let world = World { shared: open(world.dir.path(), &world.engine), ..world };
    let plan = world.shared.state().host.plan().cloned().unwrap();
    world.accept_plan(plan).await;
    world.settle().await;
    let state = world.state();
    assert!(matches!(state, ContainerState::Refused { why: Refusal::VolumeLost { .. } }), "{state:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn data_is_recorded_while_docker_does_not_respond() {
    let world = with_new_data(Vec::new()).await;
    world.engine.freeze(true);
    world.run_round().await;
    world.engine.freeze(false);
    assert_emptied_volume_is_refused(world).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn data_is_recorded_before_a_passed_probe_is_reported() {
    let probe = Probe { timeout_ms: 1_000, ask: Ask::Exec { argv: vec!["true".to_owned()] } };
    let world = with_new_data(vec![ProbeSpec { name: "ready".to_owned(), every_ms: 100, probe }]).await;
    let passed = async {
        while !world.shared.report().members[0].probes.iter().any(|probe| probe.answer.ok) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        _ = prober::run(Arc::clone(&world.shared), TaskGroup::new()) => panic!("the prober ended"),
        passed = tokio::time::timeout(Duration::from_secs(30), passed) => passed.unwrap(),
    }
    assert_emptied_volume_is_refused(world).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_data_is_never_replaced_by_an_empty_directory() {
    let world = World::new();
    let mut member = world.member();
    member.rendered.volumes.push(fixtures::data_volume());
    world.accept(1, vec![member]).await;
    world.settle().await;
    let volume = world.dir.path().join("members/1/data");
    std::fs::write(volume.join("data/file"), "x").unwrap();
    world.settle().await;
    let (id, _) = world.only();
    world.engine.exit(&id, 1);
    std::fs::remove_dir_all(&volume).unwrap();
    world.settle().await;
    let state = world.state();
    assert!(matches!(state, ContainerState::Refused { why: Refusal::VolumeLost { .. } }), "{state:?}");
    assert!(!volume.exists());
    assert!(world.shared.report().conditions.iter().any(|c| c.code == "volume-lost"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_leaves_the_plan_is_removed_and_its_data_is_kept() {
    let world = World::new();
    let mut member = world.member();
    member.rendered.volumes.push(fixtures::data_volume());
    world.accept(1, vec![member]).await;
    world.settle().await;
    world.accept(2, vec![]).await;
    world.settle().await;
    assert!(world.engine.containers().is_empty());
    assert!(!world.dir.path().join("members/1").exists());
    assert_eq!(std::fs::read_dir(world.dir.path().join("quarantine")).unwrap().count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_are_done_once_and_a_kill_holds_the_restart() {
    let world = World::new();
    let mut plan = fixtures::plan(1, vec![world.member()]);
    world.accept_plan(plan.clone()).await;
    world.settle().await;
    let task =
        |id: u64, what: TaskKind| Task { id: TaskId(id), member: M, guard: None, what, timeout_ms: 1_000 };
    plan.generation.counter = 2;
    plan.tasks = vec![
        task(1, TaskKind::Exec { argv: vec!["true".to_owned()] }),
        task(2, TaskKind::Kill { hold_ms: 60_000 }),
        task(3, TaskKind::OneShot { image: None, command: vec!["look".to_owned()], apart: false }),
    ];
    world.accept_plan(plan).await;
    world.settle().await;
    let outcomes: Vec<TaskOutcome> =
        world.shared.report().answers.into_iter().map(|answer| answer.outcome).collect();
    let done = |answer: &str| TaskOutcome::Done { answer: answer.to_owned() };
    assert_eq!(outcomes, [done("out"), done("killed"), done("once")]);
    assert_eq!(world.only().1, ContainerPhase::Stopped { code: 137 });
    assert!(matches!(world.state(), ContainerState::Refused { why: Refusal::Held { .. } }));
    let execs = world.engine.calls().iter().filter(|call| call.starts_with("exec")).count();
    assert_eq!(execs, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_task_without_volumes_may_run_beside_its_member() {
    let world = World::new();
    let mut plan = fixtures::plan(1, vec![world.member()]);
    world.accept_plan(plan.clone()).await;
    world.settle().await;
    let task = |id: u64, apart: bool| {
        let what = TaskKind::OneShot { image: None, command: vec!["look".to_owned()], apart };
        Task { id: TaskId(id), member: M, guard: None, what, timeout_ms: 1_000 }
    };
    plan.generation.counter = 2;
    plan.tasks = vec![task(1, false), task(2, true)];
    world.accept_plan(plan).await;
    world.settle().await;
    let outcomes: Vec<TaskOutcome> =
        world.shared.report().answers.into_iter().map(|answer| answer.outcome).collect();
    let refused = TaskOutcome::Refused { why: "the member is running".to_owned() };
    assert_eq!(outcomes, [refused, TaskOutcome::Done { answer: "once".to_owned() }]);
    assert!(matches!(world.state(), ContainerState::Running { .. }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_a_crash_interrupted_is_not_done_again() {
    let world = World::new();
    let mut plan = fixtures::plan(1, vec![world.member()]);
    plan.tasks.push(Task {
        id: TaskId(9),
        member: M,
        guard: None,
        what: TaskKind::FreeSpace,
        timeout_ms: 1_000,
    });
    world.accept_plan(plan).await;
    world.shared.state().host.ledger.begin_task(TaskId(9));
    world.shared.persist().await.unwrap();
    let again = open(world.dir.path(), &world.engine);
    assert_eq!(again.report().answers[0].outcome, TaskOutcome::Interrupted);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_image_is_reported_with_a_hint() {
    let world = World::new();
    let mut member = world.member();
    member.rendered.image = "muster/none:1".to_owned();
    world.accept(1, vec![member]).await;
    world.settle().await;
    assert!(matches!(world.state(), ContainerState::Refused { why: Refusal::ImageMissing { .. } }));
    let said = &world.shared.report().conditions[0];
    assert!(said.code == "image-missing" && said.text.contains("muster image push"), "{said:?}");
    assert!(world.engine.calls().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_keeps_running_while_its_replacement_is_reported_as_blocked() {
    let world = World::running().await;
    let (id, _) = world.only();
    let mut member = world.member();
    member.rendered.image = "muster/none:1".to_owned();
    world.accept(2, vec![member]).await;
    world.settle().await;
    let status = world.shared.report().members.remove(0);
    assert!(matches!(status.state, ContainerState::Running { .. }) && world.only().0 == id, "{status:?}");
    assert_eq!(
        status.successor,
        Some(Refusal::ImageMissing { image: "muster/none:1".to_owned(), detail: String::new() })
    );
    world.accept(3, vec![world.member()]).await;
    world.settle().await;
    assert_eq!(world.shared.report().members[0].successor, None, "it is what is asked for again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_plan_is_refused_and_reported() {
    let world = World::new();
    world.accept(5, vec![]).await;
    let other = fixtures::plan(5, vec![world.member()]);
    assert!(world.shared.accept(other, SecretMap::new()).await.is_err());
    assert!(world.shared.report().conditions.iter().any(|c| c.code == "foreign-plan"));
    world.accept(6, vec![]).await;
    assert!(world.shared.report().conditions.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exit_is_handled_before_docker_has_cleaned_up() {
    let world = World::running().await;
    let (id, _) = world.only();
    let before = world.engine.calls().len();
    // The listing still shows the container as running.
    assert!(died(&world.shared, &world.group, &id, 137).await, "its start wakes the worker");
    assert!(!died(&world.shared, &world.group, "foreign", 1).await);
    world.until_idle().await;
    assert_eq!(world.engine.calls()[before..], [format!("start {id}")]);
    world.settle().await;
    assert_eq!(world.engine.calls().len(), before + 1);
    assert_eq!(world.shared.report().members[0].restarts, 1);
}

/// Otherwise a member that was just started would appear to have crashed, and release its primary role while running.
#[tokio::test(flavor = "multi_thread")]
async fn an_exit_selects_no_step_while_the_listing_is_stale() {
    let world = World::running().await;
    let (id, _) = world.only();
    let before = world.engine.calls().len();
    let start = Step { member: world.member().member, container: None, kind: StepKind::Start };
    record_outcome(&world.shared, &start, &Outcome::Done);
    died(&world.shared, &world.group, &id, 137).await;
    assert!(world.group.running().is_empty());
    assert_eq!(world.engine.calls().len(), before);
}

/// A start follows the creation without a new listing, and can take seconds.
#[tokio::test(flavor = "multi_thread")]
async fn an_exit_is_handled_while_another_member_is_starting() {
    let world = World::running().await;
    let (id, _) = world.only();
    let before = world.engine.calls().len();
    let other = Step { member: MemberId(2), container: None, kind: StepKind::Start };
    record_outcome(&world.shared, &other, &Outcome::Done);
    world.shared.state().host.begin(&other);
    assert!(died(&world.shared, &world.group, &id, 137).await);
    world.until_idle().await;
    assert_eq!(world.engine.calls()[before..], [format!("start {id}")]);
}

/// Otherwise a listing from before the start would confirm a stop that is requested at that moment.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_unknown_until_a_listing_after_its_last_step() {
    let world = World::new();
    world.accept(1, vec![world.member()]).await;
    assert_eq!(world.state(), ContainerState::Unknown, "Docker was not queried yet");
    record_engine_status(&world.shared, Ok(()));
    assert_eq!(world.state(), ContainerState::Unknown, "Docker responds, but was not listed yet");
    world.settle().await;
    assert!(matches!(world.state(), ContainerState::Running { .. }));
    let (id, _) = world.only();
    died(&world.shared, &world.group, &id, 137).await;
    world.until_idle().await;
    assert_eq!(world.state(), ContainerState::Unknown, "it was started after the listing");
    world.settle().await;
    assert!(matches!(world.state(), ContainerState::Running { .. }));
}

/// Adding a replica changes the certificate of all members. If they were not reported as running during the reload, the
/// service would appear down and could fail over.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_reported_as_running_during_a_reload() {
    let world = World::running().await;
    let step = |kind| Step { member: M, container: Some(world.only().0), kind };
    let reload = step(StepKind::Reload { actions: ["tls".to_owned()].into() });
    world.shared.state().host.begin(&reload);
    assert!(matches!(world.state(), ContainerState::Running { .. }), "{:?}", world.state());
    run_steps(&world.shared, &reload).await;
    assert!(matches!(world.state(), ContainerState::Running { .. }), "no listing is needed");
    world.shared.state().host.begin(&step(StepKind::Stop { why: "a test" }));
    assert_eq!(world.state(), ContainerState::Unknown);
}

/// The file is already up to date then, so its content does not show that a reload is pending.
#[tokio::test(flavor = "multi_thread")]
async fn a_pending_reload_survives_a_restart_of_the_agent() {
    let world = World::new();
    let mut member = world.member();
    let run = Act::Exec { argv: vec!["reload".to_owned()] };
    let action = ActionSpec { guard: None, run, timeout_ms: 1_000 };
    member.rendered.actions.insert("converge".to_owned(), action);
    member.rendered.files.push(FileSpec {
        path: "/muster/users".to_owned(),
        content: "ann".to_owned(),
        mode: 0o400,
        on_change: OnChange::Reload("converge".to_owned()),
    });
    world.accept(1, vec![member.clone()]).await;
    world.settle().await;
    let reloads = |world: &World| world.engine.calls().iter().filter(|call| call.ends_with("reload")).count();
    assert_eq!(reloads(&world), 0, "it began with the file");
    member.rendered.files[0].content = "ann, ben".to_owned();
    world.accept(2, vec![member.clone()]).await;
    world.shared.files.sync(&member, &SecretMap::new()).unwrap();
    let next = World { shared: open(world.dir.path(), &world.engine), ..world };
    next.shared.state().network = Some(Default::default());
    next.settle().await;
    assert_eq!(reloads(&next), 1);
}

/// For example, an extension that cannot be created must not keep Patroni from loading a new certificate.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_action_does_not_block_the_others() {
    let world = World::new();
    let mut member = world.member();
    for name in ["converge", "reload"] {
        let run = Act::Exec { argv: vec![name.to_owned()] };
        let action = ActionSpec { guard: None, run, timeout_ms: 1_000 };
        member.rendered.actions.insert(name.to_owned(), action);
        member.rendered.files.push(FileSpec {
            path: format!("/muster/{name}"),
            content: "old".to_owned(),
            mode: 0o400,
            on_change: OnChange::Reload(name.to_owned()),
        });
    }
    world.accept(1, vec![member.clone()]).await;
    world.settle().await;
    member.rendered.files.iter_mut().for_each(|file| file.content = "new".to_owned());
    world.accept(2, vec![member.clone()]).await;
    let due = || world.shared.files.sync(&member, &SecretMap::new()).unwrap();
    let kind = StepKind::Reload { actions: due() };
    world.engine.fail_at(0);
    run_steps(&world.shared, &Step { member: M, container: Some(world.only().0), kind }).await;
    let calls = world.engine.calls();
    assert!(calls.iter().any(|call| call.ends_with(" reload")), "{calls:?}");
    assert_eq!(due(), ["converge".to_owned()].into(), "it alone is tried again");
}

/// Under load, a listing can be requested before a start and arrive after it. The member would appear to have crashed:
/// it would be released while running, and connections to it rejected.
#[tokio::test(flavor = "multi_thread")]
async fn a_listing_from_before_a_step_ended_is_discarded() {
    let world = World::running().await;
    let before = world.shared.state().turns;
    let mut old = world.shared.state().seen.clone();
    old[0].state = ContainerPhase::Stopped { code: 0 };
    world.shared.state().turns += 1;
    let gates = world.shared.state().gates.clone();
    let now = world.shared.clock.now();
    assert!(decide(&world.shared, before, old.clone(), gates.clone(), now).is_none());
    assert!(matches!(world.state(), ContainerState::Running { .. }));
    let fresh = world.shared.state().turns;
    let decided = decide(&world.shared, fresh, old, gates, now).unwrap();
    assert_eq!(decided.to_run.len(), 1, "{:?}", decided.steps);
}

/// Otherwise a reboot with a full disk would keep down even members that need no disk space.
#[tokio::test(flavor = "multi_thread")]
async fn members_that_ran_before_restart_although_the_state_cannot_be_written() {
    let world = World::running().await;
    let (id, _) = world.only();
    let ledger = world.dir.path().join("ledger.json");
    let kept = std::fs::read(&ledger).unwrap();
    std::fs::remove_file(&ledger).unwrap();
    std::fs::create_dir(&ledger).unwrap();
    world.shared.state().is_saved = false;
    world.engine.exit(&id, 1);
    world.settle().await;
    assert!(matches!(world.only().1, ContainerPhase::Running { .. }));
    let mut second = fixtures::member(2);
    second.rendered.user = world.member().rendered.user;
    world.shared.state().host.ledger.plan = Some(Arc::new(fixtures::plan(2, vec![world.member(), second])));
    world.settle().await;
    world.settle().await;
    let running =
        || world.engine.containers().values().filter(|(_, now)| *now != ContainerPhase::Created).count();
    assert_eq!(running(), 1, "one that never ran must be recorded first");
    std::fs::remove_dir(&ledger).unwrap();
    std::fs::write(&ledger, kept).unwrap();
    world.settle().await;
    assert_eq!(running(), 2);
}

/// A nearly full disk can accept the small agent state but not the plan. A restarted agent must not repeat the tasks of
/// the previous plan then.
#[tokio::test(flavor = "multi_thread")]
async fn a_task_is_not_done_again_because_the_next_plan_could_not_be_stored() {
    let world = World::running().await;
    let mut plan = fixtures::plan(2, vec![world.member()]);
    let what = TaskKind::Exec { argv: vec!["once".to_owned()] };
    plan.tasks = vec![Task { id: TaskId(7), member: M, guard: None, what, timeout_ms: 1_000 }];
    world.accept_plan(plan).await;
    world.settle().await;
    let file = world.dir.path().join("plan.json");
    let aside = world.dir.path().join("plan.aside");
    std::fs::rename(&file, &aside).unwrap();
    std::fs::create_dir(&file).unwrap();
    let next = fixtures::plan(3, vec![world.member()]);
    assert!(world.shared.accept(next, SecretMap::new()).await.is_err());
    std::fs::remove_dir(&file).unwrap();
    std::fs::rename(&aside, &file).unwrap();
    let again = World { shared: open(world.dir.path(), &world.engine), ..world };
    again.shared.state().network = Some(Default::default());
    again.settle().await;
    assert_eq!(again.engine.calls().iter().filter(|call| call.ends_with("once")).count(), 1);
}

/// Under load, a listing can delay the start of new containers by seconds.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_container_is_started_without_another_listing() {
    let world = World::new();
    world.accept(1, vec![world.member()]).await;
    world.engine.fail_at(0);
    world.run_round().await;
    tokio::time::sleep(Duration::from_millis(600)).await;
    let before = world.engine.calls().len();
    world.run_round().await;
    let (id, state) = world.only();
    assert!(matches!(state, ContainerPhase::Running { .. }), "{:?}", world.engine.calls());
    assert_eq!(world.engine.calls()[before + 1..], [format!("start {id}")], "it is not thrown away first");
    assert_eq!(world.state(), ContainerState::Unknown, "only a listing shows whether it runs");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_container_is_not_started_before_the_start_is_recorded() {
    let world = World::new();
    world.accept(1, vec![world.member()]).await;
    let ledger = world.dir.path().join("ledger.json");
    std::fs::remove_file(&ledger).unwrap();
    std::fs::create_dir(&ledger).unwrap();
    world.run_round().await;
    assert_eq!(world.only().1, ContainerPhase::Created);
    std::fs::remove_dir(&ledger).unwrap();
    world.settle().await;
    assert!(matches!(world.only().1, ContainerPhase::Running { .. }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_container_is_not_started_while_its_networks_are_set_up() {
    let world = World::new();
    let member = world.member();
    world.accept(1, vec![member.clone()]).await;
    let step = Step { member: M, container: None, kind: StepKind::Create { first: false } };
    let plan = fixtures::plan(1, Vec::new());
    let container = profile::container(&plan, &member, &world.shared.places(M), false);
    let made = Outcome::Made(profile::made("c1".to_owned(), &member, container, false));
    world.shared.state().gates.images.insert(member.rendered.image);
    for (network, follows) in [(None, 0), (Some(Default::default()), 1)] {
        world.shared.state().network = network;
        assert_eq!(record_outcome(&world.shared, &step, &made).to_run.len(), follows);
    }
}

/// Sends, for each pass, whether its plan has a mesh.
struct Meshes(tokio::sync::mpsc::UnboundedSender<bool>);

impl NetworkKeeper for Meshes {
    fn ensure<'a>(&'a mut self, plan: &'a HostNetwork, _: &'a [Ipv4Addr]) -> BoxFuture<'a, Vec<Problem>> {
        self.0.send(plan.mesh.is_some()).unwrap();
        Box::pin(async { Vec::new() })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_clone_leaves_the_mesh_and_starts_nothing() {
    let world = World::new();
    let mut plan = fixtures::plan(1, vec![world.member()]);
    let (address, subnet) = ([10, 99, 0, 1].into(), "10.99.0.0/24".parse().unwrap());
    plan.network.mesh = Some(Mesh { address, subnet, port: 51_820, mtu: 1_370, peers: Vec::new() });
    world.accept_plan(plan).await;
    let (tell, mut meshes) = tokio::sync::mpsc::unbounded_channel();
    let keepers = TaskGroup::new();
    let keeper = keep_network(Arc::clone(&world.shared), Box::new(Meshes(tell)), keepers.clone());
    keepers.spawn("network", OnError::Log, keeper);
    assert_eq!(meshes.recv().await, Some(true));
    for (away, containers) in [(true, 0), (false, 1)] {
        world.shared.set_duplicate(away);
        let next_pass = async {
            while world.shared.state().network.as_ref().is_none_or(|(_, found)| found.is_empty() == away) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), next_pass).await.expect("its keeper looks again");
        let last = std::iter::from_fn(|| meshes.try_recv().ok()).last();
        assert_eq!(last, Some(!away));
        world.settle().await;
        assert_eq!(world.engine.containers().len(), containers);
    }
    keepers.token().cancel();
}

/// Each pass of the network task starts a dozen processes.
#[tokio::test(flavor = "multi_thread")]
async fn a_plan_with_an_unchanged_network_does_not_wake_the_network_task() {
    let world = World::new();
    let rung = async || {
        let notification = world.shared.network_wake.notified();
        tokio::time::timeout(Duration::from_millis(20), notification).await.is_ok()
    };
    world.accept(1, Vec::new()).await;
    assert!(rung().await, "it was never set up");
    world.accept(2, vec![world.member()]).await;
    assert!(!rung().await);
    world.shared.state().network = None;
    world.accept(3, Vec::new()).await;
    assert!(rung().await, "it was not applied");
    let mut other = fixtures::plan(4, Vec::new());
    other.network.shut_out.push([172, 30, 0, 9].into());
    world.accept_plan(other).await;
    assert!(rung().await, "it is another one");
}

#[tokio::test]
async fn only_a_job_waits_for_the_mesh() {
    let (mut plan, mut member) = (fixtures::plan(1, Vec::new()), World::new().member());
    let (address, subnet) = ([10, 99, 0, 1].into(), "10.99.0.0/24".parse().unwrap());
    plan.network.mesh = Some(Mesh { address, subnet, port: 51_820, mtu: 1_370, peers: Vec::new() });
    for (is_job, is_missing) in [(true, true), (true, false), (false, true)] {
        member.rendered.options.run_once = is_job;
        let problems = Vec::from_iter(is_missing.then(|| Problem::mesh("mesh-device", "missing")));
        let problem = network_problem(Some(&(plan.network.clone(), problems)), &plan, &member);
        assert_eq!(problem.is_some(), is_job && is_missing);
    }
}
