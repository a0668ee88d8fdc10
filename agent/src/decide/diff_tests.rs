//! Tests of `diff`, one for each guarantee.

use muster_model::ids::Revision;
use muster_model::plan::{FileSpec, OnChange};

use super::*;
use crate::decide::release::Episode;
use crate::fixtures::{data_volume, member, name, plan, release};
use crate::storage::known_volumes::KnownVolumes;

#[derive(Default)]
struct World {
    memory: BTreeMap<MemberId, Memory>,
    ledger: PersistentState,
    gates: Gates,
    busy: BTreeSet<MemberId>,
}

const M: MemberId = MemberId(1);
const NOW: Timestamp = Timestamp(1_000_000);

impl World {
    fn ready() -> Self {
        let mut world = Self::default();
        world.gates.images.insert("muster/busybox:1.35".to_owned());
        world
    }

    fn steps(&self, plan: &HostPlan, seen: &[ContainerStatus]) -> Vec<StepKind> {
        let facts =
            Facts { memory: &self.memory, ledger: &self.ledger, gates: &self.gates, busy: &self.busy };
        diff(plan, seen, &facts, NOW).into_iter().map(|step| step.kind).collect()
    }

    fn crashed(mut self, episode: Episode, crashes: u32) -> Self {
        let phase = Phase::Crashed(episode);
        self.memory.insert(M, Memory { phase, crashes, ..Memory::default() });
        self.ledger.started.insert(M);
        self
    }
}

fn seen(of: &MemberPlan, state: ContainerPhase) -> ContainerStatus {
    ContainerStatus {
        id: format!("id-{}", of.member),
        name: container_name(&of.slot, of.member),
        member: of.member,
        slot: of.slot.clone(),
        revision: Revision(1),
        hash: of.rendered.container_hash(),
        restarts: of.restarts,
        first: false,
        addresses: of.addresses.iter().map(|a| (a.network.clone(), a.address)).collect(),
        state,
        setup: Default::default(),
    }
}

const RUNNING: ContainerPhase = ContainerPhase::Running { since: Timestamp(1) };
const EXITED: ContainerPhase = ContainerPhase::Stopped { code: 137 };

#[test]
fn a_new_member_is_created_and_started_and_then_needs_no_step() {
    let world = World::ready();
    let plan = plan(1, vec![member(1)]);
    let mine = &plan.members[0];
    assert_eq!(world.steps(&plan, &[]), [StepKind::Create { first: false }]);
    assert_eq!(world.steps(&plan, &[seen(mine, ContainerPhase::Created)]), [StepKind::Start]);
    assert_eq!(world.steps(&plan, &[seen(mine, RUNNING)]), []);
}

#[test]
fn each_unmet_precondition_is_named() {
    let plan = plan(1, vec![member(1)]);
    let why = |change: fn(&mut Gates)| {
        let mut world = World::ready();
        change(&mut world.gates);
        match world.steps(&plan, &[]).remove(0) {
            StepKind::Wait { why } => why,
            other => panic!("{other:?}"),
        }
    };
    assert!(matches!(why(|g| g.images.clear()), Refusal::ImageMissing { .. }));
    let lost = |g: &mut Gates| g.volumes_lost.extend([(M, "gone".to_owned())]);
    assert!(matches!(why(lost), Refusal::VolumeLost { .. }));
    let secret = |g: &mut Gates| g.secrets_missing.extend([(M, "pg/app".to_owned())]);
    assert!(matches!(why(secret), Refusal::SecretMissing { .. }));
    let network = |g: &mut Gates| g.network.extend([(M, "nft".to_owned())]);
    assert!(matches!(why(network), Refusal::NetworkNotReady { .. }));
    assert_eq!(why(|g| g.disk_full = true), Refusal::DiskFull);
}

#[test]
fn a_full_disk_does_not_block_members_that_ran_before() {
    let mut world = World::ready().crashed(Episode::default(), 1);
    world.gates.disk_full = true;
    let plan = plan(1, vec![member(1)]);
    assert_eq!(world.steps(&plan, &[seen(&plan.members[0], EXITED)]), [StepKind::Start]);
}

#[test]
fn a_changed_member_is_recreated_unless_its_image_is_missing() {
    let mut world = World::ready();
    let mut plan = plan(1, vec![member(1)]);
    let old = seen(&plan.members[0], RUNNING);
    plan.members[0].rendered.command.push("more".to_owned());
    assert!(matches!(world.steps(&plan, std::slice::from_ref(&old))[..], [StepKind::Stop { .. }]));
    assert_eq!(world.steps(&plan, &[ContainerStatus { state: EXITED, ..old.clone() }]), [StepKind::Remove]);
    world.gates.images.clear();
    assert!(matches!(world.steps(&plan, &[old])[..], [StepKind::Wait { .. }]));
}

#[test]
fn a_requested_restart_happens_once() {
    let world = World::ready();
    let mut plan = plan(1, vec![member(1)]);
    let old = seen(&plan.members[0], RUNNING);
    plan.members[0].restarts = 2;
    assert!(matches!(world.steps(&plan, &[old])[..], [StepKind::Stop { .. }]));
    assert_eq!(world.steps(&plan, &[seen(&plan.members[0], RUNNING)]), []);
}

#[test]
fn an_additive_plan_stops_and_removes_nothing() {
    let world = World::ready();
    let mut plan = plan(1, vec![member(1)]);
    plan.additive_only = true;
    let old = seen(&plan.members[0], RUNNING);
    let stray = seen(&member(2), RUNNING);
    plan.members[0].rendered.command.push("more".to_owned());
    assert_eq!(world.steps(&plan, &[old, stray]), []);
    plan.members[0].run = Run::Stopped;
    assert_eq!(world.steps(&plan, &[seen(&plan.members[0], RUNNING)]), []);
}

#[test]
fn an_unconfirmed_plan_starts_stopped_members_and_stops_none() {
    let mut world = World::ready();
    world.ledger.resume(NOW);
    let old = plan(1, vec![member(1)]);
    let mut newer = member(1);
    newer.rendered.command.push("more".to_owned());
    let stray = seen(&member(2), RUNNING);
    assert_eq!(world.steps(&old, &[seen(&newer, RUNNING), stray.clone()]), []);
    // Without a coordinator, a container is started whether it matches the stored plan or is newer.
    assert_eq!(world.steps(&old, &[seen(&newer, EXITED)]), [StepKind::Start]);
    assert_eq!(world.steps(&old, &[seen(&old.members[0], EXITED)]), [StepKind::Start]);
    let problem = Some(Refusal::Engine { message: "its network is gone".to_owned() });
    world.memory.insert(M, Memory { problem, ..Memory::default() });
    assert_eq!(world.steps(&old, &[seen(&old.members[0], EXITED)]), [StepKind::Remove]);
    assert_eq!(world.steps(&old, &[seen(&newer, EXITED)]), [StepKind::Start]);
    // It may have been moved to another host since, and run there with the same address.
    world.memory.clear();
    assert_eq!(world.steps(&old, &[]), []);
    world.memory.insert(M, Memory { had_container: true, ..Memory::default() });
    assert_eq!(world.steps(&old, &[]), [StepKind::Create { first: false }]);
    world.memory.clear();
    world.ledger.accept(old.clone(), &old.host, &old.platform).unwrap();
    let steps = world.steps(&old, &[seen(&newer, RUNNING), stray]);
    assert!(matches!(steps[..], [StepKind::Stop { .. }, StepKind::Stop { .. }]), "{steps:?}");
}

/// The agent's state was restored from before the member had data, and the data is gone (simulator seed 6725).
#[test]
fn an_unconfirmed_plan_starts_nothing_on_an_empty_directory() {
    let mut world = World::ready();
    world.ledger.resume(NOW);
    let old = plan(1, vec![member(1)]);
    world.gates.volumes_empty.insert(M);
    assert_eq!(world.steps(&old, &[seen(&old.members[0], EXITED)]), []);
    world.memory.insert(M, Memory { had_container: true, ..Memory::default() });
    assert_eq!(world.steps(&old, &[]), []);
    world.ledger.accept(old.clone(), &old.host, &old.platform).unwrap();
    assert_eq!(world.steps(&old, &[]), [StepKind::Create { first: false }], "it never had any");
}

#[test]
fn an_unplanned_member_is_removed_before_its_data_is_quarantined() {
    let mut world = World::ready();
    let plan = plan(1, vec![]);
    let stray = seen(&member(2), RUNNING);
    let volumes = KnownVolumes {
        slot: stray.slot.clone(),
        made: BTreeSet::new(),
        with_data: BTreeSet::new(),
        system_id: None,
    };
    world.ledger.volumes.insert(MemberId(2), volumes);
    assert!(matches!(world.steps(&plan, std::slice::from_ref(&stray))[..], [StepKind::Stop { .. }]));
    assert_eq!(world.steps(&plan, &[ContainerStatus { state: EXITED, ..stray }]), [StepKind::Remove]);
    assert_eq!(world.steps(&plan, &[]), [StepKind::Quarantine]);
}

#[test]
fn the_first_starts_command_is_never_replayed_once_it_succeeded() {
    let mut world = World::ready();
    let mut plan = plan(1, vec![member(1)]);
    plan.members[0].rendered.first_command = Some(vec!["form".to_owned()]);
    assert_eq!(world.steps(&plan, &[]), [StepKind::Create { first: true }]);
    let first = ContainerStatus { first: true, ..seen(&plan.members[0], EXITED) };
    assert_eq!(world.steps(&plan, std::slice::from_ref(&first)), [StepKind::Start]);
    world.ledger.first_done.insert(M);
    assert_eq!(world.steps(&plan, std::slice::from_ref(&first)), [StepKind::Remove]);
    assert_eq!(world.steps(&plan, &[ContainerStatus { state: RUNNING, ..first.clone() }]), []);
    assert_eq!(world.steps(&plan, &[]), [StepKind::Create { first: false }]);
    plan.additive_only = true;
    assert_eq!(world.steps(&plan, &[first]), [StepKind::Remove]);
}

#[test]
fn a_crash_is_released_before_it_is_started_even_while_held() {
    let mut plan = plan(1, vec![member(1)]);
    plan.members[0].rendered.release = Some(release());
    let mine = plan.members[0].clone();
    let world = World::ready().crashed(Episode::default(), 1);
    for containers in [vec![seen(&mine, EXITED)], vec![]] {
        assert_eq!(world.steps(&plan, &containers), [StepKind::Release { anyway: false }]);
    }
    let asked = Episode { asked: true, ..Episode::default() };
    let mut held = World::ready().crashed(asked, 1);
    held.memory.entry(M).or_default().hold(Timestamp(NOW.0 + 1));
    let waits = held.steps(&plan, &[seen(&mine, EXITED)]);
    assert!(matches!(waits[..], [StepKind::Wait { why: Refusal::Held { .. } }]));
    let hopeless = World::ready().crashed(asked, 4);
    assert_eq!(hopeless.steps(&plan, &[seen(&mine, EXITED)]), [StepKind::Release { anyway: true }]);
    let running = World::ready().crashed(Episode::default(), 1);
    assert_eq!(running.steps(&plan, &[seen(&mine, RUNNING)]), []);
}

#[test]
fn a_planned_stop_releases_nothing() {
    let mut plan = plan(1, vec![member(1)]);
    plan.members[0].rendered.release = Some(release());
    let mut world = World::ready();
    world.ledger.started.insert(M);
    world.memory.entry(M).or_default().stopped_by_plan();
    assert_eq!(world.steps(&plan, &[]), [StepKind::Create { first: false }]);
}

#[test]
fn a_busy_member_gets_no_step() {
    let mut world = World::ready();
    world.busy.insert(M);
    world.busy.insert(MemberId(2));
    assert_eq!(world.steps(&plan(1, vec![member(1)]), &[seen(&member(2), RUNNING)]), []);
}

#[test]
fn a_lost_network_is_joined_again_and_a_reload_follows_its_file() {
    let mut world = World::ready();
    let mut plan = plan(1, vec![member(1)]);
    let mut mine = seen(&plan.members[0], RUNNING);
    mine.addresses.clear();
    let attach = StepKind::Attach { network: name("proxy"), address: [172, 30, 0, 9].into() };
    assert_eq!(world.steps(&plan, std::slice::from_ref(&mine)), [attach]);
    mine.state = EXITED;
    assert_eq!(world.steps(&plan, &[mine]), [StepKind::Remove]);
    plan.members[0].rendered.files.push(FileSpec {
        path: "/muster/x".to_owned(),
        content: "y".to_owned(),
        mode: 0o444,
        on_change: OnChange::Reload("reload".to_owned()),
    });
    world.memory.entry(M).or_default().reloads.insert("reload".to_owned());
    let running = [seen(&plan.members[0], RUNNING)];
    assert!(matches!(&world.steps(&plan, &running)[..], [StepKind::Reload { .. }]));
}

#[test]
fn a_duplicate_container_is_removed_first() {
    let world = World::ready();
    let mut plan = plan(1, vec![member(1)]);
    plan.members[0].rendered.volumes.push(data_volume());
    let mine = seen(&plan.members[0], EXITED);
    let copy =
        ContainerStatus { id: "copy".to_owned(), name: "other".to_owned(), state: RUNNING, ..mine.clone() };
    assert!(matches!(world.steps(&plan, &[copy.clone(), mine.clone()])[..], [StepKind::Stop { .. }]));
    plan.additive_only = true;
    assert_eq!(world.steps(&plan, &[copy, mine]), []);
}

#[test]
fn a_failed_guard_is_retried_after_its_delay() {
    let mut world = World::ready();
    let mut plan = plan(1, vec![member(1)]);
    let old = [seen(&plan.members[0], RUNNING)];
    (plan.members[0].guard, plan.members[0].restarts) = (Some(release().guard), 1);
    let mut steps = |until: u64| {
        world.memory.entry(M).or_default().refused = Some(("others serve".to_owned(), Timestamp(until)));
        world.steps(&plan, &old)
    };
    assert!(matches!(steps(NOW.0 + 1)[..], [StepKind::Wait { why: Refusal::Guard { .. } }]));
    assert!(matches!(steps(NOW.0)[..], [StepKind::Stop { .. }]));
}

#[test]
fn an_image_is_found_under_the_name_that_docker_lists() {
    let mut plan = plan(1, vec![member(1)]);
    plan.members[0].rendered.image = "docker.io/muster/busybox:1.35".to_owned();
    assert_eq!(World::ready().steps(&plan, &[]), [StepKind::Create { first: false }]);
}

#[test]
fn pinned_content_is_fetched_before_the_old_container_is_stopped() {
    let content = Content::Registry { repository: "r.example/a".to_owned(), digest: "sha256:01".to_owned() };
    let (old, mut new) = (member(1), member(1));
    let tag = content.local_tag(&new.rendered.image).unwrap();
    new.rendered.content = Some("sha256:01".to_owned());
    let image = new.rendered.image.clone();
    new.images.current =
        Some(muster_model::image::pin::PlannedImage { image: image.clone(), content, sources: Vec::new() });
    let (mut world, plan) = (World::ready(), plan(1, vec![new.clone()]));
    world.gates.image_progress.insert(tag.clone(), "pulling, 40 %".to_owned());
    let waits = [StepKind::Wait { why: Refusal::ImageMissing { image, detail: "pulling, 40 %".to_owned() } }];
    assert_eq!(world.steps(&plan, &[seen(&old, RUNNING)]), waits, "the name alone is not enough");
    assert_eq!(world.steps(&plan, &[]), waits);
    assert_eq!(
        world.steps(&plan, &[seen(&new, ContainerPhase::Created)]),
        [StepKind::Start],
        "it has its image"
    );
    world.gates.images.insert(tag);
    assert!(matches!(world.steps(&plan, &[seen(&old, RUNNING)])[..], [StepKind::Stop { .. }]));
}

#[test]
fn a_stopped_owner_creates_its_container_only_for_a_waiting_borrower() {
    let plan = plan(1, vec![MemberPlan { run: Run::Stopped, ..member(1) }]);
    let mut world = World::ready();
    assert_eq!(world.steps(&plan, &[]), []);
    world.gates.volumes_awaited.insert(M);
    assert_eq!(world.steps(&plan, &[]), [StepKind::Create { first: false }]);
    assert_eq!(world.steps(&plan, &[seen(&plan.members[0], ContainerPhase::Created)]), []);
}

#[test]
fn data_is_not_moved_under_a_borrower_that_runs_or_is_starting() {
    let plan = plan(1, vec![member(2)]);
    let mut world = World::ready();
    let (made, with_data) = (BTreeSet::new(), BTreeSet::new());
    world.ledger.volumes.insert(M, KnownVolumes { slot: member(1).slot, made, with_data, system_id: None });
    let mut borrower = seen(&plan.members[0], RUNNING);
    borrower.setup.lenders.insert(M);
    assert_eq!(world.steps(&plan, std::slice::from_ref(&borrower)), []);
    world.memory.entry(borrower.member).or_default().setup = borrower.setup.clone();
    world.busy.insert(borrower.member);
    assert_eq!(world.steps(&plan, &[]), []);
    world.busy.clear();
    assert!(
        world.steps(&plan, &[ContainerStatus { state: EXITED, ..borrower }]).contains(&StepKind::Quarantine)
    );
}
