//! The ports of an application that routes can lead to.

use muster_model::network::{Audience, Protocol};
use muster_model::spec::ServiceSpec;

use super::App;
use super::settings::{AppProbe, Settings};
use crate::kind::Problem;
use crate::kind::routing::{HttpCheck, HttpPort, Routable};

/// The range of a gateway's check interval. It removes a lost backend even while no coordinator can.
const CHECK_EVERY_MS: (u64, u64) = (1_000, 10_000);

impl Routable for App {
    fn http_port(&self, spec: &ServiceSpec, port: Option<u16>) -> Result<HttpPort, Problem> {
        let settings = Settings::of(spec);
        let tcp: Vec<_> = settings.ports.iter().filter(|listed| listed.protocol == Protocol::Tcp).collect();
        let help = "write the port that the application listens on";
        let port = match (port, tcp.as_slice()) {
            (Some(0), _) => return Err(Problem::new("port", "port 0 is not valid", help)),
            (Some(port), _) => port,
            (None, [only]) => only.port,
            (None, _) => {
                let message = "`port` is required unless the application lists exactly one TCP port";
                return Err(Problem::new("port", message, help));
            }
        };
        let listed = tcp.iter().find(|listed| listed.port == port);
        if listed.is_some_and(|listed| listed.audience == Audience::Members) {
            let message = format!("port {port} is open only to the application's own members");
            return Err(Problem::new("port", message, "give it `audience: network`"));
        }
        let check = match &settings.probe {
            Some((AppProbe::Http { port, path, origin }, every_ms, timeout_ms)) => Some(HttpCheck {
                port: *port,
                path: path.clone(),
                headers: origin.headers(spec, *port),
                every_ms: (*every_ms).clamp(CHECK_EVERY_MS.0, CHECK_EVERY_MS.1),
                timeout_ms: (*timeout_ms).min(CHECK_EVERY_MS.1),
            }),
            _ => None,
        };
        let networks = settings.networks.clone();
        Ok(HttpPort { port, listed: listed.is_some(), networks, child: None, tls: false, check })
    }
}
