//! Metrics of a Redis member, collected by redis_exporter as a user that can read the server's status but no keys.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::plan::OnChange;
use muster_model::spec::ServiceSpec;

use super::settings::{Mode, Settings};
use super::{PORT, cluster};
use crate::exporter::{self, AGAIN, relay};
use crate::kind::metrics::{self, PASSWORD_FILE, Source};
use crate::kind::{Child, Peer, parts};

/// Port of the exporter.
const METRICS_PORT: u16 = 9121;
/// The exporter's user. Its [`RIGHTS`] exclude reading keys, the configuration (which contains passwords) and other
/// clients.
pub const USER: &str = "muster-metrics";
pub const RIGHTS: &str = "resetchannels -@all +ping +info +select +client|setname +cluster|info +slowlog|len \
                          +slowlog|get +latency|latest";

/// The exporters and the relays for the proxies, if metrics are enabled.
pub fn children(name: &Name, spec: &ServiceSpec, settings: &Settings) -> Vec<Child> {
    let Some(wanted) = &settings.metrics else { return Vec::new() };
    let slots = match settings.mode {
        Mode::Cluster => cluster::numbers(settings),
        Mode::Single | Mode::Replicated => (1..=settings.members()).collect(),
    };
    let exporters = exporter::child(spec, wanted, &settings.network, slots, METRICS_PORT);
    let proxied = settings.mode == Mode::Replicated;
    let relays =
        proxied.then(|| relay::of_proxies(name, spec, wanted, &settings.network, &settings.proxy_image));
    std::iter::once(exporters).chain(relays).collect()
}

pub fn source(service: &Name, settings: &Settings, member: &Peer) -> Source {
    let url = format!("redis://{}:{PORT}", parts::address(member, &settings.network));
    // The file is a table of passwords by address.
    let passwords = format!("{{\"{url}\": \"${{secret:{}}}\"}}\n", metrics::secret(service));
    let words = [
        "/usr/bin/prometheus-redis-exporter",
        "-web.listen-address",
        &format!(":{METRICS_PORT}"),
        "-redis.addr",
        &url,
        "-redis.user",
        USER,
        "-redis.password-file",
        PASSWORD_FILE,
        "-connection-timeout",
        "3s",
        // The exporter's user may not run CONFIG, so every scrape would otherwise add an entry to the ACL log.
        "-config-command",
        "INFO",
    ];
    Source {
        command: words.map(str::to_owned).to_vec(),
        env: BTreeMap::new(),
        files: vec![parts::file(PASSWORD_FILE, passwords, 0o400, OnChange::Reload(AGAIN.to_owned()))],
        alive: Some("/health"),
    }
}
