//! Traefik's dynamic configuration: routers, services and certificates.

use std::net::Ipv4Addr;

use muster_model::spec::{RouteProtocol, RouteSpec};
use serde_json::{Map, Value, json};

use super::document::duration;
use super::middleware::{self, Chain, respond};
use super::render::{CA_FILE, HTTP, HTTPS, INTERNAL, INTERNAL_PORT, LOADED_PATH, LOOPBACK, secret_path};
use super::{Settings, login, rollout, routes};
use crate::kind::routing::{Route, Routing, SecretVersion, Upstream};

/// The path that load balancers check, under any host name. It fails as soon as the member begins to stop.
const HEALTH_PATH: &str = "/.muster/health";
const CHALLENGE_RULE: &str = r"PathRegexp(`^/\.well-known/acme-challenge/[A-Za-z0-9_-]+$`)";
/// The service of routers whose middleware produces the response.
const NO_SERVICE: &str = "noop@internal";

/// Priorities: the gateway's own paths, then exact hosts, then wildcards. Within each, the longest prefix wins.
const OWN_PRIORITY: usize = 30_000;
const GUARD_PRIORITY: usize = 20_000;
const LOGIN_PRIORITY: usize = 15_000;
const EXACT_PRIORITY: usize = 10_000;
const WILDCARD_PRIORITY: usize = 1_000;

/// Attempts to connect. Concurrent requests share the rotation, so a retry can pick the same dead backend again.
const ATTEMPTS: u32 = 10;
const DIAL_TIMEOUT_MS: u64 = 1_000;
/// A request that was sent on an idle connection to a lost host cannot be retried, so these are not kept for long.
/// It is also below the keep-alive timeouts of common servers.
const IDLE_TIMEOUT_MS: u64 = 1_500;

struct Builder<'a> {
    settings: &'a Settings,
    routing: &'a Routing,
    routers: Map<String, Value>,
    middlewares: Map<String, Value>,
    services: Map<String, Value>,
    transports: Map<String, Value>,
}

/// The variants of a load balancer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Balancing {
    Plain,
    /// For `forward_auth` requests, whose host name is internal.
    Auth,
    Sticky {
        secure: bool,
    },
}

/// What a router matches, and where it sends a request.
struct Router<'a> {
    rule: &'a str,
    priority: usize,
    middlewares: &'a [String],
    service: &'a str,
}

/// The whole configuration. `id` is returned to the readiness probe.
pub fn configuration(settings: &Settings, routing: &Routing, id: &str) -> Value {
    let mut builder = Builder {
        settings,
        routing,
        routers: Map::new(),
        middlewares: Map::new(),
        services: Map::new(),
        transports: Map::new(),
    };
    builder.own_paths(id);
    for (index, route) in routing.routes.iter().enumerate() {
        let name = format!("{}_{index}", route.upstream.service);
        builder.route(&name, index, route);
        let specs = routing.routes.iter().map(|other| &other.spec);
        let with_login: Vec<&RouteSpec> =
            specs.filter(|other| other.host == route.spec.host && other.login_groups().is_some()).collect();
        if with_login.first() == Some(&&route.spec)
            && let Some(pages) = login::pages(&with_login)
        {
            builder.login_pages(&format!("{name}_login"), route, &pages);
        }
        if can_be_bypassed(&route.spec, routing) {
            let (guard, rule) = (format!("{name}_parameters"), parameters_rule(&route.spec));
            let refusal = respond(400, "A semicolon is not allowed at this position in the path.\n");
            builder.fixed(&guard, &[HTTP, HTTPS], &rule, GUARD_PRIORITY, refusal);
            let rule = format!("{} && PathRegexp(`(?i)%2f|%5c`)", host_rule(&route.spec.host));
            let refusal = respond(400, "Encoded slashes are not allowed on this host.\n");
            builder.fixed(&format!("{name}_guard"), &[HTTP, HTTPS], &rule, GUARD_PRIORITY, refusal);
        }
    }
    let sections = [
        ("routers", builder.routers),
        ("middlewares", builder.middlewares),
        ("services", builder.services),
        ("serversTransports", builder.transports),
    ];
    // Traefik rejects a file with an empty section.
    let sections = sections.into_iter().filter(|(_, section)| !section.is_empty());
    let http: Map<String, Value> = sections.map(|(key, section)| (key.to_owned(), section.into())).collect();
    json!({ "http": http, "tls": tls(routing) })
}

fn tls(routing: &Routing) -> Value {
    let files =
        |secret: &SecretVersion| json!({ "certFile": secret_path(secret), "keyFile": secret_path(secret) });
    let mut tls = json!({ "options": { "default": { "minVersion": "VersionTLS12" } } });
    if !routing.certificates.is_empty() {
        tls["certificates"] = routing.certificates.iter().map(files).collect();
    }
    if let Some(default) = &routing.default_certificate {
        tls["stores"] = json!({ "default": { "defaultCertificate": files(default) } });
    }
    tls
}

fn host_rule(host: &str) -> String {
    match routes::wildcard_domain(host) {
        Some(domain) => format!(r"HostRegexp(`^[^.]+\.{}$`)", domain.replace('.', r"\.")),
        None => format!("Host(`{host}`)"),
    }
}

fn rule(route: &RouteSpec) -> String {
    match routes::prefix(route) {
        "" => host_rule(&route.host),
        prefix => format!("{} && (Path(`{prefix}`) || PathPrefix(`{prefix}/`))", host_rule(&route.host)),
    }
}

/// Matches paths that miss the route, but that Java servers map into it by removing `;` parameters:
/// `/admin;x/users` and `/public/..;/admin`.
fn parameters_rule(route: &RouteSpec) -> String {
    let prefix = routes::prefix(route);
    let ends = prefix.match_indices('/').skip(1).map(|(at, _)| at).chain([prefix.len()]);
    let paths: Vec<String> = ends.map(|end| format!("PathPrefix(`{};`)", &prefix[..end])).collect();
    format!(r"{} && (PathRegexp(`/\.?\.?;`) || {})", host_rule(&route.host), paths.join(" || "))
}

/// Whether `/admin%2Fusers` would miss a restricted route for `/admin`, match another route, and be decoded by the backend.
fn can_be_bypassed(route: &RouteSpec, routing: &Routing) -> bool {
    let restricted = route.allow.is_some() || route.basic_auth.is_some() || routes::asks_a_service(route);
    let mut others = routing.routes.iter().map(|other| &other.spec).filter(|other| *other != route);
    restricted
        && !routes::prefix(route).is_empty()
        && others.any(|other| routes::covers(&other.host, &route.host))
}

/// Whether a route has no login, but leads to a service that trusts the identity headers on another route.
fn expects_identity(route: &Route) -> bool {
    route.service_has_login && route.spec.login_groups().is_none()
}

impl Builder<'_> {
    fn own_paths(&mut self, id: &str) {
        self.fixed("loaded", &[INTERNAL], &format!("Path(`{LOADED_PATH}`)"), 1, respond(200, id));
        let watches: Vec<Value> = self.routing.routes.iter().filter_map(rollout::watch).collect();
        if !watches.is_empty() {
            let rule = format!("Path(`{}`)", rollout::REPORT_PATH);
            self.fixed("rollouts", &[INTERNAL], &rule, 1, rollout::middleware(&watches, true));
        }
        let rule = format!("Path(`{HEALTH_PATH}`)");
        for entry_point in [HTTP, HTTPS] {
            let router =
                Router { rule: &rule, priority: OWN_PRIORITY, middlewares: &[], service: "ping@internal" };
            self.router("health", entry_point, &router);
        }
        if let Some(thumbprint) = &self.routing.acme_thumbprint {
            let mut response = respond(200, thumbprint);
            response["plugin"]["respond"]["token"] = true.into();
            self.fixed("challenge", &[HTTP, HTTPS], CHALLENGE_RULE, OWN_PRIORITY, response);
        }
    }

    fn route(&mut self, name: &str, index: usize, route: &Route) {
        let spec = &route.spec;
        let rule = rule(spec);
        let base =
            if routes::wildcard_domain(&spec.host).is_some() { WILDCARD_PRIORITY } else { EXACT_PRIORITY };
        let priority = base + 2 * routes::prefix(spec).len();
        let backend = spec.redirect.is_none().then_some(&route.upstream);
        let mut upstreams = route.auth.iter().chain(backend);
        let no_auth_service = routes::asks_a_service(spec) && route.auth.is_none();
        if route.unusable_secret.is_some() || no_auth_service || upstreams.any(|one| one.servers.is_empty()) {
            // The route stays, so that its requests do not reach a less specific one.
            return self.fixed(name, &[HTTP, HTTPS], &rule, priority, respond(503, "Service Unavailable\n"));
        }
        let auth_origin =
            route.auth.as_ref().map(|auth| self.auth_router(name, index, auth)).unwrap_or_default();
        let balancing =
            if spec.sticky { Balancing::Sticky { secure: spec.redirect_https } } else { Balancing::Plain };
        let service =
            backend.map_or_else(|| NO_SERVICE.to_owned(), |it| self.service(it, spec.protocol, balancing));
        let (filters, login) = (self.settings.filter_login_cookies, self.routing.login.as_ref());
        let hides_cookies = |upstream: &Upstream| filters && Some(&upstream.service) != login;
        let mut first = Vec::new();
        if expects_identity(route) {
            self.middlewares.entry("anonymous").or_insert_with(login::without_identity);
            first.push("anonymous".to_owned());
        }
        let router = Router { rule: &rule, priority, middlewares: &first, service: &service };
        self.restricted(name, spec, &router, |proxied| {
            let watch =
                rollout::watch(route).map(|it| ("rollout".to_owned(), rollout::middleware(&[it], false)));
            middleware::forwarding(route, &auth_origin, proxied, hides_cookies)
                .into_iter()
                .chain(watch)
                .collect()
        });
    }

    /// The public routers for `router`, with a route's `allow` and `rate_limit` and then the middleware of `forwarding`.
    fn restricted(
        &mut self,
        name: &str,
        spec: &RouteSpec,
        router: &Router<'_>,
        forwarding: impl Fn(bool) -> Chain,
    ) {
        let ipv6 = self.settings.ipv6;
        let chain = |proxies: &[_]| {
            [middleware::admission(spec, proxies, ipv6), forwarding(!proxies.is_empty())].concat()
        };
        let direct = [router.middlewares.to_vec(), self.chain(name, chain(&[]))].concat();
        self.public(name, spec, &Router { middlewares: &direct, ..*router });

        // Traefik takes a client's address either from the connection or from a header, so each way needs a router.
        let proxies = self.settings.header_proxies();
        if chain(proxies) != chain(&[]) {
            let name = format!("{name}_proxied");
            let sources: Vec<String> = proxies.iter().map(|range| format!("ClientIP(`{range}`)")).collect();
            let rule = format!("{} && ({})", router.rule, sources.join(" || "));
            let proxied = [router.middlewares.to_vec(), self.chain(&name, chain(proxies))].concat();
            let router =
                Router { rule: &rule, priority: router.priority + 1, middlewares: &proxied, ..*router };
            self.public(&name, spec, &router);
        }
    }

    /// Sends the callback and the logout of a host with `login` to the login service.
    fn login_pages(&mut self, name: &str, route: &Route, pages: &RouteSpec) {
        let rule = format!("{} && PathPrefix(`{}/`)", host_rule(&route.spec.host), login::PATH);
        let Some(auth) = route.auth.as_ref().filter(|auth| !auth.servers.is_empty()) else {
            return self.fixed(
                name,
                &[HTTP, HTTPS],
                &rule,
                LOGIN_PRIORITY,
                respond(503, "Service Unavailable\n"),
            );
        };
        let service = self.service(auth, RouteProtocol::Http, Balancing::Plain);
        let router = Router { rule: &rule, priority: LOGIN_PRIORITY, middlewares: &[], service: &service };
        self.restricted(name, pages, &router, |_| Chain::new());
    }

    /// The HTTPS router of a route, and its HTTP router. The redirect lets a request pass if a trusted proxy received
    /// it over HTTPS.
    fn public(&mut self, name: &str, route: &RouteSpec, router: &Router<'_>) {
        self.router(name, HTTPS, router);
        let mut middlewares = router.middlewares.to_vec();
        if route.redirect_https {
            let port = self.settings.https_port.to_string();
            let redirect =
                json!({ "redirectScheme": { "scheme": "https", "port": port, "permanent": true } });
            self.middlewares.insert("redirect".to_owned(), redirect);
            middlewares.insert(0, "redirect".to_owned());
        }
        self.router(name, HTTP, &Router { middlewares: &middlewares, ..*router });
    }

    /// `forwardAuth` takes one URL, so it asks Traefik itself, which balances over the backends. Each route uses its own
    /// loopback address as the host name. Returns the origin of that URL.
    fn auth_router(&mut self, route: &str, index: usize, auth: &Upstream) -> String {
        let address = Ipv4Addr::from(u32::from(Ipv4Addr::new(127, 1, 0, 1)) + index as u32);
        let name = format!("{route}_auth-service");
        let rule = format!("Host(`{address}`) && ClientIP(`{LOOPBACK}`)");
        // On this second hop, Traefik would name the loopback address as the client's.
        let hide = json!({ "headers": { "customRequestHeaders": { "X-Real-Ip": "" } } });
        let middlewares = self.chain(&name, vec![("headers".to_owned(), hide)]);
        let service = self.service(auth, RouteProtocol::Http, Balancing::Auth);
        self.router(
            &name,
            INTERNAL,
            &Router { rule: &rule, priority: 2, middlewares: &middlewares, service: &service },
        );
        format!("http://{address}:{INTERNAL_PORT}")
    }

    /// Adds middleware, followed by the retry of failed connections, and returns the names.
    fn chain(&mut self, route: &str, chain: Chain) -> Vec<String> {
        let retry = json!({ "retry": { "attempts": ATTEMPTS, "initialInterval": "20ms" } });
        let own = chain.into_iter().map(|(name, middleware)| (format!("{route}_{name}"), middleware));
        let all: Chain = own.chain([("retry".to_owned(), retry)]).collect();
        let names = all.iter().map(|(name, _)| name.clone()).collect();
        self.middlewares.extend(all);
        names
    }

    fn fixed(&mut self, name: &str, entry_points: &[&str], rule: &str, priority: usize, response: Value) {
        self.middlewares.insert(name.to_owned(), response);
        for entry_point in entry_points {
            let router = Router { rule, priority, middlewares: &[name.to_owned()], service: NO_SERVICE };
            self.router(name, entry_point, &router);
        }
    }

    fn router(&mut self, name: &str, entry_point: &str, router: &Router<'_>) {
        let mut value = json!({
            "entryPoints": [entry_point], "rule": router.rule, "priority": router.priority, "service": router.service,
        });
        if !router.middlewares.is_empty() {
            value["middlewares"] = json!(router.middlewares);
        }
        if entry_point == HTTPS {
            value["tls"] = json!({});
        }
        self.routers.insert(format!("{name}_{entry_point}"), value);
    }

    /// Adds the load balancer of an upstream, and returns its name.
    fn service(&mut self, upstream: &Upstream, protocol: RouteProtocol, balancing: Balancing) -> String {
        let scheme = match protocol {
            _ if upstream.tls => "https",
            RouteProtocol::Http => "http",
            RouteProtocol::Grpc => "h2c",
        };
        let suffix = match balancing {
            Balancing::Plain => "",
            Balancing::Auth => "_auth",
            Balancing::Sticky { secure: true } => "_sticky",
            Balancing::Sticky { secure: false } => "_sticky-http",
        };
        let (name, pass_host) = (
            format!("{}_{}_{scheme}{suffix}", upstream.service, upstream.port),
            balancing != Balancing::Auth,
        );
        let servers: Vec<Value> =
            upstream.servers.iter().map(|server| json!({ "url": format!("{scheme}://{server}") })).collect();
        let mut balancer = json!({ "servers": servers, "passHostHeader": pass_host, "serversTransport": self.transport(upstream) });
        if let Balancing::Sticky { secure } = balancing {
            let name = format!("muster_{}_{}", upstream.service, upstream.port);
            balancer["sticky"] =
                json!({ "cookie": { "name": name, "httpOnly": true, "secure": secure, "sameSite": "lax" } });
        }
        let Some(check) = upstream.check.as_ref().filter(|_| upstream.servers.len() > 1) else {
            self.services.insert(name.clone(), json!({ "loadBalancer": balancer }));
            return name;
        };
        let mut checked = balancer.clone();
        checked["healthCheck"] = json!({
            "scheme": if upstream.tls { "https" } else { "http" }, "port": check.port, "path": check.path,
            "interval": duration(check.every_ms), "unhealthyInterval": "1s", "timeout": duration(check.timeout_ms),
            "followRedirects": false,
        });
        for (name, value) in &check.headers {
            match name.as_str() {
                "host" => checked["healthCheck"]["hostname"] = json!(value),
                _ => checked["healthCheck"]["headers"][name] = json!(value),
            }
        }
        // One slow check removes a backend. If that happens to all of them, as in an overload, all are used.
        let (healthy, all) = (format!("{name}_healthy"), format!("{name}_all"));
        self.services.insert(name.clone(), json!({ "failover": { "service": healthy, "fallback": all } }));
        self.services.insert(healthy, json!({ "loadBalancer": checked }));
        self.services.insert(all, json!({ "loadBalancer": balancer }));
        name
    }

    fn transport(&mut self, upstream: &Upstream) -> String {
        let timeouts =
            json!({ "dialTimeout": duration(DIAL_TIMEOUT_MS), "idleConnTimeout": duration(IDLE_TIMEOUT_MS) });
        let mut transport = json!({ "forwardingTimeouts": timeouts, "maxIdleConnsPerHost": 200 });
        let mut name = "plain".to_owned();
        if upstream.tls {
            name = format!("{}_tls", upstream.service);
            transport["serverName"] = json!(upstream.service);
            transport["rootCAs"] = json!([CA_FILE]);
        }
        self.transports.insert(name.clone(), transport);
        name
    }
}
