//! The ports that an application declares or publishes. Muster denies connections to any other.

use std::net::{Ipv4Addr, SocketAddr};

use super::Context;
use crate::import::compose::node::Node;
use crate::import::compose::{input, syntax};
use crate::import::marks;
use crate::import::model::{App, Port};

const RANGE_MAX: usize = 32;

pub fn read(cx: &mut Context<'_>, service: &Node, app: &mut App) {
    let published = service.open_items("ports").iter().map(|node| (node, true));
    for (node, publishes) in published.chain(service.open_items("expose").iter().map(|node| (node, false))) {
        let Some(mapping) = syntax::port(node) else {
            match node.descendants().iter().any(|part| part.raw().is_some_and(marks::has_marks)) {
                true => cx.report.todo(&node.consume().origin, "the port is incomplete; add it to `ports`"),
                false => {
                    cx.report.fail(&node.origin, "invalid port", "write [[ADDRESS:]HOST_PORT:]PORT[/udp]");
                }
            }
            continue;
        };
        if mapping.target.len() > RANGE_MAX || !["tcp", "udp"].contains(&mapping.protocol.as_str()) {
            cx.report.todo(
                &node.origin,
                format!("only TCP and UDP, and ranges of up to {RANGE_MAX} ports, are imported"),
            );
            continue;
        }
        let address = if ["", "::"].contains(&mapping.address.as_str()) {
            Ok(Ipv4Addr::UNSPECIFIED)
        } else {
            mapping.address.parse()
        };
        if publishes && (address.is_err() || mapping.published.is_none()) {
            cx.report.changed(
                &node.origin,
                "not published; that needs `publish` with an IPv4 address and a fixed port",
            );
        }
        let mut outside = mapping.published.into_iter().flatten();
        for port in mapping.target {
            let publish = address.clone().ok().zip(outside.next()).map(SocketAddr::from);
            add(cx, app, Port { port, udp: mapping.protocol == "udp", publish, origin: node.origin.clone() });
        }
    }
}

fn add(cx: &mut Context<'_>, app: &mut App, new: Port) {
    match app.ports.iter_mut().find(|known| (known.port, known.udp) == (new.port, new.udp)) {
        None => app.ports.push(new),
        Some(known) if known.publish.is_none() => known.publish = new.publish,
        Some(known) if new.publish.is_some() && new.publish != known.publish => {
            cx.report.left_out(&new.origin, format!("port {} can be published only once", new.port));
        }
        Some(_) => {}
    }
}

/// The ports on which an application probably listens, if the file does not say.
pub fn guess(service: &Node, app: &App) -> Vec<u16> {
    let variable = app.variable("PORT").and_then(|text| text.value.parse().ok());
    let from_command = super::values::words(service).into_iter().find_map(|word| {
        let (address, port) = word.rsplit_once(':')?;
        (address.is_empty() || address.ends_with("0.0.0.0") || address.ends_with("[::]"))
            .then(|| port.parse().ok())?
    });
    let known = Some(super::catalog::of(&app.image).port).filter(|port| *port > 0);
    let stated = variable.or(from_command).filter(|port| *port > 0);
    let exposed = service.peek("build").map(exposed_by).filter(|ports| !ports.is_empty());
    stated.map(|port| vec![port]).or(exposed).unwrap_or_else(|| known.into_iter().collect())
}

/// The `EXPOSE` lines of a Dockerfile, or else the usual port of its last base image.
fn exposed_by(build: &Node) -> Vec<u16> {
    let name = build.peek("dockerfile").map_or_else(|| "Dockerfile".to_owned(), Node::text);
    let text = input::read_text(&build.path(&build.peek_text("context")).join(name)).unwrap_or_default();
    let arguments = |instruction: &'static str| {
        let lines = text.lines().filter_map(|line| line.trim().split_once(' '));
        lines
            .filter(move |(first, _)| first.eq_ignore_ascii_case(instruction))
            .map(|(_, rest)| rest.split_whitespace())
    };
    let exposed = arguments("EXPOSE").flatten().filter_map(|port| port.trim_end_matches("/tcp").parse().ok());
    let mut ports: Vec<u16> = exposed.collect();
    if ports.is_empty() {
        let base =
            arguments("FROM").filter_map(|mut words| words.find(|word| !word.starts_with('-'))).next_back();
        ports.extend(base.map(|image| super::catalog::of(image).port));
    }
    ports.retain(|port| *port > 0);
    ports
}
