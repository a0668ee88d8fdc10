//! Caddy as a plain reverse proxy. One that serves files or restricts access stays an application.

use std::collections::BTreeMap;
use std::path::Path;

use super::{Front, middleware, route_host, route_path};
use crate::import::compose::input;
use crate::import::compose::node::Node;
use crate::import::compose::syntax;
use crate::import::convert::{Context, scan, values};
use crate::import::marks;
use crate::import::model::{Route, Setting};
use crate::import::report::Origin;

/// Directives that the site can do without.
const OPTIONAL: [&str; 6] = ["encode", "log", "tls", "header", "request_body", "redir"];
const LINES_MAX: usize = 2_000;
const DEPTH_MAX: usize = 8;

#[derive(Debug, Clone)]
struct Directive {
    words: Vec<String>,
    block: Vec<Self>,
    origin: Origin,
}

/// Returns whether the gateway replaces this service.
pub fn read(cx: &mut Context<'_>, service: &Node, front: &mut Front) -> bool {
    let mount = service.open_items("volumes").iter().find_map(|node| {
        let mount = syntax::mount(&node.clone());
        let path = node.path(&marks::plain(&mount.source));
        match mount.target.as_str() {
            "/etc/caddy/Caddyfile" => Some((node, path)),
            "/etc/caddy" => Some((node, path.join("Caddyfile"))),
            _ => None,
        }
    });
    let mut reader = Reader {
        cx,
        service,
        lines: 0,
        snippets: BTreeMap::new(),
        routes: Vec::new(),
        skipped: Vec::new(),
        email: None,
    };
    let found = match &mount {
        _ if values::words(service).iter().any(|word| word == "reverse-proxy") => reader.command(),
        Some((_, path)) if path.is_file() => reader.file(path, 0).and_then(|all| reader.sites(&all, path)),
        Some((node, _)) => reader.guess(node),
        None => None,
    };
    let Reader { routes, skipped, email, .. } = reader;
    if found.is_none() || routes.is_empty() {
        cx.report.changed(&service.origin, "stays an app, since it is not just a reverse proxy; to use the gateway, remove it and import with --host");
        return false;
    }
    for (origin, is_urgent) in skipped {
        match is_urgent {
            true => cx.report.todo(
                &origin,
                "no route was made for this; a route leads from a host and a path to a service of the spec",
            ),
            false => cx.report.left_out(&origin, "the gateway has no such setting"),
        }
    }
    if let Some((node, _)) = mount {
        node.consume();
    }
    front.acme |= routes.iter().any(|(_, route)| !route.plain_http);
    front.email = email.or_else(|| front.email.take());
    front.routes.extend(routes);
    true
}

struct Reader<'a, 'b> {
    cx: &'b mut Context<'a>,
    service: &'b Node,
    lines: usize,
    snippets: BTreeMap<String, Vec<Directive>>,
    routes: Vec<(String, Route)>,
    /// Directives that are left out, and whether requests are affected.
    skipped: Vec<(Origin, bool)>,
    email: Option<(String, Origin)>,
}

impl Reader<'_, '_> {
    fn variable(&self, name: &str) -> Option<String> {
        self.service.open("environment")?.take(name)?.raw().map(str::to_owned)
    }

    /// `caddy reverse-proxy --from HOST --to SERVICE:PORT`.
    fn command(&mut self) -> Option<()> {
        let line = values::words(self.service).join(" ");
        let option = |name| {
            scan::pairs(&line)
                .into_iter()
                .find(|pair| &line[pair.key.clone()] == name)
                .map(|pair| line[pair.value].to_owned())
        };
        let route = site(&option("--from")?, &self.service.peek("command")?.origin)?;
        self.proxy(&option("--to")?, route)?;
        self.service.take("command").map(drop)
    }

    /// Without its Caddyfile, a proxy with one domain and one dependency can still be understood.
    fn guess(&mut self, mount: &Node) -> Option<()> {
        let [(name, _)] = self.service.peek_entries("depends_on") else { return None };
        let route = site(&self.variable("DOMAIN")?, &mount.origin)?;
        self.routes.push((self.cx.names.of(name)?.to_owned(), route));
        let message = format!(
            "the Caddyfile does not exist, so the route from DOMAIN to `{name}` is a guess; add the file and import again"
        );
        self.cx.report.todo(&mount.origin, message);
        Some(())
    }

    fn file(&mut self, path: &Path, depth: usize) -> Option<Vec<Directive>> {
        let text = input::read_text(path).ok().filter(|_| depth < DEPTH_MAX)?;
        let file = Origin {
            service: self.service.origin.service.clone(),
            ..Origin::named(path.display().to_string())
        };
        let mut stack: Vec<Vec<Directive>> = vec![Vec::new()];
        for (line, text) in (1..).zip(text.lines()).filter(|(_, text)| !text.trim_start().starts_with('#')) {
            self.lines += 1;
            let mut words = shlex::split(&self.expand(text))
                .filter(|_| self.lines <= LINES_MAX && stack.len() <= DEPTH_MAX)?;
            if words == ["}"] {
                let block = stack.pop()?;
                stack.last_mut()?.last_mut()?.block = block;
            } else if let Some(opens) = words.last().map(|last| last == "{") {
                words.truncate(words.len() - usize::from(opens));
                let origin = Origin { line, key: words.first().cloned().unwrap_or_default(), ..file.clone() };
                stack.last_mut()?.push(Directive { words, block: Vec::new(), origin });
                stack.extend(opens.then(Vec::new));
            }
        }
        stack.pop().filter(|_| stack.is_empty())
    }

    /// Replaces `{$NAME}` and `{$NAME:default}`.
    fn expand(&self, line: &str) -> String {
        let mut parts = line.split("{$");
        let first = parts.next().unwrap_or_default().to_owned();
        parts.fold(first, |text, part| {
            let (inner, rest) = part.split_once('}').unwrap_or(("", part));
            let (name, default) = inner.split_once(':').unwrap_or((inner, ""));
            text + &self.variable(name).unwrap_or_else(|| default.to_owned()) + rest
        })
    }

    fn sites(&mut self, all: &[Directive], path: &Path) -> Option<()> {
        // A file with one site needs no braces.
        let single = all.split_first().filter(|(first, _)| first.block.is_empty() && !first.words.is_empty());
        let single = single.map(|(first, rest)| [Directive { block: rest.to_vec(), ..first.clone() }]);
        for directive in single.as_ref().map_or(all, |single| &single[..]) {
            match directive.words.first() {
                None => {
                    for option in &directive.block {
                        match &option.words[..] {
                            [name, email] if name == "email" => {
                                self.email = Some((marks::plain(email), option.origin.clone()));
                            }
                            _ => self.skipped.push((option.origin.clone(), false)),
                        }
                    }
                }
                Some(name) if name.starts_with('(') => drop(
                    self.snippets.insert(name.trim_matches(['(', ')']).to_owned(), directive.block.clone()),
                ),
                Some(_) => {
                    for address in directive
                        .words
                        .iter()
                        .flat_map(|word| word.split(','))
                        .filter(|address| !address.is_empty())
                    {
                        self.block(&directive.block, site(address, &directive.origin)?, path, 0)?;
                    }
                }
            }
        }
        Some(())
    }

    /// The directives of a block with its imports.
    fn imported(&mut self, block: &[Directive], path: &Path, depth: usize) -> Option<Vec<Directive>> {
        let mut all = Vec::new();
        for directive in block {
            self.lines += 1;
            match &directive.words[..] {
                _ if depth >= DEPTH_MAX || self.lines > LINES_MAX => return None,
                [import, name] if import == "import" => {
                    let snippet = self.snippets.get(name).cloned();
                    let inner = snippet
                        .or_else(|| self.file(&path.with_file_name(name.trim_start_matches('/')), depth))?;
                    all.extend(self.imported(&inner, path, depth + 1)?);
                }
                _ => all.push(directive.clone()),
            }
        }
        Some(all)
    }

    /// Adds the routes of a site or of a `handle`. `None` means that Caddy does more than the gateway can.
    fn block(&mut self, block: &[Directive], mut route: Route, path: &Path, depth: usize) -> Option<()> {
        let block = self.imported(block, path, depth)?;
        block
            .iter()
            .filter(|directive| directive.origin.key == "header")
            .for_each(|directive| self.headers(directive, &mut route));
        for directive in &block {
            let (name, arguments) = directive.words.split_first()?;
            let matcher = arguments.first().filter(|first| first.starts_with(['/', '@', '*']));
            let mut inner = Route { origin: directive.origin.clone(), ..route.clone() };
            let prefix = matcher.map(|matcher| route_path(matcher.trim_end_matches('*')));
            inner.path = prefix.clone().flatten().flatten().or(inner.path);
            match (name.as_str(), &arguments[usize::from(matcher.is_some())..]) {
                ("handle" | "handle_path" | "route" | "reverse_proxy", _) if prefix == Some(None) => {
                    // What the matcher selected now takes another route, so it must not have been protected.
                    let is_proxy =
                        |one: &Directive| one.origin.key == "reverse_proxy" || one.origin.key == "rewrite";
                    (name == "reverse_proxy" || directive.block.iter().all(is_proxy)).then_some(())?;
                    self.skipped.push((directive.origin.clone(), true));
                }
                ("handle" | "handle_path" | "route", []) => {
                    if name == "handle_path" && inner.path.is_some() {
                        inner.set("strip_prefix", Setting::bare(true));
                    }
                    self.block(&directive.block, inner, path, depth + 1)?;
                }
                ("reverse_proxy", [upstream]) => {
                    self.skipped.extend(directive.block.iter().map(|option| (option.origin.clone(), false)));
                    if self.proxy(upstream, inner).is_none() {
                        self.skipped.push((directive.origin.clone(), true));
                    }
                }
                ("tls", [email]) if email.contains('@') => {
                    self.email = Some((marks::plain(email), directive.origin.clone()));
                }
                ("header", _) => {}
                _ if name.starts_with('@') => {}
                _ if OPTIONAL.contains(&name.as_str()) => {
                    self.skipped.push((directive.origin.clone(), name == "redir"));
                }
                _ => return None,
            }
        }
        Some(())
    }

    fn headers(&mut self, directive: &Directive, route: &mut Route) {
        let inline = Some((&directive.words[1..], &directive.origin)).filter(|(words, _)| !words.is_empty());
        let has_matcher = inline.is_some_and(|(words, _)| words[0].starts_with(['/', '@']));
        for (words, origin) in
            inline.into_iter().chain(directive.block.iter().map(|line| (&line.words[..], &line.origin)))
        {
            let is_set = match words {
                _ if has_matcher => false,
                [name] if name.starts_with('-') => middleware::set_header(route, "response", &name[1..], ""),
                [name, value] if !value.contains('{') => {
                    middleware::set_header(route, "response", name, &marks::plain(value))
                }
                _ => false,
            };
            self.skipped.extend((!is_set).then(|| (origin.clone(), false)));
        }
    }

    fn proxy(&mut self, upstream: &str, mut route: Route) -> Option<()> {
        if upstream.starts_with("h2c://") {
            route.set("protocol", Setting::text("grpc"));
        }
        let address = upstream.trim_start_matches("http://").trim_start_matches("h2c://");
        let (host, port) = address.split_once(':').unwrap_or((address, "80"));
        route.port = port.parse().ok()?;
        self.routes.push((self.cx.names.resolve(host)?.to_owned(), route));
        Some(())
    }
}

fn site(address: &str, origin: &Origin) -> Option<Route> {
    let plain_http = address.starts_with("http://") || address.ends_with(":80");
    let host = address
        .trim_start_matches("http://")
        .trim_start_matches("https://")
        .trim_end_matches(":443")
        .trim_end_matches(":80");
    Some(Route { host: route_host(host)?, plain_http, origin: origin.clone(), ..Route::default() })
}
