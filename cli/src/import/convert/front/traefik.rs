//! Reads Traefik's static configuration, and turns the routers in labels into routes.

use std::path::Path;
use std::sync::Arc;

use super::entries::{Entries, Entry};
use super::{Front, middleware, route_host, route_path, rule};
use crate::import::compose::input::{self, Budget};
use crate::import::compose::node::Node;
use crate::import::compose::syntax::{self, MountKind};
use crate::import::compose::yaml;
use crate::import::convert::{Context, catalog, storage, values};
use crate::import::marks;
use crate::import::model::{App, Route, Setting};
use crate::import::report::{Origin, Source};

#[derive(Debug, Default)]
pub struct Settings {
    /// Options, and the content of the mounted YAML files.
    entries: Entries,
}

pub fn is_traefik(service: &Node, image: &str) -> bool {
    catalog::is_one_of(image, &["traefik"])
        || values::words(service).iter().any(|word| word.starts_with("--providers.docker"))
}

pub fn read_static(cx: &mut Context<'_>, service: &Node, front: &mut Front) {
    let entries = &mut front.traefik.entries;
    if let Some(command) = service.take("command") {
        let words = syntax::arguments(command).unwrap_or_default();
        for (index, word) in words.iter().enumerate().filter(|(_, word)| word.starts_with("--")) {
            let next =
                words.get(index + 1).filter(|next| !next.starts_with('-')).map_or("true", String::as_str);
            let (key, value) = word[2..].split_once('=').unwrap_or_else(|| (&word[2..], next));
            let line = command.items().get(index).unwrap_or(command).origin.line;
            entries.push(
                key,
                value,
                &Origin { line, key: format!("command --{key}"), ..command.origin.clone() },
            );
        }
    }
    for (name, node) in service.open_entries("environment") {
        if let Some(key) = name.strip_prefix("TRAEFIK_") {
            entries.push(&key.replace('_', "."), node.consume().raw().unwrap_or_default(), &node.origin);
        }
    }
    for node in service.open_items("volumes") {
        let mount = syntax::mount(&node.clone());
        let path = node.path(&marks::plain(&mount.source));
        let is_local = mount.kind == MountKind::Bind && mount.source.starts_with('.');
        let files = if path.is_dir() { storage::files_below(&path).unwrap_or_default() } else { vec![path] };
        for file in files.iter().filter(|_| is_local) {
            if read_file(file, &service.origin, entries) {
                node.consume();
            }
        }
    }
    for (key, entry) in entries.below("certificatesresolvers.") {
        front.acme = true;
        match key.split_once(".acme.").map_or("", |(_, setting)| setting) {
            "email" => front.email = Some((entry.take().text(), entry.origin.clone())),
            "caserver" if entry.text().starts_with("https://") => front.directory = Some(entry.take().text()),
            "storage" | "httpchallenge" | "httpchallenge.entrypoint" => {
                entry.take();
            }
            "tlschallenge" | "dnschallenge" | "dnschallenge.provider" => {
                cx.report.changed(
                    &entry.take().origin,
                    "Muster uses the HTTP challenge, so port 80 must be reachable",
                );
            }
            _ => {}
        }
    }
}

/// Adds the settings of a YAML file, and returns whether it is one.
fn read_file(path: &Path, service: &Origin, entries: &mut Entries) -> bool {
    let is_yaml = path.extension().is_some_and(|ending| ending == "yml" || ending == "yaml");
    let source = Arc::new(Source { name: path.display().to_string(), ..Source::default() });
    let text = if is_yaml { input::read_text(path).ok() } else { None };
    let Some(documents) = text.and_then(|text| yaml::parse(&text, &source, &mut Budget::default()).ok())
    else {
        return false;
    };
    for mut document in documents {
        document.locate(&service.service, "");
        flatten(&document, entries);
    }
    true
}

fn flatten(node: &Node, entries: &mut Entries) {
    if node.entries().is_empty() {
        let values: Vec<&str> = node.descendants().into_iter().filter_map(Node::raw).collect();
        entries.push(&node.origin.key, &values.join(","), &node.origin);
    }
    node.entries().iter().for_each(|(_, child)| flatten(child, entries));
}

/// The routes of all labels, each with its application.
pub fn routes(cx: &mut Context<'_>, front: &mut Front, apps: &[App]) -> Vec<(String, Route)> {
    let mut entries = std::mem::take(&mut front.traefik.entries);
    let services =
        cx.project.root.peek_entries("services").iter().filter(|(name, _)| cx.names.of(name).is_some());
    let is_kept = |(name, service): &(String, Node)| {
        cx.options.keep.contains(name) && is_traefik(service, &crate::import::convert::image_of(service))
    };
    if services.clone().any(is_kept) {
        return Vec::new();
    }
    for (_, service) in services {
        let deployed = service.open("deploy").map_or(&[][..], |deploy| deploy.open_entries("labels"));
        for (name, node) in service.open_entries("labels").iter().chain(deployed) {
            if let Some(key) = name.strip_prefix("traefik.") {
                entries.push(key, node.consume().raw().unwrap_or_default(), &node.origin);
            }
        }
    }
    let mut routes = Vec::new();
    let is_default = entries.take("providers.docker.exposedbydefault").is_none_or(Entry::is_true);
    for router in entries.names("http.routers.") {
        let Some(rule) = entries
            .below(&format!("http.routers.{router}.rule"))
            .into_iter()
            .find(|(rest, _)| rest.is_empty())
        else {
            continue;
        };
        let mut switches = entries
            .below("enable")
            .into_iter()
            .filter(|(_, entry)| entry.origin.service == rule.1.origin.service);
        let is_enabled = switches.next_back().map_or(is_default, |(_, entry)| entry.is_true());
        let Some(app) = apps.iter().find(|app| app.origin.service == rule.1.origin.service && is_enabled)
        else {
            continue;
        };
        let found = Router { entries: &entries, prefix: format!("http.routers.{router}."), app }.routes(
            cx,
            front,
            rule.1.take(),
        );
        routes.extend(found.into_iter().map(|route| (app.name.clone(), route)));
    }
    for (_, entry) in entries.below("enable").into_iter().filter(|(_, entry)| entry.is_true()) {
        let service = &entry.origin.service;
        let has_router =
            entries.iter().any(|other| other.origin.service == *service && other.key.ends_with(".rule"));
        if !has_router
            && !cx.options.hosts.iter().any(|host| host.service.as_ref().is_none_or(|name| name == service))
        {
            cx.report.todo(
                &entry.origin,
                format!("no route was made: there is no rule; import with `--host {service}=NAME`"),
            );
        }
    }
    report_unused(cx, &entries);
    routes
}

fn report_unused(cx: &mut Context<'_>, entries: &Entries) {
    for entry in entries.iter().filter(|entry| !entry.is_used()) {
        let key = entry.key.as_str();
        let starts = |prefixes: &[&str]| prefixes.iter().any(|prefix| key.starts_with(prefix));
        let is_standard_port =
            key.ends_with(".address") && [":80", ":443"].iter().any(|port| entry.text().ends_with(port));
        // The gateway does this by default.
        if starts(&["enable", "docker.network", "providers.docker", "providers.file"])
            || is_standard_port
            || key.contains(".http.redirections.")
        {
            continue;
        }
        let (origin, report) = (&entry.origin, &mut *cx.report);
        if starts(&["tcp.", "udp."]) {
            report.todo(origin, "the gateway routes only HTTP; publish the port with `publish`");
        } else if starts(&["frontend.", "port", "backend"]) {
            report.todo(origin, "labels of Traefik 1 are not read; import with `--host SERVICE:PORT=NAME`");
        } else if starts(&["api", "ping", "metrics"]) || entry.text().ends_with("@internal") {
            report.left_out(origin, "the gateway has no dashboard; see `muster status`");
        } else if key.ends_with(".rule") && !origin.key.contains("labels.") {
            report.todo(
                origin,
                "no route was made: only routers in labels are imported; add `routes` to its service",
            );
        } else if key.contains("trustedips") {
            report
                .left_out(origin, "list the addresses of a load balancer in the gateway's `trusted_proxies`");
        } else if starts(&["http.routers.", "http.services.", "http.middlewares."]) {
            report.left_out(origin, "not part of any imported route; see `routes` for what a route can do");
        } else {
            report.left_out(origin, "Muster configures Traefik itself; see the gateway's settings");
        }
    }
}

struct Router<'a> {
    entries: &'a Entries,
    prefix: String,
    app: &'a App,
}

impl Router<'_> {
    fn take(&self, key: &str) -> Option<&Entry> {
        self.entries.take(&format!("{}{key}", self.prefix))
    }

    fn routes(&self, cx: &mut Context<'_>, front: &mut Front, rule: &Entry) -> Vec<Route> {
        let Some(matches) = rule::parse(&rule.value) else {
            let message = "no route was made: only Host, Path and PathPrefix can be matched. Another route may now get these requests";
            cx.report.todo(&rule.origin, message);
            return Vec::new();
        };
        let mut template = Route { origin: rule.origin.clone(), ..Route::default() };
        if !self.backend(cx, &mut template) {
            return Vec::new();
        }
        front.acme |= self.take("tls.certresolver").is_some();
        let middlewares = self.entry_points(cx, &mut template);
        if let Some(priority) = self.take("priority") {
            cx.report.changed(&priority.origin, "routes have no priority; the longest path wins");
        }
        let mut routes = Vec::new();
        for found in matches {
            let asked = cx
                .options
                .hosts
                .iter()
                .find(|host| host.service.as_ref().is_none_or(|name| *name == self.app.origin.service));
            let host = found.host.as_deref().map_or_else(|| asked.map(|host| host.name.clone()), route_host);
            let path = route_path(&marks::plain(found.path.as_deref().unwrap_or_default()));
            let (Some(host), Some(path)) = (host, path) else {
                let service = &self.app.origin.service;
                cx.report.todo(&rule.origin, format!("no route was made: it needs a host name, as from `--host {service}=NAME`, and a plain path"));
                continue;
            };
            if found.exact {
                cx.report
                    .changed(&rule.origin, "`Path` becomes a prefix, which also matches what is below it");
            }
            let mut route = Route { host, path, ..template.clone() };
            for (name, origin) in &middlewares {
                middleware::apply(cx, self.entries, name, origin, &mut route);
            }
            routes.push(route);
        }
        routes
    }

    /// Sets the port and the protocol, and returns whether the gateway can reach the service.
    fn backend(&self, cx: &mut Context<'_>, route: &mut Route) -> bool {
        let is_own = |name: &String| {
            self.entries
                .below(&format!("http.services.{name}."))
                .iter()
                .any(|(_, entry)| entry.origin.service == self.app.origin.service)
        };
        let own: Vec<String> = self.entries.names("http.services.").into_iter().filter(is_own).collect();
        let named = self
            .take("service")
            .map(|entry| entry.text().to_ascii_lowercase().trim_end_matches("@docker").to_owned());
        if named.as_ref().is_some_and(|name| {
            name.contains('@') || !own.contains(name) && self.entries.names("http.services.").contains(name)
        }) {
            cx.report.todo(
                &route.origin,
                "no route was made: its service is not this container; add `routes` to that service",
            );
            return false;
        }
        let Some(name) = named.or_else(|| own.into_iter().next()) else { return true };
        let setting = |key| self.entries.take(&format!("http.services.{name}.loadbalancer.server.{key}"));
        route.port = setting("port").and_then(|port| port.text().parse().ok()).unwrap_or(0);
        match setting("scheme").map(|scheme| (scheme.text(), scheme)) {
            Some((scheme, _)) if scheme == "h2c" => route.set("protocol", Setting::text("grpc")),
            Some((scheme, entry)) if scheme != "http" => {
                cx.report.todo(
                    &entry.origin,
                    "the gateway speaks plain HTTP to a service; set the route's `port` to one without TLS",
                );
            }
            _ => {}
        }
        true
    }

    /// Decides whether the route serves plain HTTP, and returns the middleware that applies.
    fn entry_points(&self, cx: &mut Context<'_>, route: &mut Route) -> Vec<(String, Origin)> {
        let written = self.take("entrypoints");
        let names =
            written.map_or_else(|| self.entries.names("entrypoints.").into_iter().collect(), Entry::list);
        let mut is_secure = self.take("tls").is_some_and(Entry::is_true)
            || !self.entries.below(&format!("{}tls.", self.prefix)).is_empty();
        let mut lists = Vec::new();
        for name in names.iter().map(|name| name.to_ascii_lowercase()) {
            let settings = self.entries.below(&format!("entrypoints.{name}."));
            let address = settings.iter().find(|(key, _)| *key == "address").map(|(_, entry)| entry.text());
            let is_on = |port: &str| address.as_ref().is_some_and(|address| address.ends_with(port));
            is_secure |= is_on(":443") || name.contains("secure") || name == "https";
            for (key, entry) in settings {
                is_secure |= key.starts_with("http.redirections.") || key.starts_with("http.tls");
                match key {
                    "http.middlewares" => lists.push(entry.take()),
                    "http.tls" | "http.tls.certresolver" => {
                        entry.take();
                    }
                    _ => {}
                }
            }
            if let Some(entry) = written.filter(|_| address.is_some() && !is_on(":80") && !is_on(":443")) {
                cx.report.todo(&entry.origin, "this route is now served on ports 80 and 443; restrict it with `allow` if it was private");
            }
        }
        route.plain_http = !is_secure;
        lists.extend(self.take("middlewares"));
        lists
            .into_iter()
            .flat_map(|entry| entry.list().into_iter().map(|name| (name, entry.origin.clone())))
            .collect()
    }
}
