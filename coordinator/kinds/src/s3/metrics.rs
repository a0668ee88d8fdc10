//! Relays the servers' metrics, and blocks clients' access to them.

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;

use super::PORT;
use super::settings::{Mode, Settings};
use crate::exporter::relay::{self, Page};
use crate::haproxy;
use crate::kind::Child;

/// The HAProxy rule that denies clients access to the servers' metrics.
pub const REFUSED: &str = "http-request deny deny_status 404 if { path,url_dec -m beg /minio/v2/metrics /minio/v3/metrics \
                           /minio/metrics /minio/prometheus }";

/// The child service of the relays, if metrics are enabled.
pub fn child(name: &Name, spec: &ServiceSpec, settings: &Settings) -> Option<Child> {
    let wanted = settings.metrics.as_ref()?;
    let page = |engine, path: &str| Page {
        path: format!("/minio/v2/metrics/{path}"),
        ..Page::new(name.clone(), engine, PORT)
    };
    let mut pages = vec![page("s3", "node"), Page { common: true, ..page("s3-cluster", "cluster") }];
    pages.extend((settings.mode == Mode::Distributed).then(|| haproxy::page(name)).flatten());
    let slots = (1..=settings.erasure.hosts).collect();
    Some(relay::child(spec, wanted, &settings.network, &wanted.image, slots, pages))
}
