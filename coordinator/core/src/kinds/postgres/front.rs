//! The listeners of a `postgres` service's proxies.

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;

use super::settings::Settings;
use super::{PORT, READ_PORT, REST_PORT, WRITE_PORT};
use crate::kind::front::{Check, Front, Listener, Mode as ProxyMode, Port, Server, Vital};
use crate::kind::{Peer, parts};

pub fn front(name: &Name, _spec: &ServiceSpec, settings: &Settings, members: &[Peer]) -> Front {
    let Settings { network, metrics, .. } = settings;
    let server = |peer: &Peer| Server {
        name: parts::member_name(name, peer.slot, peer.member),
        address: parts::address(peer, network),
        port: PORT,
        check_port: Some(REST_PORT),
        options: "",
    };
    let listener = |name, port, note, options, uri| Listener {
        name,
        ports: vec![Port::Plain(port)],
        only: None,
        mode: ProxyMode::Tcp,
        note,
        options,
        check: Check::Http { method: "OPTIONS", uri },
        servers: members.iter().map(server).collect(),
    };
    let (write, read) = (
        "Only the holder of the lock answers 200 here.",
        "Replicas that are not far behind, as far as they know.",
    );
    Front {
        listeners: vec![
            listener("write", WRITE_PORT, write, Vec::new(), "/primary"),
            listener(
                "read",
                READ_PORT,
                read,
                // With one member left, reads go on as long as writes do.
                vec![
                    "use_backend write if { nbsrv(read) eq 0 }".to_owned(),
                    "balance leastconn".to_owned(),
                ],
                "/replica?lag=16MB&replication_state=streaming",
            ),
        ],
        vital: Some(Vital { listener: "write", stands: "leader", fails: "no leader" }),
        holds: false,
        metrics: metrics.is_some(),
    }
}
