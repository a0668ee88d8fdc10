//! What `platform create` and `host add` print before they change hosts, and when they are done.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use muster_model::ids::Name;
use serde_json::json;

use super::install::missing_packages;
use super::problem::Problem;
use super::server::Server;
use super::tuning::WAN_ROUND_TRIP;
use crate::console::Console;
use crate::exit::Exit;
use crate::output::{Paint, Table, Tone};
use crate::setup::settings::{Settings, preset_name};

/// The hosts, and what each will be.
#[must_use]
pub fn plan(servers: &[Server], paint: Paint) -> String {
    let mut table = Table::new(&["NAME", "SSH", "ADDRESS", "ZONE", "ROLES", "SYSTEM", "TO INSTALL"]);
    for server in servers {
        let packages: Vec<&str> =
            missing_packages(&server.facts).iter().map(|package| package.name).collect();
        let roles = if server.is_coordinator { "agent, coordinator" } else { "agent" };
        let (label, address) = (server.remote.label(), server.address.to_string());
        let zone = server.zone.as_deref().unwrap_or_default();
        let system = &server.facts.system;
        table.row(
            Tone::Plain,
            [server.name.as_str(), &label, &address, zone, roles, system, &packages.join(" ")],
        );
    }
    format!("\n{}\n", table.render(paint))
}

/// The settings that were chosen, with the reasons.
#[must_use]
pub fn choices(settings: &Settings, round_trip: Option<Duration>, tunnel: bool) -> String {
    let defaults = Settings::default();
    let measured = round_trip.map(|time| format!(" (longest round trip {:.1} ms)", time.as_secs_f64() * 1e3));
    let mut lines =
        vec![format!("timings  {}{}", preset_name(settings.timings), measured.unwrap_or_default())];
    if round_trip.is_some_and(|time| time > WAN_ROUND_TRIP) {
        lines.push(
            "         warning: coordinators more than 200 ms apart keep losing their leader".to_owned(),
        );
    }
    let mesh =
        (settings.mesh.subnet != defaults.mesh.subnet).then(|| format!("mesh {}", settings.mesh.subnet));
    let networks = settings.networks.iter().map(|(name, subnet)| format!("{name} {subnet}"));
    let moved: Vec<String> = mesh.into_iter().chain(networks).collect();
    lines.push(if moved.is_empty() {
        "subnets  the defaults".to_owned()
    } else {
        format!("subnets  {} (the defaults overlap the hosts' networks)", moved.join(", "))
    });
    if settings.mesh.mtu != defaults.mesh.mtu {
        lines.push(format!(
            "MTU      {} (the MTU of a host's interface is too small for the default)",
            settings.mesh.mtu
        ));
    }
    if tunnel {
        lines.push("access   `muster` reaches the coordinators through SSH tunnels".to_owned());
    }
    lines.join("\n") + "\n\n"
}

/// The end of `platform create`.
#[must_use]
pub fn created(name: &Name, servers: &[Server], context: &Path, is_current: bool) -> String {
    let coordinators = servers.iter().filter(|server| server.is_coordinator).count();
    let (hosts, coordinators) = (count(servers.len(), "host"), count(coordinators, "coordinator"));
    let context = context.display();
    let muster = if is_current { "muster".to_owned() } else { format!("muster --context {context}") };
    let profile = if servers.len() >= 3 { "ha" } else { "standard" };
    format!(
        "Platform {name} is ready: {hosts}, {coordinators}.\nThe administrator's key is in {context}.\n\n\
         Next:\n  {muster} init --profile {profile} > platform.yaml\n  {muster} apply platform.yaml"
    )
}

/// The end of `host add`.
#[must_use]
pub fn added(platform: &Name, servers: &[Server], hosts: usize, voters: usize) -> String {
    let names: Vec<&str> = servers.iter().map(|server| server.name.as_str()).collect();
    let sizes = format!("{}, {}", count(hosts, "host"), count(voters, "voting coordinator"));
    let mut text = format!("Added {} to platform {platform}: {sizes}.", names.join(", "));
    if hosts >= 3 && voters < 3 {
        text.push_str(
            "\nThree coordinators survive the loss of one: `muster host add --coordinator HOST HOST`.",
        );
    }
    text
}

fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Prints the result: the doctor's warnings, each once for all hosts that have it, and `text`; or JSON.
///
/// # Errors
/// Standard output cannot be written.
pub fn report(
    console: &Console,
    servers: &[Server],
    settings: Option<&Settings>,
    warnings: &[Problem],
    text: &str,
) -> Result<Exit> {
    warn(console, warnings);
    if !console.is_json() {
        return console.say(format!("\n{text}")).map(|()| Exit::Ok);
    }
    let host = |server: &Server| {
        json!({
            "name": server.name, "ssh": server.remote.destination(), "address": server.address,
            "zone": server.zone, "coordinator": server.is_coordinator,
        })
    };
    let hosts: Vec<_> = servers.iter().map(host).collect();
    console.json(&json!({ "hosts": hosts, "settings": settings })).map(|()| Exit::Ok)
}

/// Prints each warning once, with the hosts that it is about.
pub fn warn(console: &Console, warnings: &[Problem]) {
    let mut grouped = BTreeMap::<_, Vec<&str>>::new();
    for warning in warnings {
        grouped.entry((&warning.check, &warning.message, &warning.fix)).or_default().push(&warning.host);
    }
    let heading = console.err_paint.tone(Tone::Warn, "warning:");
    for ((check, message, fix), hosts) in grouped {
        console.note(format!("{heading} {}: {check}: {message}\n    fix: {fix}", hosts.join(", ")));
    }
}
