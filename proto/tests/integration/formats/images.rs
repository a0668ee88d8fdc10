//! Images that are protected from a prune.

use muster_proto::agents::{Ack, ProtectedImages};

use super::example::Example;

pub fn first() -> Vec<Example> {
    let references = vec!["pinned.invalid/web:1-0123456789abcdef0123".into()];
    vec![Example::of(Ack { protected_images: Some(ProtectedImages { references }), ..Ack::default() })]
}
