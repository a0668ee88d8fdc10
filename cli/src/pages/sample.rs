//! A platform after the loss of a host, for tests of every page.

use std::collections::BTreeMap;

use muster_model::ids::{HostId, LogIndex, MemberId, Name, OperationId, Revision, Slot};
use muster_model::observed::HostFacts;
use muster_model::reason::Reason;
use muster_model::time::Timestamp;
use muster_model::view::{
    ChangeView, CoordinatorView, Health, HealthWord, HostView, Liveness, MemberView, OperationState,
    OperationView, PlanView, PlatformView, ProblemType, ProblemView, Scheduling, ServiceView,
};

pub const NOW: Timestamp = Timestamp(1_795_501_721_000);

pub fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub fn platform() -> PlatformView {
    let coordinator = |id: u64, reachable| CoordinatorView {
        id,
        endpoint: format!("10.0.0.{id}:7400"),
        leader: id == 1,
        voter: true,
        reachable: Some(reachable),
    };
    PlatformView {
        platform: name("shop"),
        index: LogIndex(812),
        at: NOW,
        coordinators: vec![coordinator(1, true), coordinator(2, true), coordinator(3, false)],
        hosts: vec![host(1, Liveness::Ready), host(2, Liveness::Ready), host(3, Liveness::Down)],
        services: vec![database(), etcd(), service("web", "app", 2, HealthWord::Healthy, 7)],
        operations: vec![operation()],
        backup: None,
        drills: Vec::new(),
        problems: problems(),
        advice: Some(vec![entry(
            ProblemType::Advice,
            "update-stopped/web",
            "the update of web was stopped",
            "muster service update web",
        )]),
        updates: Vec::new(),
        entry_points: Vec::new(),
        stale: None,
        notices: Vec::new(),
    }
}

fn entry(code: ProblemType, id: &str, summary: &str, command: &str) -> ProblemView {
    let (check, about) = id.split_once('/').unwrap();
    ProblemView::new(code, check, about, summary.to_owned(), command.to_owned())
}

fn problems() -> Vec<ProblemView> {
    let host = ProblemView {
        since: Some(Timestamp(NOW.0 - 12_000)),
        details: vec!["its agent sends no heartbeats".to_owned()],
        ..entry(ProblemType::HostDown, "host/h3", "host h3 is down", "muster explain h3")
    };
    let service = entry(
        ProblemType::ServiceDegraded,
        "service/pg-main",
        "pg-main is degraded",
        "muster status pg-main",
    );
    vec![host.clone(), ProblemView { cause: Some(host.id), ..service }]
}

fn host(number: u64, liveness: Liveness) -> HostView {
    HostView {
        id: HostId::new(format!("{number:016x}")).unwrap(),
        name: name(&format!("h{number}")),
        address: format!("10.0.0.{number}"),
        former_name: None,
        zone: "z1".to_owned(),
        labels: BTreeMap::new(),
        liveness,
        since: Timestamp(NOW.0 - 12_000),
        scheduling: Scheduling::Open,
        rests: false,
        run: "1".to_owned(),
        facts: HostFacts {
            cpu_millis: 2_000,
            memory_bytes: 4 << 30,
            disk_free_percent: 60,
            ..HostFacts::default()
        },
        members: 3,
        conditions: Vec::new(),
        disk: None,
    }
}

pub fn service(text: &str, kind: &str, members: u32, word: HealthWord, revision: u64) -> ServiceView {
    let ready = |index: u32| index < 3;
    let member = |index: u32| MemberView {
        primary: false,
        caught_up: None,
        slot: Slot { service: name(text), index },
        member: MemberId(u64::from(index)),
        host: name(&format!("h{index}")),
        addresses: BTreeMap::new(),
        state: if ready(index) { "running" } else { "unknown" }.to_owned(),
        role: None,
        ready: ready(index),
        revision: Revision(revision),
        running_since: ready(index).then_some(Timestamp(NOW.0 - 300_000)),
        restarts: 0,
        detail: String::new(),
        failure: None,
        disk: None,
    };
    ServiceView {
        standby: Default::default(),
        name: name(text),
        kind: name(kind),
        version: None,
        owner: None,
        revision: Revision(revision),
        health: Health { word, reasons: Vec::new() },
        creating: false,
        stopped: false,
        job: None,
        backup: None,
        per_host: None,
        pending: None,
        members: (1..=members).map(member).collect(),
        promises: Vec::new(),
        details: Vec::new(),
        operation: None,
        endpoints: BTreeMap::new(),
    }
}

fn database() -> ServiceView {
    let mut one = service("pg-main", "postgres", 3, HealthWord::Degraded, 4);
    one.health.reasons = vec![Reason::untyped("pg-main/3 on h3: host is down")];
    one.members[0].role = Some("leader".to_owned());
    one.members[0].detail = "timeline 3".to_owned();
    one.members[1].role = Some("sync_standby".to_owned());
    one.members[1].restarts = 1;
    one.promises = vec!["survives the loss of any one host".to_owned()];
    one.details = vec!["version 15.20".to_owned(), "backup: none".to_owned()];
    one.operation = Some(OperationId(9));
    let url = |port: u16| vec![format!("postgresql://app@172.31.10.9:{port}/app")];
    one.endpoints = BTreeMap::from([("write".to_owned(), url(5000)), ("read".to_owned(), url(5001))]);
    one
}

fn etcd() -> ServiceView {
    let mut one = service("pg-main-etcd", "etcd", 3, HealthWord::Degraded, 1);
    one.owner = Some(name("pg-main"));
    one.health.reasons = vec![Reason::untyped("2 of 3 members are healthy")];
    one
}

pub fn operation() -> OperationView {
    OperationView {
        id: OperationId(9),
        kind: "update".to_owned(),
        service: name("pg-main"),
        state: OperationState::NeedsOperator,
        step: "pg-main/2 is not ready after 5m".to_owned(),
        code: "member-not-ready".to_owned(),
        data: BTreeMap::new(),
        signals: Vec::new(),
        remedy: Some("muster op continue 9, or muster op cancel 9".to_owned()),
        started: Timestamp(NOW.0 - 150_000),
        ended: None,
        log: Vec::new(),
        result: None,
        failure: None,
    }
}

pub fn plan() -> PlanView {
    let change = |mark: &str, what: &str, from: Option<&str>, to: Option<&str>| ChangeView {
        mark: mark.to_owned(),
        what: what.to_owned(),
        from: from.map(str::to_owned),
        to: to.map(str::to_owned),
    };
    PlanView {
        affected: Default::default(),
        index: LogIndex(811),
        changes: vec![
            change("+", "service web", None, None),
            change("~", "service pg-main: parameters", Some("work_mem 4MB"), Some("work_mem 8MB")),
            change("+/-", "service pg-main: image", Some("muster/postgres:15"), Some("muster/postgres:16")),
        ],
        placement: vec!["web/1 on h1, web/2 on h2".to_owned()],
        survivability: vec!["pg-main: no single host stops writes".to_owned()],
        warnings: vec!["one zone only: its loss stops everything".to_owned()],
        refusals: Vec::new(),
        companions: Vec::new(),
        sections: Vec::new(),
    }
}
