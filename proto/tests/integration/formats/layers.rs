//! Pushes that omit the layers that hosts have.

use muster_proto::agents::ImageOffer;
use muster_proto::control::{BeginImageRequest, ImageLayersReply, ImageLayersRequest};

use super::example::Example;

pub fn first() -> Vec<Example> {
    vec![
        Example::of(ImageLayersRequest {
            fingerprint: "sha256:0123".into(),
            layers: vec!["sha256:4567".into()],
            hosts: vec!["host-1".into()],
        }),
        Example::of(ImageLayersReply { present: [("host-1".into(), 1)].into() }),
        Example::of(BeginImageRequest { layered: true, ..BeginImageRequest::default() }),
        Example::of(ImageOffer { layered: true, restricted: true, ..ImageOffer::default() }),
    ]
}

pub fn second() -> Vec<Example> {
    vec![Example::of(ImageOffer { apps: vec!["web".into()], ..ImageOffer::default() })]
}
