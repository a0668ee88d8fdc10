//! Announced shutdowns.

use muster_proto::agents::Ack;

use super::example::Example;

pub fn first() -> Vec<Example> {
    vec![Example::of(Ack { preparing_shutdown: true, ..Ack::default() })]
}
