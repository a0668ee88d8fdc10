//! Metrics of PostgreSQL members, collected by postgres_exporter with a user that can only read statistics.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::plan::OnChange;
use muster_model::spec::ServiceSpec;

use super::defaults_1;
use super::settings::{Mode, Settings};
use super::{PORT, REST_PORT};
use crate::exporter::relay::{self, Page};
use crate::exporter::{self, AGAIN};
use crate::kind::metrics::{self, PASSWORD_FILE, Source, USER};
use crate::kind::{Child, Peer, parts};
use crate::{etcd, haproxy};

/// Port of the exporter.
const METRICS_PORT: u16 = 9187;

/// The exporters, and relays for Patroni, etcd and the proxies, if they are wanted.
pub fn children(name: &Name, spec: &ServiceSpec, settings: &Settings) -> Vec<Child> {
    let Some(wanted) = &settings.metrics else { return Vec::new() };
    let (network, slots): (_, Vec<u32>) = (&settings.network, (1..=settings.members).collect());
    let patroni = Page::new(name.clone(), "patroni", REST_PORT);
    let proxies = (settings.mode == Mode::Ha).then(|| haproxy::page(name)).flatten();
    let pages = std::iter::once(patroni).chain(etcd::page(name)).chain(proxies).collect();
    vec![
        exporter::child(spec, wanted, network, slots.clone(), METRICS_PORT),
        relay::child(spec, wanted, network, &settings.proxy_image, slots, pages),
    ]
}

/// The exporter's configuration. It connects without TLS, which the server always allows for this user: the exporter
/// runs beside the member, and the mesh encrypts traffic between hosts.
pub fn source(service: &Name, settings: &Settings, member: &Peer) -> Source {
    let address = parts::address(member, &settings.network);
    let env = [
        ("DATA_SOURCE_URI", format!("{address}:{PORT}/postgres?sslmode=disable&connect_timeout=3")),
        ("DATA_SOURCE_USER", USER.to_owned()),
        ("DATA_SOURCE_PASS_FILE", PASSWORD_FILE.to_owned()),
    ];
    let password = format!("${{secret:{}}}", metrics::secret(service));
    let mut command = vec![
        "/usr/bin/prometheus-postgres-exporter".to_owned(),
        format!("--web.listen-address=:{METRICS_PORT}"),
        "--log.level=warn".to_owned(),
    ];
    // The exporter of Muster's image reads columns that PostgreSQL 17 removed, and would log an error at every scrape.
    let is_ours = settings.metrics.as_ref().is_some_and(|wanted| wanted.image == metrics::IMAGE);
    let has_columns = settings.engine.version.is_none_or(|version| version.name == "15");
    if !defaults_1::keeps_bgwriter_collector(settings.defaults) && is_ours && !has_columns {
        command.push("--no-collector.bgwriter".to_owned());
    }
    Source {
        command,
        env: BTreeMap::from(env.map(|(name, value)| (name.to_owned(), value))),
        files: vec![parts::file(PASSWORD_FILE, password, 0o400, OnChange::Reload(AGAIN.to_owned()))],
        alive: Some("/"),
    }
}
