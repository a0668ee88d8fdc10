//! Plans and members for the tests of this crate.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use muster_model::ids::{BootId, Generation, HostId, MemberId, Name, Revision, Slot};
use muster_model::network::HostNetwork;
use muster_model::plan::{
    Act, Ask, Attachment, Guard, HostPlan, Limits, MemberPlan, Predicate, Probe, ReleaseSpec, Rendered, Run,
    StopSpec, UserIds, VolumeSpec,
};
use muster_runtime::ca::{Ca, LEAF_LIFETIME};
use muster_runtime::clock::SystemClock;
use muster_runtime::identity::{Identity, Role};
use muster_runtime::keys::NodeKey;

use crate::container::runtime::fake::Fake;
use crate::container::status::{ContainerPhase, ContainerStatus};
use crate::shared::{Ours, Shared};
use crate::state::identity_dir::{IdentityDir, Link, Record};
use crate::storage::files::Files;

pub const PLATFORM: &str = "platform-id";

pub fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub fn host() -> HostId {
    HostId::new("0123456789abcdef").unwrap()
}

pub fn plan(counter: u64, members: Vec<MemberPlan>) -> HostPlan {
    HostPlan {
        copies: Default::default(),
        floating: Default::default(),
        platform: PLATFORM.to_owned(),
        host: host(),
        generation: Generation { incarnation: 1, counter },
        additive_only: false,
        network: HostNetwork::default(),
        members,
        discard: Vec::new(),
        purge: Vec::new(),
        telemetry: Default::default(),
        tasks: Vec::new(),
    }
}

pub fn rendered() -> Rendered {
    Rendered {
        image: "muster/busybox:1.35".to_owned(),
        content: None,
        command: vec!["sleep".to_owned(), "1000".to_owned()],
        first_command: None,
        env: BTreeMap::new(),
        user: UserIds { uid: 10_002, gid: 10_002 },
        files: Vec::new(),
        volumes: Vec::new(),
        tmpfs: Vec::new(),
        limits: Limits { memory_bytes: 64 << 20, cpu_millis: 100, pids: 50, shm_bytes: 1 << 20 },
        capabilities: Vec::new(),
        stop: StopSpec { signal: "SIGKILL".to_owned(), timeout_ms: 1_000 },
        ports: Vec::new(),
        probes: Vec::new(),
        actions: BTreeMap::new(),
        release: None,
        system_id: None,
        options: Default::default(),
    }
}

pub fn data_volume() -> VolumeSpec {
    VolumeSpec { name: name("data"), path: "/data".to_owned(), may_be_empty: false }
}

pub fn member(number: u64) -> MemberPlan {
    MemberPlan {
        slot: Slot { service: name("web"), index: u32::try_from(number).unwrap() },
        member: MemberId(number),
        revision: Revision(1),
        rendered: rendered(),
        addresses: vec![Attachment { network: name("proxy"), address: [172, 30, 0, 9].into() }],
        run: Run::Running,
        restarts: 0,
        guard: None,
        unguarded: false,
        has_data: false,
        inherits: None,
        restores: None,
        images: Default::default(),
        watchdog: None,
        class: None,
        disk_limit: None,
        disk_class: None,
        raised_memory: None,
        accepts_restore: None,
        hash: Default::default(),
        links: Default::default(),
    }
}

pub fn release() -> ReleaseSpec {
    ReleaseSpec {
        guard: Guard {
            name: "a synchronous standby streams".to_owned(),
            probe: Probe { timeout_ms: 100, ask: Ask::Tcp { port: 1 } },
            accept: Predicate::Ok,
        },
        act: Act::Signal { signal: "SIGHUP".to_owned() },
        timeout_ms: 100,
        hopeless_after: 3,
    }
}

/// An agent with a fake runtime, whose last listing has a container of member 1.
pub fn agent(dir: &Path) -> Arc<Shared> {
    let ours = Ours { host: host(), platform: PLATFORM.to_owned(), boot: BootId("b".to_owned()) };
    let (files, engine) = (Files::without_mount(&dir.join("run")), Arc::new(Fake::default()));
    let shared = Shared::open(ours, dir, files, engine, SystemClock::shared()).unwrap();
    let member = member(1);
    shared.state().seen.push(ContainerStatus {
        id: "c".to_owned(),
        name: "c".to_owned(),
        member: member.member,
        slot: member.slot,
        revision: member.revision,
        hash: String::new(),
        restarts: 0,
        first: false,
        addresses: BTreeMap::new(),
        state: ContainerPhase::Created,
        setup: Default::default(),
    });
    shared
}

/// A coordinator link for tests that never connect.
pub fn link(state: &Path) -> Link {
    let (clock, key) = (SystemClock::shared(), NodeKey::generate().unwrap());
    let ca = Ca::create(&name("shop"), clock.now_ms()).unwrap();
    let who = Identity { platform: name("shop"), role: Role::Agent, id: name("h1"), name: name("h1") };
    let issued = ca.issue(&key.csr(&name("h1")).unwrap(), &who, LEAF_LIFETIME, clock.now_ms()).unwrap();
    let record = Record {
        format: 1,
        platform_id: PLATFORM.to_owned(),
        platform_name: "shop".to_owned(),
        host: host(),
        name: name("h1"),
        coordinators: Vec::new(),
        adopted: false,
    };
    let identity = IdentityDir::new(state);
    identity.create(&key, &record, &issued.pem, ca.pem()).unwrap();
    identity.link(clock).unwrap()
}
