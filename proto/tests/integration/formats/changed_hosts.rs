//! Restored disks, clocks and replaced hosts.

use std::collections::HashMap;

use muster_proto::agents::{Ack, Beat};
use muster_proto::control::RemoveHostRequest;
use muster_proto::identity::HelloReply;

use super::example::Example;

pub fn first() -> Vec<Example> {
    let disk_stamps = HashMap::from([("0123456789abcdef".into(), 86_400)]);
    vec![
        Example::of(Beat { disk_stamps: disk_stamps.clone(), ..Beat::default() }),
        Example::of(Ack { disk_stamps, clock_ms: 17, address: "203.0.113.2".into(), ..Ack::default() }),
        Example::of(HelloReply { clock_ms: 17, ..HelloReply::default() }),
        Example::of(RemoveHostRequest { give_up: true, ..RemoveHostRequest::default() }),
    ]
}
