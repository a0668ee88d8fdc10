//! The listeners and health checks of the proxies in front of a `mariadb` service.

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;
use serde_json::{Map, Value};

use super::settings::Settings;
use super::{CHECK_PORT, PORT, READ_PORT, defaults_1};
use crate::kind::front::{self, Check, Front, Listener, Mode as ProxyMode, Port, Role, Server, WriteCheck};
use crate::kind::{Peer, parts};

/// Adds the generation and the connection limit to the proxies' settings.
pub fn size(proxies: &mut Map<String, Value>, settings: &Settings) {
    front::size(proxies, settings.defaults, front::parameter(settings.parameters.get("max_connections")));
}

pub fn front(name: &Name, _spec: &ServiceSpec, settings: &Settings, members: &[Peer]) -> Front {
    let server = |peer: &Peer| Server {
        name: parts::member_name(name, peer.slot, peer.member),
        address: parts::address(peer, &settings.network),
        port: PORT,
        check_port: Some(CHECK_PORT),
        options: "",
    };
    let write = Listener {
        name: "write",
        ports: vec![Port::Plain(PORT)],
        only: None,
        mode: ProxyMode::Tcp,
        note: "One member answers 200 here: the one whose name is in a row that Galera replicates.",
        options: Vec::new(),
        check: Check::Http { method: "GET", uri: "/write" },
        servers: members.iter().map(server).collect(),
        role: Role::Primary,
        fallbacks: &[],
        vetoed_by: None,
    };
    let read = Listener {
        name: "read",
        ports: vec![Port::Plain(READ_PORT)],
        note: "Every member in step; a moment behind the writer unless a session sets wsrep_sync_wait.",
        options: vec!["balance leastconn".to_owned()],
        check: Check::Http { method: "GET", uri: "/read" },
        role: Role::Member,
        ..write.clone()
    };
    let listeners = match defaults_1::runs_image_supervisor(settings.defaults) {
        true => vec![write, read],
        false => {
            let write = Listener { check: has_role("/write"), ..write };
            std::iter::once(write).chain(read_only_first(read)).collect()
        }
    };
    Front {
        listeners,
        vital: Some(WriteCheck { listener: "write", stands: "writer", fails: "no writer" }),
        holds: false,
        metrics: settings.metrics.is_some(),
        defaults: settings.defaults,
    }
}

/// The writer gets readers only while no read-only member is synced.
fn read_only_first(read: Listener) -> [Listener; 2] {
    let synced = Listener {
        name: "synced",
        ports: Vec::new(),
        note: "Every synced member, including the writer.",
        options: front::read_options(1_000),
        ..read.clone()
    };
    let read_only = Listener {
        note: "Synced members that refuse writes; a moment behind unless a session sets wsrep_sync_wait.",
        // Two failed checks fit into the supervisor's `PROXY_DELAY`.
        options: front::read_options(750),
        check: has_role("/replica"),
        role: Role::Replica,
        fallbacks: &["synced"],
        ..read
    };
    [read_only, synced]
}

/// A role check. A member that has the role but cannot take new sessions returns 404, which is treated like
/// no response. A member without the role returns 503.
fn has_role(uri: &str) -> Check {
    Check::Lines(vec![
        "option httpchk".to_owned(),
        format!("http-check send meth GET uri {uri}"),
        "http-check expect error-status L7RSP ! status 404".to_owned(),
        "http-check expect status 200".to_owned(),
    ])
}
