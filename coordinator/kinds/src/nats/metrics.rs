//! Metrics for NATS, from prometheus-nats-exporter, which reads the unauthenticated monitoring port.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;

use super::render::MONITOR_PORT;
use super::settings::Settings;
use crate::exporter;
use crate::kind::metrics::Source;
use crate::kind::{Child, Peer, parts};

const METRICS_PORT: u16 = 7777;

/// The exporters, if metrics are enabled.
pub fn child(spec: &ServiceSpec, settings: &Settings) -> Option<Child> {
    let slots = (1..=settings.members).collect();
    let wanted = settings.metrics.as_ref()?;
    Some(exporter::child(spec, wanted, &settings.network, slots, METRICS_PORT))
}

pub fn source(service: &Name, settings: &Settings, member: &Peer) -> Source {
    let name = parts::member_name(service, member.slot, member.member);
    let server = format!("{name},http://{}:{MONITOR_PORT}", parts::address(member, &settings.network));
    let port = METRICS_PORT.to_string();
    let words = [
        "/usr/local/bin/prometheus-nats-exporter",
        "-port",
        &port,
        // The retry interval, in seconds, while the server is not up yet.
        "-ri",
        "5",
        "-varz",
        "-healthz",
        "-jsz=all",
        &server,
    ];
    Source {
        command: words.map(str::to_owned).to_vec(),
        env: BTreeMap::new(),
        files: Vec::new(),
        alive: None,
    }
}
