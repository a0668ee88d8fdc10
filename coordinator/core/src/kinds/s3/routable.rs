//! The ports that routes can lead to: the S3 API and the web console, through the proxies if there are any.

use muster_model::spec::ServiceSpec;

use super::settings::{Mode, Settings};
use super::{CONSOLE_PORT, CONSOLE_TLS_PORT, PORT, S3, TLS_PORT};
use crate::kind::routing::{HttpCheck, HttpPort, Routable};
use crate::kind::tls::Tls;
use crate::kind::{Problem, parts};

impl Routable for S3 {
    fn http_port(&self, spec: &ServiceSpec, port: Option<u16>) -> Result<HttpPort, Problem> {
        let settings = Settings::of(spec);
        let (proxied, tls) = (settings.mode == Mode::Distributed, settings.tls == Tls::Required);
        let mut networks = vec![settings.network.clone()];
        let (port, path) = match port.unwrap_or(PORT) {
            PORT => (if tls { TLS_PORT } else { PORT }, "/minio/health/live"),
            CONSOLE_PORT => {
                let entrance = proxied && settings.console_network != settings.network;
                networks.extend(entrance.then(|| settings.console_network.clone()));
                (if tls { CONSOLE_TLS_PORT } else { CONSOLE_PORT }, "/")
            }
            other => {
                let help = format!("write {PORT} for the S3 API, or {CONSOLE_PORT} for the console");
                return Err(Problem::new("port", format!("port {other} cannot be routed"), help));
            }
        };
        let check = HttpCheck { port, path: path.to_owned(), every_ms: 1_000, timeout_ms: 1_000 };
        let child = proxied.then(|| parts::known_name("proxy"));
        Ok(HttpPort { port, listed: true, networks, child, tls, check: Some(check) })
    }
}
