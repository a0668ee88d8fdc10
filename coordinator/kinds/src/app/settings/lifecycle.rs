//! Health checks and stopping.

use muster_model::network::Protocol;
use muster_model::plan::PortSpec;
use muster_model::plan::StopSpec;
use muster_model::spec::{ServiceSpec, Span, Strategy};
use schemars::JsonSchema;
use serde::Deserialize;

use super::AppProbe;
use super::command::require_argv;
use crate::app::probe::Origin;
use crate::kind::Problem;
use crate::kind::settings::Fields;

pub fn read_probe(fields: &mut Fields<'_>) -> Option<(AppProbe, u64, u64)> {
    fields
        .section("probe", "write {http: {port, path}}, {tcp: {port}} or {exec: {argv}}", |probe| {
            let http = probe.section("http", "write {port, path}", |http| {
                let port = http.required_number("port", 1, 65_535)? as u16;
                let path: String =
                    http.get("path", "write a path, for example /healthz").unwrap_or_else(|| "/".to_owned());
                if !path.starts_with('/') || !path.chars().all(|c| c.is_ascii_graphic()) {
                    http.problem("path", "invalid request path", "write a path, for example /healthz");
                }
                Some(AppProbe::Http { port, path, origin: Origin::read(http) })
            });
            let tcp = probe.section("tcp", "write {port}", |tcp| {
                Some(AppProbe::Tcp { port: tcp.required_number("port", 1, 65_535)? as u16 })
            });
            let exec = probe.section("exec", "write {argv: [PROGRAM, ...]}", |exec| {
                Some(AppProbe::Exec { argv: require_argv(exec, "argv")? })
            });
            let every = span(probe, "every", 2_000);
            let timeout = span(probe, "timeout", 1_000);
            let mut given: Vec<AppProbe> = [http, tcp, exec].into_iter().flatten().collect();
            if given.len() > 1 {
                probe.problem("http", "more than one type of health check", "keep one of http, tcp and exec");
            }
            if given.is_empty() && !["http", "tcp", "exec"].iter().any(|key| probe.has(key)) {
                probe.problem("", "no health check is specified", "write one of http, tcp and exec");
            }
            Some((given.pop(), every, timeout))
        })
        .and_then(|(probe, every, timeout)| Some((probe?, every, timeout)))
}

/// A span between 100 ms and an hour, in milliseconds.
fn span(fields: &mut Fields<'_>, key: &'static str, default: u64) -> u64 {
    let help = "write a duration, for example 2s";
    let Some(span) = fields.get::<Span>(key, help) else { return default };
    if (100..=3_600_000).contains(&span.0.0) {
        return span.0.0;
    }
    fields.problem(key, format!("{span} is out of range"), "write 100ms to 1h");
    default
}

#[derive(Deserialize, JsonSchema)]
enum Signal {
    #[serde(rename = "SIGTERM")]
    Term,
    #[serde(rename = "SIGINT")]
    Int,
    #[serde(rename = "SIGQUIT")]
    Quit,
    #[serde(rename = "SIGUSR1")]
    Usr1,
    #[serde(rename = "SIGHUP")]
    Hup,
    #[serde(rename = "SIGUSR2")]
    Usr2,
    #[serde(rename = "SIGWINCH")]
    Winch,
}

pub fn read_stop(fields: &mut Fields<'_>) -> StopSpec {
    let read = fields.section("stop", "write {signal, timeout}", |stop| {
        let signal =
            stop.get("signal", "write SIGTERM, SIGINT, SIGQUIT, SIGUSR1, SIGUSR2, SIGHUP or SIGWINCH");
        Some((signal, span(stop, "timeout", 10_000)))
    });
    let (signal, timeout_ms) = read.unwrap_or((None, 10_000));
    let signal = match signal {
        None => "",
        Some(Signal::Term) => "SIGTERM",
        Some(Signal::Int) => "SIGINT",
        Some(Signal::Quit) => "SIGQUIT",
        Some(Signal::Usr1) => "SIGUSR1",
        Some(Signal::Hup) => "SIGHUP",
        Some(Signal::Usr2) => "SIGUSR2",
        Some(Signal::Winch) => "SIGWINCH",
    };
    StopSpec { signal: signal.to_owned(), timeout_ms }
}

/// The health check of a routed app that has none: its first route's port accepts connections. Otherwise a new member would
/// get requests before it listens.
pub fn route_probe(spec: &ServiceSpec, ports: &[PortSpec]) -> Option<(super::AppProbe, u64, u64)> {
    let listed = ports.iter().find(|listed| listed.protocol == Protocol::Tcp).map(|listed| listed.port);
    let port = spec.routes.iter().find_map(|route| route.port.or(listed))?;
    Some((super::AppProbe::Tcp { port }, 1_000, 1_000))
}

/// A blue-green update runs two members in each slot.
pub fn check_strategy(spec: &ServiceSpec, settings: &super::Settings) -> Option<Problem> {
    spec.update.strategy.filter(|strategy| *strategy == Strategy::BlueGreen)?;
    let obstacles = [
        (!settings.volumes.is_empty(), "volumes"),
        (settings.ports.iter().any(|port| port.publish.is_some()), "a published port"),
        (settings.host.per_host, "one member per host"),
    ];
    let (_, what) = obstacles.into_iter().find(|(applies, _)| *applies)?;
    let message = format!("an app with {what} cannot run two versions side by side");
    Some(Problem::new("update.strategy", message, "remove `strategy`"))
}
