//! nginx-proxy and its ACME companion: routes from `VIRTUAL_HOST` and the variables beside it.

use super::{Front, route_host, route_path};
use crate::import::compose::node::Node;
use crate::import::convert::{Context, catalog};
use crate::import::marks;
use crate::import::model::{App, Route, Setting};

const COMPANIONS: [&str; 2] = ["acme-companion", "letsencrypt-nginx-proxy-companion"];

/// Returns whether the gateway replaces this service.
pub fn read_proxy(cx: &mut Context<'_>, service: &Node, image: &str, front: &mut Front) -> bool {
    if catalog::is_one_of(image, &COMPANIONS) {
        front.acme = true;
        let email = service.open("environment").and_then(|variables| variables.take("DEFAULT_EMAIL"));
        front.email = email.map(|node| (node.text(), node.origin.clone())).or_else(|| front.email.take());
        return true;
    }
    // An image that is built on nginx-proxy shows itself by this mount.
    let has_socket =
        service.peek_items("volumes").iter().any(|mount| mount.text().contains(":/tmp/docker.sock"));
    let is_proxy =
        catalog::is_one_of(image, &["nginx-proxy"]) || has_socket && service.peek("build").is_some();
    if let Some(build) = service.peek("build").filter(|_| is_proxy) {
        cx.report.left_out(&build.consume().origin, "the gateway does not use your changes to nginx-proxy");
    }
    front.has_nginx_proxy |= is_proxy;
    is_proxy
}

pub fn routes(cx: &mut Context<'_>, app: &mut App, front: &mut Front) {
    let mut take = |name: &str| Some(app.env.remove(app.env.iter().position(|text| text.name == name)?));
    let Some(hosts) = take("VIRTUAL_HOST") else { return };
    let mut value = |name| take(name).map(|text| marks::plain(&text.value)).unwrap_or_default();
    let (port, path, destination) = (value("VIRTUAL_PORT"), value("VIRTUAL_PATH"), value("VIRTUAL_DEST"));
    let (is_secure, email, protocol) =
        (!value("LETSENCRYPT_HOST").is_empty(), value("LETSENCRYPT_EMAIL"), value("VIRTUAL_PROTO"));
    if !email.is_empty() {
        front.email.get_or_insert_with(|| (email, hosts.origin.clone()));
    }
    if !["", "http"].contains(&protocol.as_str()) || !["", "/"].contains(&destination.as_str()) {
        cx.report.todo(
            &hosts.origin,
            "a route speaks plain HTTP and can only strip its path; check VIRTUAL_PROTO and VIRTUAL_DEST",
        );
    }
    for written in hosts.value.split(',') {
        let (Some(host), Some(path)) = (route_host(written.trim()), route_path(&path)) else {
            let service = &app.origin.service;
            if !cx.options.hosts.iter().any(|host| host.service.as_ref().is_none_or(|name| name == service)) {
                cx.report
                    .todo(&hosts.origin, format!("no route was made; import with `--host {service}=NAME`"));
            }
            continue;
        };
        let (port, origin) = (port.parse().unwrap_or(0), hosts.origin.clone());
        let mut route = Route { host, port, path, plain_http: !is_secure, origin, ..Route::default() };
        if destination == "/" && route.path.is_some() {
            route.set("strip_prefix", Setting::bare(true));
        }
        front.routes.push((app.name.clone(), route));
    }
}
