//! What agents report after a full outage.

use muster_proto::agents::Beat;

use super::example::Example;

pub fn first() -> Vec<Example> {
    vec![Example::of(Beat { awaited: vec!["0123456789abcdef".into()], ..Beat::default() })]
}
