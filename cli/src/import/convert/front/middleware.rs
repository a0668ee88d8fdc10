//! Turns Traefik middleware into the fields of a route.
//!
//! A route whose access control cannot be carried over is closed, not opened.

use muster_model::spec::{AddressRange, Span};
use muster_model::time::Millis;

use super::entries::{Entries, Entry};
use crate::import::compose::syntax;
use crate::import::convert::{Context, scan, secrets, vocabulary};
use crate::import::model::{Field, Route, Setting};
use crate::import::report::Origin;

/// Middleware that a chain may reach, counting each use.
const CHAIN_MAX: usize = 64;
/// Options that stand for one response header, with its value if the option is a switch.
const HEADER_OPTIONS: [(&str, &str, &str); 7] = [
    ("framedeny", "X-Frame-Options", "DENY"),
    ("contenttypenosniff", "X-Content-Type-Options", "nosniff"),
    ("browserxssfilter", "X-XSS-Protection", "1; mode=block"),
    ("customframeoptionsvalue", "X-Frame-Options", ""),
    ("contentsecuritypolicy", "Content-Security-Policy", ""),
    ("referrerpolicy", "Referrer-Policy", ""),
    ("permissionspolicy", "Permissions-Policy", ""),
];

/// The options of one middleware, by their keys below its type.
struct Options<'a>(Vec<(&'a str, &'a Entry)>);

impl<'a> Options<'a> {
    fn take(&self, key: &str) -> Option<&'a Entry> {
        self.0.iter().find(|(known, _)| *known == key).map(|(_, entry)| entry.take())
    }
}

pub fn apply(cx: &mut Context<'_>, entries: &Entries, name: &str, origin: &Origin, route: &mut Route) {
    let mut pending = vec![name.to_owned()];
    for _ in 0..CHAIN_MAX {
        let Some(written) = pending.pop() else { return };
        let name = written.split('@').next().unwrap_or_default().to_ascii_lowercase();
        let all = entries.below(&format!("http.middlewares.{name}."));
        let kind = all.first().and_then(|(key, _)| key.split('.').next()).unwrap_or_default();
        let options =
            Options(all.iter().filter_map(|(key, entry)| Some((key.split_once('.')?.1, *entry))).collect());
        let is_carried = match kind {
            "chain" => {
                pending.extend(
                    options.take("middlewares").map(Entry::list).unwrap_or_default().into_iter().rev(),
                );
                true
            }
            "redirectscheme" => {
                options.take("scheme");
                options.take("permanent");
                route.plain_http = false;
                true
            }
            "stripprefix" => strip_prefix(cx, &options, route),
            "headers" => headers(&options, route),
            "ratelimit" => rate_limit(&options, route),
            "ipallowlist" | "ipwhitelist" => allow(&options, route),
            "basicauth" => basic_auth(cx, &name, &options, route),
            "forwardauth" => forward_auth(cx, &options, route),
            "redirectregex" | "replacepath" | "replacepathregex" | "addprefix" | "stripprefixregex" => {
                cx.report.todo(origin, format!("`{written}` is left out: a route cannot redirect or rewrite paths; do that in the app"));
                true
            }
            // These are reported as unused labels.
            "compress" | "retry" | "buffering" | "circuitbreaker" | "inflightreq" | "errors"
            | "contenttype" => true,
            _ => false,
        };
        if !is_carried {
            close(cx, origin, &written, route);
        }
    }
    close(cx, origin, name, route);
}

const CLOSED: &str = "closed by the import; see the TODO above";

fn close(cx: &mut Context<'_>, origin: &Origin, name: &str, route: &mut Route) {
    route.fields.retain(|field| field.key != "allow");
    route.fields.push(Field::new("allow", Setting::texts(["127.0.0.1"])).comment(CLOSED));
    let message = format!(
        "`{name}` is unknown or not supported, and may have restricted access. The route is closed until you change its `allow`"
    );
    cx.report.todo(origin, message);
}

fn has(route: &Route, key: &str) -> bool {
    route.fields.iter().any(|field| field.key == key)
}

fn strip_prefix(cx: &mut Context<'_>, options: &Options<'_>, route: &mut Route) -> bool {
    let Some(entry) = options.take("prefixes") else { return true };
    if entry.list().iter().any(|prefix| Some(prefix.trim_end_matches('/')) == route.path.as_deref()) {
        route.set("strip_prefix", Setting::bare(true));
    } else {
        cx.report.todo(&entry.origin, "a route can strip only its own `path`; add a route for each prefix");
    }
    true
}

fn headers(options: &Options<'_>, route: &mut Route) -> bool {
    for (key, entry) in &options.0 {
        let (value, option) = (entry.text(), HEADER_OPTIONS.iter().find(|(option, ..)| option == key));
        let is_set = match (key.split_once('.'), option) {
            (Some(("customrequestheaders", _)), _) => set_header(route, "request", &entry.last, &value),
            (Some(("customresponseheaders", _)), _) => set_header(route, "response", &entry.last, &value),
            (_, Some((_, name, ""))) => set_header(route, "response", name, &value),
            (_, Some((_, name, fixed))) => !entry.is_true() || set_header(route, "response", name, fixed),
            _ => false,
        };
        if is_set {
            entry.take();
        }
    }
    if let Some(seconds) = options
        .take("stsseconds")
        .and_then(|entry| entry.text().parse::<u64>().ok())
        .filter(|seconds| *seconds > 0)
    {
        let flags = [("stsincludesubdomains", "; includeSubDomains"), ("stspreload", "; preload")];
        let flags: String = flags
            .iter()
            .filter(|(key, _)| options.take(key).is_some_and(Entry::is_true))
            .map(|(_, text)| *text)
            .collect();
        set_header(route, "response", "Strict-Transport-Security", &format!("max-age={seconds}{flags}"));
    }
    true
}

/// Sets a request or response header, unless the gateway would refuse it or it carries a credential.
pub fn set_header(route: &mut Route, direction: &str, name: &str, value: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    let is_private = !value.is_empty() && (lower.contains("authorization") || vocabulary::is_secret(name));
    let is_valid = (1..=128).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
        && !["connection", "content-length", "transfer-encoding", "upgrade"].contains(&lower.as_str())
        && value.len() <= 4096
        && value.bytes().all(|byte| (b' '..=b'~').contains(&byte))
        && !value.contains("${secret:");
    if is_private || !is_valid {
        return false;
    }
    let Some(headers) = section(&mut route.fields, "headers").and_then(|all| section(all, direction)) else {
        return false;
    };
    headers.retain(|field| !field.key.eq_ignore_ascii_case(name));
    let has_room = headers.len() < 32;
    headers.extend(has_room.then(|| Field::new(name, Setting::text(value))));
    has_room
}

fn section<'a>(fields: &'a mut Vec<Field>, key: &str) -> Option<&'a mut Vec<Field>> {
    if !fields.iter().any(|field| field.key == key) {
        fields.push(Field::new(key, Setting::Map(Vec::new())));
    }
    match &mut fields.iter_mut().find(|field| field.key == key)?.value {
        Setting::Map(entries) => Some(entries),
        _ => None,
    }
}

fn rate_limit(options: &Options<'_>, route: &mut Route) -> bool {
    let count =
        |key| options.take(key).and_then(|entry| entry.text().parse::<u32>().ok()).filter(|count| *count > 0);
    // Without an average, Traefik does not limit.
    let Some(average) = count("average") else { return true };
    let period = options.take("period").and_then(|entry| syntax::duration(&entry.text()));
    let counts = [("average", average), ("burst", count("burst").unwrap_or(1))]
        .map(|(key, count)| (key, Setting::bare(count.min(1_000_000))));
    let period =
        period.map(|period| ("period", Setting::bare(Span(Millis(period.clamp(1_000, 86_400_000))))));
    route.set("rate_limit", Setting::map(counts.into_iter().chain(period)));
    true
}

fn allow(options: &Options<'_>, route: &mut Route) -> bool {
    let ranges = options.take("sourcerange").map(Entry::list).unwrap_or_default();
    let is_valid = (1..=256).contains(&ranges.len())
        && ranges.iter().all(|range| AddressRange::try_from(range.clone()).is_ok());
    let ranges = Setting::texts(ranges);
    let is_carried =
        is_valid && route.fields.iter().all(|field| field.key != "allow" || field.value == ranges);
    if is_carried && !has(route, "allow") {
        route.set("allow", ranges);
    }
    is_carried
}

fn basic_auth(cx: &mut Context<'_>, name: &str, options: &Options<'_>, route: &mut Route) -> bool {
    let users = options.take("users");
    let Some(entry) = users.or_else(|| options.take("usersfile")) else { return false };
    let lines = users.map(Entry::list).unwrap_or_default().join("\n");
    let secret = secrets::keep(cx, &format!("{name}-users"), &lines, &entry.origin);
    let setting = Setting::map([("secret", Setting::text(secret))]);
    let is_first = route.fields.iter().all(|field| field.key != "basic_auth" || field.value == setting);
    route.set("basic_auth", setting);
    is_first
}

fn forward_auth(cx: &Context<'_>, options: &Options<'_>, route: &mut Route) -> bool {
    let address = options.take("address").map(Entry::text).unwrap_or_default();
    let Some(url) = scan::urls(&address)
        .into_iter()
        .next()
        .filter(|url| address.starts_with("http://") && url.login.is_empty())
    else {
        return false;
    };
    let path = address[url.host.end..].trim_start_matches(|c: char| c == ':' || c.is_ascii_digit());
    let is_plain = path.is_empty()
        || path.starts_with('/')
            && path.chars().all(|c| c.is_ascii_alphanumeric() || "-._~/?=&%:@+,".contains(c));
    let Some(service) =
        cx.names.resolve(&address[url.host]).filter(|_| is_plain && !has(route, "forward_auth"))
    else {
        return false;
    };
    let copied = options.take("authresponseheaders").map(Entry::list).unwrap_or_default();
    let fields = [
        Some(("service", Setting::text(service))),
        Some(("port", Setting::bare(url.port.unwrap_or(80)))),
        (!path.is_empty()).then(|| ("path", Setting::text(path))),
        (!copied.is_empty()).then(|| ("response_headers", Setting::texts(copied))),
    ];
    route.set("forward_auth", Setting::map(fields.into_iter().flatten()));
    true
}

/// The service and port that a route asks for authentication.
pub fn authenticator(route: &Route) -> Option<(String, u16)> {
    let Setting::Map(fields) = &route.fields.iter().find(|field| field.key == "forward_auth")?.value else {
        return None;
    };
    match (&fields.first()?.value, &fields.get(1)?.value) {
        (Setting::Text(service), Setting::Bare(port)) => Some((service.clone(), port.parse().ok()?)),
        _ => None,
    }
}
