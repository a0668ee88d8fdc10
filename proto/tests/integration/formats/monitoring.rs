//! Stale reads and notifications.

use muster_proto::control::*;

use super::example::Example;

pub fn first() -> Vec<Example> {
    vec![
        Example::of(StatusRequest { allow_stale: true, ..Default::default() }),
        Example::of(EventsRequest { allow_stale: true, ..Default::default() }),
        Example::of(TestNotifyRequest { receiver: "team".into() }),
    ]
}
