//! Start order, and the calls between applications: `uses`, renamed hosts, and the ports that are called.

use std::collections::BTreeSet;

use super::vocabulary::{self, Role};
use super::{Context, ports, scan};
use crate::import::compose::node::Node;
use crate::import::model::{App, Place, Platform, Text};
use crate::import::report::Origin;

/// The enabled services that an application names in `depends_on` and `links`, each with its entry.
pub fn dependencies<'a>(cx: &Context<'a>, app: &App) -> Vec<(String, &'a Node)> {
    let service = cx.service(&app.origin);
    let named = service.open_entries("depends_on").iter().map(|(name, node)| (name.clone(), node));
    let linked = service
        .take_items("links")
        .iter()
        .map(|node| (node.text().split(':').next().unwrap_or_default().to_owned(), node));
    named.chain(linked).filter_map(|(name, node)| Some((cx.names.of(&name)?.to_owned(), node))).collect()
}

/// Reads `depends_on`, and sorts the applications so that each follows those that it waits for.
pub fn order(cx: &mut Context<'_>, platform: &mut Platform) {
    let apps: BTreeSet<String> = platform.apps.iter().map(|app| app.name.clone()).collect();
    for app in &mut platform.apps {
        for (name, node) in cx.service(&app.origin).open_entries("depends_on") {
            if cx.project.definition("services", name).is_none()
                && !node.peek("required").is_some_and(Node::is_false)
            {
                cx.report.fail(
                    &node.origin,
                    format!("there is no service `{name}`"),
                    "define it, or remove this entry",
                );
            } else if !cx.names.of(name).is_some_and(|name| {
                apps.contains(name) || platform.databases.iter().any(|one| one.name == name)
            }) {
                cx.report.left_out(&node.consume().origin, "that service is not in the spec");
            }
        }
        for (name, node) in dependencies(cx, app) {
            node.take("required");
            let completes = node
                .take("condition")
                .is_some_and(|condition| condition.text() == "service_completed_successfully");
            if completes && apps.contains(&name) {
                app.awaits.push(name);
            } else if (apps.contains(&name) || platform.databases.iter().any(|one| one.name == name))
                && !app.depends_on.contains(&name)
            {
                app.depends_on.push(name);
            }
        }
    }
    let mut waiting = std::mem::take(&mut platform.apps);
    while !waiting.is_empty() {
        let is_ready = |app: &App| {
            !app.depends_on
                .iter()
                .chain(&app.awaits)
                .any(|name| waiting.iter().any(|other| other.name == *name))
        };
        let next = waiting.iter().position(is_ready);
        if next.is_none() {
            cx.report.fail(&waiting[0].origin, "`depends_on` is circular", "remove one of the dependencies");
        }
        platform.apps.push(waiting.remove(next.unwrap_or(0)));
    }
}

/// A service that an application names, and the port if that is known.
struct Call {
    service: String,
    port: Option<u16>,
    origin: Origin,
}

pub fn connect(cx: &mut Context<'_>, platform: &mut Platform) {
    let mut calls = Vec::new();
    let names: Vec<String> = platform.apps.iter().map(|app| app.name.clone()).collect();
    let awaited: Vec<String> = platform.apps.iter().flat_map(|app| app.awaits.clone()).collect();
    for app in &mut platform.apps {
        let mut own = rename_hosts(cx, app);
        for (service, node) in dependencies(cx, app) {
            if !own.iter().any(|call| call.service == service) && !awaited.contains(&service) {
                own.push(Call { service, port: None, origin: node.origin.clone() });
            }
        }
        for call in own {
            if names.contains(&call.service) {
                app.call(&call.service);
                calls.push(call);
            } else if !platform.databases.iter().any(|database| database.name == call.service)
                && !call.origin.key.starts_with("depends_on")
            {
                cx.report
                    .todo(&call.origin, format!("refers to `{}`, which is not in the spec", call.service));
            }
        }
    }
    for app in &platform.apps {
        built_proxy(cx, app, &names);
    }
    calls.sort_by_key(|call| call.port.is_none());
    for call in &calls {
        let Some(callee) = platform.apps.iter_mut().find(|app| app.name == call.service) else { continue };
        let guessed = if call.port.is_none() && callee.tcp_ports().next().is_none() {
            ports::guess(cx.service(&callee.origin), callee)
        } else {
            Vec::new()
        };
        call.port.into_iter().chain(guessed).for_each(|port| callee.listen(port));
        if callee.ports.is_empty() {
            cx.report.todo(
                &call.origin,
                format!(
                    "if it connects to `{}`, add the port to that service's `ports`; others are denied",
                    call.service
                ),
            );
        }
    }
    for app in platform
        .apps
        .iter()
        .filter(|app| app.routes.is_empty() && app.ports.iter().all(|port| port.publish.is_none()))
    {
        let is_server = !app.ports.is_empty()
            || super::catalog::of(&app.image).port > 0 && app.uses.is_empty() && app.command.is_empty();
        if is_server && !awaited.contains(&app.name) && !calls.iter().any(|call| call.service == app.name) {
            let message = "no service refers to it. An app can reach it only with `uses`, and only on the ports in `ports`";
            cx.report.changed(&app.origin, message);
        }
    }
}

/// Replaces the project's host names by the services' names in the spec.
fn rename_hosts(cx: &mut Context<'_>, app: &mut App) -> Vec<Call> {
    let (mut calls, variables, own) = (Vec::new(), app.env.clone(), app.name.clone());
    for (place, text) in app.texts_mut() {
        let key = if place == Place::File { "" } else { text.name.as_str() };
        let stem = vocabulary::stem(key).filter(|stem| place == Place::Variable && !stem.is_empty());
        let beside = variables.iter().filter(|other| {
            stem.as_ref().is_some_and(|stem| vocabulary::role(&other.name, stem) == Some(Role::Port))
        });
        let beside = beside.filter_map(|other| other.value.parse().ok()).find(|port| *port > 0);
        let mut edits = Vec::new();
        for host in scan::hosts(key, &text.value) {
            let Some(service) = cx.names.resolve(&text.value[host.name.clone()]) else {
                if place != Place::File && is_container(text, &host) {
                    cx.report.todo(&text.origin, "names a host that is not a service of this project; import its Compose file too, or add the service to `uses`");
                }
                continue;
            };
            let port = host.port.or(host.implied_port).or(beside);
            // Its own name alone is usually a label, or comes from a shared env_file.
            if service == own && host.port.or(host.implied_port).is_none() {
                continue;
            }
            edits.push((host.name, service.to_owned()));
            calls.push(Call { service: service.to_owned(), port, origin: text.origin.clone() });
        }
        text.value = scan::edit(&text.value, edits);
    }
    calls
}

/// Whether a host name is one that only Docker resolves.
fn is_container(text: &Text, host: &scan::Host) -> bool {
    let (before, name, after) =
        (&text.value[..host.name.start], &text.value[host.name.clone()], &text.value[host.name.end..]);
    let is_address = host.implied_port.is_some()
        || before.ends_with('@')
        || ["redis://", "amqp://", "mongodb://", "nats://", "sql://", "postgres://"]
            .iter()
            .any(|scheme| before.ends_with(scheme))
        || host.port.is_some_and(|port| port >= 1024 || vocabulary::is_host(&text.name))
        || text.name.to_ascii_uppercase().ends_with("_HOST") && !vocabulary::is_boolean(name);
    let is_label = name.starts_with(|c: char| c.is_ascii_alphabetic())
        && !name.contains('.')
        && !after.starts_with('\0');
    is_address
        && (is_label && !["localhost", "null", "none"].contains(&name) || name.ends_with(".docker.internal"))
}

/// The backends of a proxy that is built from a Dockerfile are in its image.
fn built_proxy(cx: &mut Context<'_>, app: &App, apps: &[String]) {
    let Some(build) = cx.service(&app.origin).peek("build") else { return };
    let names = format!(
        "{} {} {} {}",
        app.name,
        app.image,
        build.peek_text("context"),
        build.peek_text("dockerfile")
    );
    let proxies =
        ["TRAEFIK", "NGINX", "CADDY", "HAPROXY", "ENVOY", "HTTPD", "APACHE", "VARNISH", "PROXY", "GATEWAY"];
    let others: Vec<&str> = apps
        .iter()
        .map(String::as_str)
        .filter(|name| *name != app.name && app.used(name).is_none())
        .collect();
    if vocabulary::has_word(&names, &proxies) && !others.is_empty() {
        let others = others.join(", ");
        let message = format!(
            "the configuration in its image is not read, and it cannot reach {others}; add each backend to `uses`, and declare the backend's `ports`"
        );
        cx.report.todo(&app.origin, message);
    }
}
