//! Sample agent reports, from the first format to the current one.

use std::net::Ipv4Addr;

use muster_model::ids::{BootId, Generation, HostId, MemberId, Revision, Slot, TaskId};
use muster_model::image::HeldImage;
use muster_model::link::{Link, Links};
use muster_model::observed::{
    Answer, Condition, ContainerState, CrashCause, CrashHint, EngineStatus, FinishedRun, HostFacts,
    MemberStatus, ProbeResult, Refusal, Report, TaskAnswer, TaskOutcome,
};
use muster_model::time::Timestamp;

use super::name;

const AT: Timestamp = Timestamp(1_790_000_000_000);

fn member(state: ContainerState) -> MemberStatus {
    let answer = Answer { ok: true, code: Some(200), body: "{\"role\":\"leader\"}".to_owned() };
    MemberStatus {
        member: MemberId(4),
        slot: Slot { service: name("pg-main"), index: 1 },
        revision: Revision(2),
        container_hash: "0123456789abcdef".to_owned(),
        state,
        restarts: 1,
        restarts_done: 2,
        releases: 0,
        system_id: Some("7001".to_owned()),
        refused: None,
        successor: None,
        finished: None,
        hint: None,
        failures: Vec::new(),
        probes: vec![ProbeResult { name: "patroni".to_owned(), at: AT, took_ms: 3, answer }],
    }
}

pub fn first() -> Report {
    let refusals = [
        Refusal::ImageMissing { image: "muster/postgres:17".to_owned(), detail: String::new() },
        Refusal::VolumeLost { found: "nothing".to_owned() },
        Refusal::SecretMissing { name: "pg-main/app".to_owned() },
        Refusal::BackingOff { until: AT },
        Refusal::Held { until: AT },
        Refusal::NetworkNotReady { problem: "no mesh".to_owned() },
        Refusal::DiskFull,
        Refusal::Engine { message: "no space".to_owned() },
    ];
    let mut states = vec![
        ContainerState::Unknown,
        ContainerState::Absent,
        ContainerState::Stopped { code: Some(-1) },
        ContainerState::Stopped { code: None },
        ContainerState::Running { since: AT },
    ];
    states.extend(refusals.map(|why| ContainerState::Refused { why }));
    let outcomes = [
        TaskOutcome::Done { answer: "{}".to_owned() },
        TaskOutcome::Refused { why: "a replica is behind".to_owned() },
        TaskOutcome::Failed { why: "timed out".to_owned() },
        TaskOutcome::Interrupted,
    ];
    let answers = (1..).zip(outcomes).map(|(id, outcome)| TaskAnswer { id: TaskId(id), at: AT, outcome });
    Report {
        copies: Default::default(),
        disk: None,
        boot: BootId("b1".to_owned()),
        generation: Generation { incarnation: 1, counter: 7 },
        engine: EngineStatus { answering: true, since: AT, version: "27.0".to_owned() },
        facts: HostFacts {
            agent_version: "0.1.0".to_owned(),
            cpu_millis: 4_000,
            memory_bytes: 8 << 30,
            disk_bytes: 100 << 30,
            disk_free_percent: 90,
            mesh_key: "key".to_owned(),
            images: vec!["muster/postgres@0123".to_owned()],
            ..HostFacts::default()
        },
        members: states.into_iter().map(member).collect(),
        answers: answers.collect(),
        conditions: vec![Condition { code: "disk-full".to_owned(), text: "make room".to_owned() }],
        images: None,
        links: None,
    }
}

pub fn present() -> Report {
    let mut report = first();
    report.facts.shut_out = vec![Ipv4Addr::new(172, 31, 10, 18)];
    report.members.push(MemberStatus {
        releases: 3,
        refused: Some("a replica is in step".to_owned()),
        successor: Some(Refusal::Guard { name: "a replica is in step".to_owned(), until: AT }),
        ..member(ContainerState::Running { since: AT })
    });
    report.images = Some(vec![HeldImage {
        name: "muster/postgres:17".to_owned(),
        id: "sha256:0123".to_owned(),
        bytes: 400 << 20,
        needed: true,
    }]);
    let answered = Link {
        to: HostId::new("0123456789abcdef").expect("a host"),
        address: Ipv4Addr::new(10, 210, 0, 2),
        asked: 5,
        answered: 5,
        round_trip_us: Some(900),
        packet: Some(1_370),
        handshake_s: Some(12),
    };
    let dark = Link { answered: 0, round_trip_us: None, packet: None, handshake_s: None, ..answered.clone() };
    report.links =
        Some(Links { at: AT, forwards: true, port: 51_820, mtu: 1_370, links: vec![answered, dark] });
    report
}

/// Architecture, features, the progress of a pull, and the results of container options.
pub fn with_pins() -> Report {
    let mut report = first();
    (report.facts.architecture, report.facts.features) = ("arm64".to_owned(), vec!["image-pins".to_owned()]);
    report.facts.encryption = muster_model::observed::Encryption::Encrypted;
    report.facts.quarantine = vec![muster_model::plan::Quarantined {
        member: muster_model::ids::MemberId(2),
        since: AT,
        slot: Some(muster_model::ids::Slot { service: name("pg-main"), index: 1 }),
        foreign: false,
        bytes: 4_096,
        volumes: Vec::new(),
        seal: None,
    }];
    let why = Refusal::ImageMissing { image: "shop:1".to_owned(), detail: "pulling, 40 %".to_owned() };
    let refusals = [
        why,
        Refusal::SharedVolumeMissing { volume: name("html"), detail: "not created".to_owned() },
        Refusal::Setup { problem: "no such user".to_owned() },
    ];
    report.members = refusals.map(|why| member(ContainerState::Refused { why })).to_vec();
    report.members.push(MemberStatus {
        finished: Some(FinishedRun {
            number: 2,
            container_hash: "0123456789abcdef".to_owned(),
            code: Some(1),
        }),
        hint: Some(CrashHint { cause: CrashCause::Chown, path: Some("/data".to_owned()), root: true }),
        ..member(ContainerState::Stopped { code: Some(1) })
    });
    report
}
