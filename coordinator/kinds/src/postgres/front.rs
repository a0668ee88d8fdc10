//! The listeners of a `postgres` service's proxies.

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;
use serde_json::{Map, Value};

use super::defaults_1;
use super::settings::Settings;
use super::{PORT, READ_PORT, REST_PORT, WRITE_PORT};
use crate::kind::front::{self, Check, Front, Listener, Mode as ProxyMode, Port, Role, Server, WriteCheck};
use crate::kind::{Peer, parts};

/// Patroni answers 503 both for a replica that lags and for one that was promoted. Only the latter is a refusal.
const REPLICA: [&str; 4] = [
    "option httpchk",
    "http-check send meth GET uri /replica?lag=16MB",
    r#"http-check expect error-status L7STS ! string '"role": "primary"'"#,
    "http-check expect error-status L7RSP status 200",
];
/// Patroni 4.1 ignores `replication_state` in the query, so the answer is read instead.
const STREAMING: &str = r#"http-check expect error-status L7RSP string '"replication_state": "streaming"'"#;

/// Adds the generation and the connection limit to the proxies' settings.
pub fn size(proxies: &mut Map<String, Value>, settings: &Settings) {
    front::size(proxies, settings.defaults, front::parameter(settings.parameters.get("max_connections")));
}

pub fn front(name: &Name, _spec: &ServiceSpec, settings: &Settings, members: &[Peer]) -> Front {
    let server = |peer: &Peer| Server {
        name: parts::member_name(name, peer.slot, peer.member),
        address: parts::address(peer, &settings.network),
        port: PORT,
        check_port: Some(REST_PORT),
        options: "",
    };
    let write = Listener {
        name: "write",
        ports: vec![Port::Plain(WRITE_PORT)],
        only: None,
        mode: ProxyMode::Tcp,
        note: "Only the holder of the lock answers 200 here.",
        options: Vec::new(),
        check: Check::Http { method: "OPTIONS", uri: "/primary" },
        servers: members.iter().map(server).collect(),
        role: Role::Primary,
        fallbacks: &[],
        vetoed_by: None,
    };
    let read = Listener {
        name: "read",
        ports: vec![Port::Plain(READ_PORT)],
        note: "Replicas that are not far behind, as far as they know.",
        options: vec!["balance leastconn".to_owned()],
        check: Check::Http { method: "OPTIONS", uri: "/replica?lag=16MB&replication_state=streaming" },
        role: Role::Replica,
        // With only the primary left, it serves the reads too.
        fallbacks: &["write"],
        ..write.clone()
    };
    let mut listeners = vec![write];
    if defaults_1::reads_from_any_replica(settings.defaults) {
        listeners.push(read);
    } else {
        listeners.extend(streaming_first(read));
    }
    Front {
        listeners,
        vital: Some(WriteCheck { listener: "write", stands: "leader", fails: "no leader" }),
        holds: false,
        metrics: settings.metrics.is_some(),
        defaults: settings.defaults,
    }
}

/// A replica that does not stream cannot know its lag. It gets new sessions only while there is no primary either.
fn streaming_first(read: Listener) -> [Listener; 2] {
    let detached = Listener {
        name: "detached",
        ports: Vec::new(),
        note: "Replicas, even if they do not stream: reads continue during a failover.",
        options: front::read_options(2_000),
        check: Check::Lines(REPLICA.map(str::to_owned).to_vec()),
        fallbacks: &[],
        ..read.clone()
    };
    let streaming = Listener {
        note: "Replicas that stream and are not far behind.",
        options: front::read_options(1_000),
        check: Check::Lines(REPLICA.into_iter().chain([STREAMING]).map(str::to_owned).collect()),
        fallbacks: &["write", "detached"],
        ..read
    };
    [streaming, detached]
}
