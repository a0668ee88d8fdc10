//! Keeps the platform within what a spec allows, and reports what had to go.

use std::collections::BTreeMap;

use super::Context;
use crate::import::model::Platform;
use crate::import::report::{Origin, Report};

/// The host port of the mesh.
const MESH_PORT: u16 = 51820;

pub fn enforce(cx: &mut Context<'_>, platform: &mut Platform) {
    let mut published = BTreeMap::from([((MESH_PORT, true), "Muster's mesh".to_owned())]);
    if let Some(gateway) = &platform.gateway {
        published.extend([80, 443].map(|port| ((port, false), format!("the gateway `{}`", gateway.name))));
    }
    for app in &mut platform.apps {
        for port in &mut app.ports {
            let Some(address) = port.publish else { continue };
            if let Some(holder) = published.get(&(address.port(), port.udp)) {
                cx.report.todo(
                    &port.origin,
                    format!(
                        "not published: {holder} has host port {}; choose another, or add a route",
                        address.port()
                    ),
                );
                port.publish = None;
            } else {
                published.insert((address.port(), port.udp), format!("`{}`", app.name));
                if address.ip().is_loopback() {
                    let message = format!(
                        "reachable only on its host; `--host {}=NAME` puts it behind the gateway",
                        app.origin.service
                    );
                    cx.report.changed(&port.origin, message);
                }
            }
        }
        truncate(cx.report, &mut app.ports, 64, "ports", |port| &port.origin);
        truncate(cx.report, &mut app.env, 256, "variables", |text| &text.origin);
        truncate(cx.report, &mut app.files, 64, "files", |file| &file.text.origin);
        truncate(cx.report, &mut app.volumes, 16, "volumes", |volume| &volume.origin);
        for (path, _) in app.tmpfs.split_off(app.tmpfs.len().min(16)) {
            cx.report
                .todo(&app.origin, format!("{path} is left out: an app can have at most 16 tmpfs mounts"));
        }
        if app.uses.len() > 16 {
            let names: Vec<String> = app.uses.drain(16..).map(|used| used.service).collect();
            cx.report.todo(
                &app.origin,
                format!("an app can use at most 16 services, so it cannot reach {}", names.join(", ")),
            );
        }
        if app.name != app.origin.service {
            let message = format!(
                "renamed to `{}`; a host name that is built into an image must be changed too",
                app.name
            );
            cx.report.changed(&app.origin, message);
        }
    }
    for database in platform.databases.iter().filter(|database| database.name != database.origin.service) {
        let message = format!(
            "renamed to `{}`; a host name that is built into an image must be changed too",
            database.name
        );
        cx.report.changed(&database.origin, message);
    }
}

fn truncate<T>(
    report: &mut Report,
    items: &mut Vec<T>,
    limit: usize,
    what: &str,
    origin: impl Fn(&T) -> &Origin,
) {
    for item in items.split_off(limit.min(items.len())) {
        report.todo(origin(&item), format!("left out: an app can have at most {limit} {what}"));
    }
}
