//! Metrics of a MariaDB member. mysqld_exporter collects them as a user that can read the server's status but
//! no table.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::plan::OnChange;
use muster_model::spec::ServiceSpec;

use super::PORT;
use super::router::choice::Router;
use super::settings::{Mode, Settings};
use crate::exporter::{self, AGAIN, relay};
use crate::kind::metrics::{self, PASSWORD_FILE, Source, USER};
use crate::kind::tls::{self, Tls};
use crate::kind::{Child, Peer, parts};

const METRICS_PORT: u16 = 9104;

/// If metrics are enabled: the exporters, and relays for the proxies if the router is HAProxy.
pub fn children(name: &Name, spec: &ServiceSpec, settings: &Settings) -> Vec<Child> {
    let Some(wanted) = &settings.metrics else { return Vec::new() };
    let slots = (1..=settings.members).collect();
    let exporters = exporter::child(spec, wanted, &settings.network, slots, METRICS_PORT);
    let proxied = settings.mode == Mode::Ha && settings.router == Router::Haproxy;
    let relays =
        proxied.then(|| relay::of_proxies(name, spec, wanted, &settings.network, &settings.proxy_image));
    std::iter::once(exporters).chain(relays).collect()
}

pub fn source(service: &Name, settings: &Settings, member: &Peer) -> Source {
    let address = parts::address(member, &settings.network);
    let mut login = format!(
        "[client]\nhost={address}\nport={PORT}\nuser={USER}\npassword=${{secret:{}}}\n",
        metrics::secret(service)
    );
    // The server then requires TLS of every TCP client.
    if settings.tls == Tls::Required {
        login.push_str(&format!("ssl-ca={}\n", tls::CA_FILE));
    }
    let again = || OnChange::Reload(AGAIN.to_owned());
    let mut files = vec![parts::file(PASSWORD_FILE, login, 0o400, again())];
    // The exporter reads both files only at startup, and with the old CA it would reject a certificate from
    // the new one.
    files.extend(tls::ca_file(&files, again()));
    Source {
        command: vec![
            "/usr/bin/prometheus-mysqld-exporter".to_owned(),
            format!("--web.listen-address=:{METRICS_PORT}"),
            format!("--config.my-cnf={PASSWORD_FILE}"),
            "--log.level=warn".to_owned(),
        ],
        env: BTreeMap::new(),
        files,
        alive: Some("/"),
    }
}
