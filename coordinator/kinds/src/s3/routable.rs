//! The ports that routes can lead to: the S3 API and the web console, through the proxies if there are any.

use muster_model::spec::ServiceSpec;

use super::settings::{Mode, Settings};
use super::{CONSOLE_PORT, CONSOLE_TLS_PORT, PORT, S3, TLS_PORT, front};
use crate::kind::routing::{HttpCheck, HttpPort, Routable};
use crate::kind::tls::Tls;
use crate::kind::{Child, Problem, parts};

/// The role of the child service that [`console_proxy`] returns.
const CONSOLE_PROXY: &str = "console";

/// The proxy of a single server whose console has a route. A member cannot join another network later, and the gateway
/// should not have to join the one with the objects.
pub fn console_proxy(spec: &ServiceSpec) -> Option<Child> {
    let settings = Settings::of(spec);
    if settings.mode != Mode::Single || spec.routes.iter().all(|route| route.port != Some(CONSOLE_PORT)) {
        return None;
    }
    let mut child = front::child(spec, settings);
    child.role = parts::known_name(CONSOLE_PROXY);
    child.spec.settings.insert("replicas".to_owned(), 1.into());
    Some(child)
}

impl Routable for S3 {
    fn http_port(&self, spec: &ServiceSpec, port: Option<u16>) -> Result<HttpPort, Problem> {
        let settings = Settings::of(spec);
        let (proxied, tls) = (settings.mode == Mode::Distributed, settings.tls == Tls::Required);
        let mut child = proxied.then(|| parts::known_name("proxy"));
        let mut networks = vec![settings.network.clone()];
        let (port, path) = match port.unwrap_or(PORT) {
            PORT => (if tls { TLS_PORT } else { PORT }, "/minio/health/live"),
            CONSOLE_PORT => {
                child = child.or_else(|| Some(console_proxy(spec)?.role));
                let entrance = child.is_some() && settings.console_network != settings.network;
                networks.extend(entrance.then(|| settings.console_network.clone()));
                (if tls { CONSOLE_TLS_PORT } else { CONSOLE_PORT }, "/")
            }
            other => {
                let help = format!("write {PORT} for the S3 API, or {CONSOLE_PORT} for the console");
                return Err(Problem::new("port", format!("port {other} cannot be routed"), help));
            }
        };
        let check = HttpCheck {
            port,
            path: path.to_owned(),
            headers: Default::default(),
            every_ms: 1_000,
            timeout_ms: 1_000,
        };
        Ok(HttpPort { port, listed: true, networks, child, tls, check: Some(check) })
    }

    fn checks_client_addresses(&self) -> bool {
        true
    }
}
