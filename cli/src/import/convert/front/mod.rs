//! Replaces the project's reverse proxy by a gateway and routes, and adds the routes that `--host` asks for.

mod caddy;
mod entries;
mod hosts;
mod middleware;
mod nginx_proxy;
mod rule;
mod traefik;

use std::collections::BTreeSet;

use super::{Context, catalog, ports};
use crate::import::compose::node::Node;
use crate::import::compose::syntax;
use crate::import::marks;
use crate::import::model::{App, Field, Gateway, Platform, Route, Setting, host_name};
use crate::import::report::Origin;

/// What the project's proxies say.
#[derive(Default)]
pub struct Front {
    /// The Compose services that the gateway replaces.
    replaced: Vec<String>,
    /// Certificates came from an ACME server.
    acme: bool,
    email: Option<(String, Origin)>,
    directory: Option<String>,
    traefik: traefik::Settings,
    has_nginx_proxy: bool,
    /// Routes from a proxy's own configuration, each with its service. Port 0 stands for the service's only port.
    routes: Vec<(String, Route)>,
}

impl Front {
    pub fn detect(cx: &mut Context<'_>, services: &[&Node]) -> Self {
        let mut front = Self::default();
        for service in services.iter().filter(|service| !cx.options.keep.contains(&service.origin.service)) {
            let image = super::image_of(service);
            let replaced = if traefik::is_traefik(service, &image) {
                traefik::read_static(cx, service, &mut front);
                true
            } else if catalog::is_one_of(&image, &["caddy"]) {
                caddy::read(cx, service, &mut front)
            } else {
                nginx_proxy::read_proxy(cx, service, &image, &mut front)
            };
            if replaced {
                front.replaced.push(service.origin.service.clone());
            }
        }
        front
    }

    pub fn replaces(&self, service: &Node) -> bool {
        self.replaced.contains(&service.origin.service)
    }

    pub fn connect(mut self, cx: &mut Context<'_>, platform: &mut Platform) {
        let labelled = traefik::routes(cx, &mut self, &platform.apps);
        self.routes.extend(labelled);
        if self.has_nginx_proxy {
            platform.apps.iter_mut().for_each(|app| nginx_proxy::routes(cx, app, &mut self));
        }
        let mut seen = BTreeSet::new();
        // Of a route for HTTPS and its twin for HTTP, the first has the middleware.
        self.routes.sort_by_key(|(_, route)| route.plain_http);
        for (name, mut route) in std::mem::take(&mut self.routes) {
            let Some(app) = platform.apps.iter_mut().find(|app| app.name == name) else {
                cx.report.todo(
                    &route.origin,
                    format!("no route was made: `{name}` is not an app; add `routes` to it"),
                );
                continue;
            };
            if !seen.insert((route.host.clone(), route.path.clone())) {
                cx.report.left_out(
                    &route.origin,
                    "another route has this host and path; it serves HTTPS and redirects HTTP",
                );
            } else if let Some(port) = Some(route.port).filter(|port| *port > 0).or_else(|| web_port(cx, app))
            {
                route.port = port;
                app.routes.push(route);
            } else {
                cx.report.todo(
                    &route.origin,
                    "no route was made: the port is not known; add `expose` and import again",
                );
            }
        }
        hosts::apply(cx, &mut platform.apps);
        let asked: Vec<(String, u16)> =
            platform.apps.iter().flat_map(|app| &app.routes).filter_map(middleware::authenticator).collect();
        for app in &mut platform.apps {
            let own = app.routes.iter().map(|route| route.port);
            let served: Vec<u16> = own
                .chain(asked.iter().filter(|(name, _)| *name == app.name).map(|(_, port)| *port))
                .collect();
            served.iter().for_each(|port| app.listen(*port));
            if !served.is_empty() && std::mem::take(&mut app.isolated) {
                cx.report
                    .changed(&app.origin, "joins the gateway's network, which has access to the internet");
            }
            hosts::announce(cx, app);
        }
        self.finish(cx, platform);
    }

    fn finish(self, cx: &mut Context<'_>, platform: &mut Platform) {
        let has_routes = platform.apps.iter().any(|app| !app.routes.is_empty());
        if self.replaced.is_empty() && !has_routes {
            if cx.options.acme_email.is_some() || cx.options.acme_directory.is_some() {
                cx.report.fail(
                    &Origin::named("--acme-email"),
                    "the project has no route",
                    "add `--host SERVICE=NAME`",
                );
            }
            return;
        }
        let name = cx.names.reserve("edge");
        for service in self.replaced.iter().filter_map(|name| cx.project.definition("services", name)) {
            account_for(cx, service, &name);
        }
        let replicas = Field::new("replicas", Setting::bare(if cx.options.ha { 3 } else { 1 }));
        let mut fields =
            vec![replicas.comment("each takes ports 80 and 443 of a host; point DNS at those hosts")];
        let directory = cx.options.acme_directory.clone().or(self.directory);
        let email = cx.options.acme_email.clone().or_else(|| usable_email(cx, self.email));
        if self.acme || email.is_some() || directory.is_some() {
            let settings = [("email", email), ("directory", directory)].into_iter();
            fields.push(Field::new(
                "acme",
                Setting::map(settings.filter_map(|(key, value)| Some((key, Setting::text(value?))))),
            ));
            let routes = platform.apps.iter_mut().flat_map(|app| &mut app.routes);
            for route in routes.filter(|route| !is_public(&route.host)) {
                route.set("certificate", Setting::text("platform"));
                cx.report.changed(
                    &route.origin,
                    format!(
                        "{} gets a certificate from the platform's CA, since ACME cannot validate it",
                        route.host
                    ),
                );
            }
        } else {
            let message = "certificates come from the platform's CA, which browsers do not trust; use `--acme-email` or add `acme`";
            cx.report.changed(&Origin { key: name.clone(), ..cx.project.root.origin.clone() }, message);
        }
        if !has_routes {
            cx.report.todo(
                &cx.project.root.origin,
                "the gateway has no routes; import with `--host SERVICE=NAME`",
            );
        }
        platform.gateway = Some(Gateway { name, replaces: self.replaced, fields });
    }
}

fn usable_email(cx: &mut Context<'_>, written: Option<(String, Origin)>) -> Option<String> {
    let (email, origin) = written.filter(|(email, _)| !email.is_empty())?;
    if !crate::import::is_email(&email) {
        cx.report.left_out(&origin, "not an email address; set `acme.email`");
        return None;
    }
    if ["@example.com", "@example.org", "@example.net"].iter().any(|domain| email.ends_with(domain)) {
        cx.report.todo(&origin, "Let's Encrypt refuses this example address; change `acme.email`");
    }
    Some(email)
}

/// Whether an ACME server can validate the name.
fn is_public(host: &str) -> bool {
    let is_private =
        [".localhost", ".local", ".internal", ".invalid"].iter().any(|ending| host.ends_with(ending));
    host.contains('.') && !host.starts_with('*') && !is_private
}

/// Reports a replaced proxy. What concerns only its own container needs no note.
fn account_for(cx: &mut Context<'_>, service: &Node, gateway: &str) {
    cx.report.changed(
        &service.origin,
        format!("replaced by the gateway `{gateway}`, which needs neither the Docker socket nor volumes"),
    );
    for key in [
        "image",
        "restart",
        "depends_on",
        "links",
        "networks",
        "expose",
        "container_name",
        "healthcheck",
        "security_opt",
    ] {
        service.take(key);
    }
    for node in service.take_items("ports") {
        let is_standard = |port: syntax::PortMapping| {
            port.protocol == "tcp" && [Some(80..=80), Some(443..=443)].contains(&port.published)
        };
        if !syntax::port(node).is_some_and(is_standard) {
            cx.report.left_out(
                &node.origin,
                "the gateway serves TCP ports 80 and 443; its `ports` can change those",
            );
        }
    }
    for node in service.open("volumes").map(Node::unread).unwrap_or_default() {
        let mount = syntax::mount(node.consume());
        if !marks::plain(&mount.source).ends_with("docker.sock") {
            cx.report.left_out(
                &node.origin,
                "the gateway mounts nothing; for a certificate of your own, set a route's `certificate`",
            );
        }
    }
    for node in service.open("environment").map(Node::unread).unwrap_or_default() {
        cx.report.left_out(&node.consume().origin, "the gateway has no such setting");
    }
}

/// The port that a proxy would choose.
fn web_port(cx: &Context<'_>, app: &App) -> Option<u16> {
    let (declared, guessed) =
        (app.tcp_ports().collect::<Vec<_>>(), ports::guess(cx.service(&app.origin), app));
    guessed
        .iter()
        .find(|port| declared.contains(port))
        .or_else(|| declared.iter().min())
        .or_else(|| guessed.first())
        .copied()
}

/// The host of a route. A variable that is not set makes a name that can never resolve.
fn route_host(written: &str) -> Option<String> {
    let filled = marks::map(written, |piece| match piece {
        marks::Piece::Unset(name) => Some(marks::placeholder(name)),
        _ => None,
    });
    host_name(&if marks::has_marks(written) { format!("{filled}.invalid") } else { filled })
}

/// The path of a route: `Some(None)` for the whole site, `None` if Muster cannot match it.
fn route_path(written: &str) -> Option<Option<String>> {
    let path = written.trim_end_matches('/');
    let is_segment = |segment: &str| {
        !["", ".", ".."].contains(&segment)
            && segment.chars().all(|c| c.is_ascii_alphanumeric() || "-._~".contains(c))
    };
    let is_prefix =
        path.len() <= 255 && path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_segment));
    if path.is_empty() { Some(None) } else { is_prefix.then(|| Some(path.to_owned())) }
}
