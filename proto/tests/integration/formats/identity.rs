//! Examples of the handshake and certificate messages.

use std::collections::HashMap;

use muster_proto::identity::*;

use super::example::Example;

fn coordinators() -> Vec<Endpoint> {
    let endpoint = |node: u64| Endpoint {
        node,
        address: format!("10.0.0.{node}:7400"),
        key_digest: format!("{node:02}ab"),
    };
    vec![endpoint(1), endpoint(2)]
}

pub fn first() -> Vec<Example> {
    vec![
        Example::of(HelloRequest {
            protocol_min: 1,
            protocol_max: 2,
            features: vec!["images".into()],
            program: "muster 0.1.0".into(),
            checks: None,
        }),
        Example::of(HelloReply {
            protocol: 1,
            features: vec!["images".into()],
            program: "muster-coordinator 0.1.0".into(),
            platform_id: "platform-1".into(),
            platform_name: "demo".into(),
            run: "5f3c".into(),
            ca: "0123".into(),
            findings: None,
            clock_ms: 0,
        }),
        // Only one label, because a map has no stable encoding order.
        Example::of(JoinRequest {
            token: "token".into(),
            csr_pem: "request".into(),
            name: "host-1".into(),
            advertise: "192.0.2.1".into(),
            zone: "a".into(),
            labels: HashMap::from([("disk".into(), "fast".into())]),
            mesh_key: "bWVzaA==".into(),
        }),
        Example::of(JoinReply {
            certificate_pem: "certificate".into(),
            ca_pem: "authority".into(),
            platform_id: "platform-1".into(),
            platform_name: "demo".into(),
            id: "0123456789abcdef".into(),
            coordinators: coordinators(),
            seal_key: "key".into(),
            incarnation: 3,
        }),
        Example::of(RenewRequest { csr_pem: "request".into() }),
        Example::of(RenewReply {
            certificate_pem: "certificate".into(),
            ca_pem: "authority".into(),
            coordinators: coordinators(),
        }),
    ]
}

pub fn second() -> Vec<Example> {
    let checks = Checks { key_digest: Some("01ab".into()), reachability: true, clock_ms: Some(17) };
    let findings =
        Findings { key_unknown: true, caller_unreachable: true, clock_agrees: true, disk_full: true };
    vec![
        Example::of(HelloRequest { checks: Some(checks), ..HelloRequest::default() }),
        Example::of(HelloReply { findings: Some(findings), ..HelloReply::default() }),
    ]
}
