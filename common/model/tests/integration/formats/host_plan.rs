//! Sample host plans, from the first format to the current one.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use ipnet::Ipv4Net;
use muster_model::ids::{Generation, HostId, MemberId, Revision, Slot, TaskId};
use muster_model::image::pin::{Content, ImageProblem, PlannedImage, ProblemCode, PullSource};
use muster_model::network::{
    AllowList, Audience, HostNetwork, Mesh, MeshPeer, NetworkPlan, PortRule, Protocol,
};
use muster_model::plan::{
    Act, ActionSpec, Ask, Attachment, FileSpec, Guard, HostPlan, HttpAsk, Limits, MemberPlan, OnChange, Once,
    PortSpec, Predicate, Probe, ProbeSpec, ReleaseSpec, Rendered, RespAsk, RespCall, RespKeep, Run, S3Ask,
    S3Operation, S3User, SqlAsk, SqlEngine, StopSpec, Task, TaskKind, TmpfsSpec, UserIds, VolumeSpec,
};
use muster_model::plan::{Links, VirtualAddress};
use muster_model::spec::Egress;

use super::name;

const ADDRESS: Ipv4Addr = Ipv4Addr::new(172, 31, 10, 18);

fn host(text: &str) -> HostId {
    HostId::new(text).expect("a host")
}

fn net(text: &str) -> Ipv4Net {
    text.parse().expect("a network")
}

fn words(text: &str) -> Vec<String> {
    text.split(' ').map(str::to_owned).collect()
}

fn endpoints() -> Vec<SocketAddr> {
    vec![SocketAddr::from((ADDRESS, 2379))]
}

fn network() -> HostNetwork {
    let peer = MeshPeer {
        host: host("0123456789abcdee"),
        public_key: "key".to_owned(),
        endpoint: SocketAddr::from((Ipv4Addr::new(192, 0, 2, 1), 51_820)),
        address: Ipv4Addr::new(10, 210, 0, 2),
        blocks: vec![net("172.31.10.32/28")],
    };
    let mesh = Mesh {
        address: Ipv4Addr::new(10, 210, 0, 1),
        subnet: net("10.210.0.0/16"),
        port: 51_820,
        mtu: 1_370,
        peers: vec![peer],
    };
    let networks = [("dbnet", Egress::Deny), ("proxy", Egress::Allow)].map(|(of, egress)| NetworkPlan {
        name: name(of),
        subnet: net("172.31.10.0/24"),
        gateway: Ipv4Addr::new(172, 31, 10, 17),
        blocks: vec![net("172.31.10.16/28")],
        remote: vec![net("172.31.10.32/28")],
        mtu: 1_370,
        egress,
    });
    let rule = PortRule {
        network: name("dbnet"),
        address: ADDRESS,
        port: 5432,
        protocol: Protocol::Tcp,
        sources: vec![net("172.31.10.0/24")],
        public: false,
        allow: None,
    };
    HostNetwork {
        gateways: Default::default(),
        mesh: Some(mesh),
        networks: networks.into(),
        rules: vec![rule],
        shut_out: Vec::new(),
    }
}

fn http() -> HttpAsk {
    HttpAsk {
        method: "POST".to_owned(),
        port: 8008,
        path: "/switchover".to_owned(),
        body: Some("{}".to_owned()),
        basic_auth: Some(("patroni".to_owned(), "pg-main/patroni".to_owned())),
        address: Some(ADDRESS),
        headers: Default::default(),
    }
}

fn resp() -> RespAsk {
    let call = |name: &str, address, keep| RespCall {
        name: name.to_owned(),
        words: words("INFO replication"),
        address,
        keep,
    };
    let calls = vec![
        call("whole", None, RespKeep::Whole),
        call("fields", Some(ADDRESS), RespKeep::Fields(words("role master_host"))),
        call("columns", None, RespKeep::Columns { places: vec![0, 2], rest: 8 }),
    ];
    RespAsk { port: 6379, user: "muster".to_owned(), secret: "cache/muster".to_owned(), calls }
}

fn s3(what: S3Operation) -> S3Ask {
    let secret = (what != S3Operation::Status).then(|| "files/root".to_owned());
    S3Ask { port: 9000, user: "root".to_owned(), secret, what }
}

fn first_asks() -> Vec<Ask> {
    let sql = SqlAsk {
        engine: SqlEngine::Postgres,
        port: 5432,
        user: "muster".to_owned(),
        secret: "pg-main/muster".to_owned(),
        database: "postgres".to_owned(),
        statement: "SELECT 1".to_owned(),
    };
    vec![
        Ask::Http(http()),
        Ask::Tcp { port: 5432 },
        Ask::Exec { argv: words("pg_isready -q") },
        Ask::Sql(sql),
        Ask::EtcdRange { endpoints: endpoints(), prefix: "/service/pg-main/".to_owned() },
    ]
}

fn present_asks() -> Vec<Ask> {
    let user =
        S3User { name: "app".to_owned(), secret: "files/app".to_owned(), policy: "readwrite".to_owned() };
    let request = |body: &str| S3Operation::Request {
        method: "PUT".to_owned(),
        path: "/bucket?versioning".to_owned(),
        body: body.to_owned(),
    };
    let heal = |token| S3Operation::Heal { token, except: "canary".to_owned() };
    let of_s3 = [
        S3Operation::Canary { bucket: "canary".to_owned() },
        S3Operation::Status,
        S3Operation::DeploymentId,
        request(""),
        request("<x/>"),
        S3Operation::ImportUsers(vec![user]),
        heal(None),
        heal(Some("t0".to_owned())),
    ];
    let at = BTreeMap::from([("pg-main/2".to_owned(), ADDRESS)]);
    let mut asks = vec![Ask::HttpEach { ask: http(), at }, Ask::Resp(resp())];
    asks.extend(of_s3.map(|what| Ask::S3(s3(what))));
    asks
}

fn first_acts() -> Vec<Act> {
    vec![
        Act::Http(http()),
        Act::Exec { argv: words("patronictl reload") },
        Act::Signal { signal: "SIGHUP".to_owned() },
        Act::EtcdDelete { endpoints: endpoints(), key: "/leader".to_owned(), value: "pg-main-1".to_owned() },
    ]
}

fn present_acts() -> Vec<Act> {
    vec![Act::Resp(resp()), Act::S3(s3(S3Operation::DeploymentId))]
}

fn probe(ask: Ask) -> Probe {
    Probe { timeout_ms: 1_000, ask }
}

fn guard() -> Guard {
    let lag = Predicate::AtMost { pointer: "/lag".to_owned(), value: 1_048_576.0 };
    let accept = Predicate::All(vec![
        Predicate::Ok,
        Predicate::Code(200),
        Predicate::Equals { pointer: "/role".to_owned(), value: "replica".into() },
        Predicate::Count { pointer: "/members".to_owned(), accept: Box::new(lag), at_least: 1 },
        Predicate::Any(vec![Predicate::Not(Box::new(Predicate::Code(503)))]),
    ]);
    Guard { name: "a replica is in step".to_owned(), probe: probe(Ask::Http(http())), accept }
}

fn ports() -> Vec<PortSpec> {
    let published = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 53));
    let port = |port, protocol, audience, publish| PortSpec {
        port,
        protocol,
        audience,
        publish,
        only: None,
        allow: Vec::new(),
    };
    vec![
        port(8008, Protocol::Tcp, Audience::Members, None),
        port(5432, Protocol::Tcp, Audience::Network, None),
        port(53, Protocol::Udp, Audience::Public, Some(published)),
    ]
}

fn rendered(asks: Vec<Ask>, acts: Vec<Act>) -> Rendered {
    let files = [OnChange::Restart, OnChange::Reload("action-2".to_owned()), OnChange::None];
    let file = |(number, on_change): (u32, OnChange)| FileSpec {
        path: format!("/muster/file-{number}"),
        content: "text\n".to_owned(),
        mode: 0o640,
        on_change,
    };
    let probes = (1_u32..).zip(asks).map(|(number, ask)| ProbeSpec {
        name: format!("probe-{number}"),
        every_ms: 500,
        probe: probe(ask),
    });
    let actions = (1_u32..).zip(acts).map(|(number, run)| {
        (format!("action-{number}"), ActionSpec { guard: Some(guard()), run, timeout_ms: 5_000 })
    });
    let release = ReleaseSpec {
        guard: guard(),
        act: Act::Signal { signal: "SIGTERM".to_owned() },
        timeout_ms: 2_000,
        hopeless_after: 3,
    };
    Rendered {
        image: "muster/postgres:17".to_owned(),
        content: None,
        command: words("patroni /muster/patroni.yml"),
        first_command: Some(words("patroni --first")),
        env: BTreeMap::from([("TZ".to_owned(), "UTC".to_owned())]),
        user: UserIds { uid: 10_001, gid: 10_001 },
        files: (1..).zip(files).map(file).collect(),
        volumes: vec![VolumeSpec { name: name("data"), path: "/data".to_owned(), may_be_empty: false }],
        tmpfs: vec![TmpfsSpec { path: "/cache".to_owned(), bytes: 1 << 20 }],
        limits: Limits { memory_bytes: 1 << 30, cpu_millis: 500, pids: 200, shm_bytes: 64 << 20 },
        capabilities: vec!["NET_BIND_SERVICE".to_owned()],
        stop: StopSpec { signal: "SIGINT".to_owned(), timeout_ms: 60_000 },
        ports: ports(),
        probes: probes.collect(),
        actions: actions.collect(),
        release: Some(release),
        system_id: Some(probe(Ask::Exec { argv: words("pg_controldata") })),
        options: Default::default(),
    }
}

fn member(member: u64, run: Run, rendered: Rendered) -> MemberPlan {
    MemberPlan {
        slot: Slot { service: name("pg-main"), index: 1 },
        member: MemberId(member),
        revision: Revision(2),
        rendered,
        addresses: vec![Attachment { network: name("dbnet"), address: ADDRESS }],
        run,
        guard: None,
        unguarded: false,
        restarts: 3,
        has_data: true,
        inherits: None,
        restores: None,
        images: Default::default(),
        watchdog: None,
        class: None,
        disk_limit: None,
        disk_class: None,
        raised_memory: None,
        accepts_restore: None,
        hash: Once::default(),
        links: Default::default(),
    }
}

fn tasks(from: u64, kinds: Vec<TaskKind>) -> impl Iterator<Item = Task> {
    (from..).zip(kinds).map(|(id, what)| Task {
        id: TaskId(id),
        member: MemberId(4),
        guard: Some(guard()),
        what,
        timeout_ms: 10_000,
    })
}

pub fn first() -> HostPlan {
    let kinds = vec![
        TaskKind::Action { name: "action-1".to_owned() },
        TaskKind::Exec { argv: words("pg_isready -q") },
        TaskKind::OneShot { image: None, command: words("pg_controldata"), apart: false },
        TaskKind::ReadFile { volume: name("data"), path: "grastate.dat".to_owned() },
        TaskKind::FreeSpace,
        TaskKind::Kill { hold_ms: 0 },
    ];
    HostPlan {
        copies: Default::default(),
        floating: Default::default(),
        platform: "f00d".to_owned(),
        host: host("0123456789abcdef"),
        generation: Generation { incarnation: 1, counter: 3 },
        additive_only: false,
        network: network(),
        members: vec![member(4, Run::Running, rendered(first_asks(), first_acts()))],
        discard: Vec::new(),
        purge: Vec::new(),
        telemetry: Default::default(),
        tasks: tasks(1, kinds).collect(),
    }
}

pub fn present() -> HostPlan {
    let mut rendered = rendered(present_asks(), present_acts());
    rendered.volumes.iter_mut().for_each(|volume| volume.may_be_empty = true);
    rendered.ports.iter_mut().for_each(|port| port.only = Some(name("dbnet")));
    let kinds = vec![
        TaskKind::Act { act: Act::Http(http()) },
        TaskKind::OneShot { image: Some("muster/minio:2".to_owned()), command: words("try"), apart: true },
        TaskKind::Freeze { for_ms: 5_000 },
        TaskKind::KillHost { for_ms: 5_000 },
    ];
    let mut plan = first();
    plan.additive_only = true;
    plan.network.shut_out = vec![ADDRESS];
    let stopped = member(5, Run::Stopped, rendered);
    plan.members.push(MemberPlan { guard: Some(guard()), unguarded: true, ..stopped });
    plan.discard = vec![MemberId(9)];
    plan.tasks.extend(tasks(7, kinds));
    plan
}

fn setup() -> muster_model::plan::ProbeSpec {
    let step = |method: &str| {
        serde_json::json!({
            "name": "client web", "find": "/clients", "query": { "clientId": "web" }, "match": { "clientId": "web" },
            "fields": { "secret": "${secret:auth/client-web}" }, "update": "/clients/{id}", "save": "web",
            "create": { "method": method, "path": "/clients", "body": { "enabled": true } },
        })
    };
    let token = serde_json::json!({ "path": "/token", "form": { "client_secret": "${secret:auth/agent}" } });
    let ask =
        serde_json::json!({ "id": "01", "port": 8080, "token": token, "steps": [step("POST"), step("PUT")] });
    let probe =
        Probe { timeout_ms: 300_000, ask: Ask::Setup(serde_json::from_value(ask).expect("valid steps")) };
    muster_model::plan::ProbeSpec { name: "setup".to_owned(), every_ms: 300_000, probe }
}

fn links() -> Links {
    let path = "/muster/orders/host".to_owned();
    let file = FileSpec { path, content: "orders".to_owned(), mode: 0o444, on_change: OnChange::None };
    let address = VirtualAddress {
        name: "orders".to_owned(),
        address: Ipv4Addr::new(169, 254, 64, 1),
        network: name("dbnet"),
        ports: vec![(5432, 5000)],
        targets: vec![ADDRESS],
        unready: vec![ADDRESS],
        election: None,
    };
    Links { files: vec![file], addresses: vec![address] }
}

/// Every kind of image pin.
pub fn with_pins() -> HostPlan {
    let image = |content, sources| Some(PlannedImage { image: "shop:1".to_owned(), content, sources });
    let repository = "docker.io/library/shop".to_owned();
    let source =
        PullSource { repository: repository.clone(), secret: Some("_registry/docker.io".to_owned()) };
    let local = Content::Local { fingerprint: "sha256:01".to_owned(), architecture: "amd64".to_owned() };
    let problem = ImageProblem {
        code: ProblemCode::RateLimited,
        registry: "docker.io".to_owned(),
        detail: "429".to_owned(),
    };
    let mut plan = first();
    let mut pinned = plan.members[0].clone();
    pinned.rendered.content = Some("sha256:01".to_owned());
    pinned.images.current = image(local, Vec::new());
    pinned.images.next =
        image(Content::Registry { repository, digest: "sha256:02".to_owned() }, vec![source]);
    plan.members[0].images.current = image(Content::Unresolved { problem: Some(problem) }, Vec::new());
    pinned.links = links();
    let granted = muster_model::host_mount::HostSource::Path("/etc/ssl/certs".to_owned());
    let sources = muster_model::host_mount::BUILT_IN.into_iter().chain([("certs", granted)]);
    let mounts = sources
        .map(|(name, source)| muster_model::host_mount::HostMount { source, path: format!("/{name}") });
    pinned.rendered.options.host_mounts = mounts.collect();
    pinned.rendered.options.egress = true;
    pinned.rendered.probes.push(setup());
    let published = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 15_432));
    plan.network.rules[0].allow = Some(AllowList { published, sources: vec![net("192.0.2.0/24")] });
    pinned.inherits = Some(MemberId(3));
    plan.members.push(pinned);
    let purge = |since| muster_model::plan::Purge { member: MemberId(2), since };
    plan.purge = vec![purge(None), purge(Some(muster_model::time::Timestamp(7)))];
    let (at, path) = ("/members/4/app/web/1".to_owned(), "/metrics".to_owned());
    plan.telemetry.metrics = Some(muster_model::plan::MetricsPlan {
        listen: std::net::SocketAddrV4::new(ADDRESS, 9471),
        scrapers: vec![ADDRESS],
        pages: vec![muster_model::plan::RelayedPage { at, member: MemberId(4), port: 9100, path }],
    });
    plan.telemetry.logs = Some(muster_model::plan::LogsPlan {
        service: name("logs"),
        stores: vec![muster_model::plan::LogStore { member: MemberId(8), address: (ADDRESS, 3100).into() }],
        push_path: "/loki/api/v1/push".to_owned(),
        api: "loki".to_owned(),
        retention_seconds: 604_800,
    });
    plan
}
