//! The option `--host`, and what an application must know about its public name.

use super::web_port;
use crate::import::HostOption;
use crate::import::convert::{Context, catalog};
use crate::import::marks;
use crate::import::model::{App, Check, Probe, Route};
use crate::import::report::Origin;

/// Published ports that do not speak plain HTTP.
const OTHER_PORTS: [u16; 14] = [22, 25, 53, 443, 465, 587, 2222, 3306, 5432, 5672, 6379, 8443, 9443, 27017];

fn published_web_ports(app: &App) -> Vec<u16> {
    let published = app.ports.iter().filter(|port| port.publish.is_some() && !port.udp);
    published.map(|port| port.port).filter(|port| !OTHER_PORTS.contains(port)).collect()
}

pub fn apply(cx: &mut Context<'_>, apps: &mut [App]) {
    let origin = Origin::named("--host");
    // The hosts that the files gave; the first `--host` of a service replaces them.
    let mut written: Vec<Vec<String>> =
        apps.iter().map(|app| app.routes.iter().map(|route| route.host.clone()).collect()).collect();
    for option in &cx.options.hosts {
        let index = match choose(option, apps) {
            Ok(index) => index,
            Err((message, help)) => return cx.report.fail(&origin, message, help),
        };
        let old = apps[index].routes.iter().find(|route| {
            written[index].contains(&route.host) && option.port.is_none_or(|port| port == route.port)
        });
        if let Some(old) = old.map(|route| route.host.clone()) {
            written[index].retain(|host| *host != old);
            apps.iter_mut().for_each(|app| rename(app, &old, &option.name));
        } else if let Some(port) = option.port.or_else(|| only_port(cx, &apps[index])) {
            add(cx, &mut apps[index], port, &option.name);
        } else {
            let service = &apps[index].origin.service;
            return cx.report.fail(
                &origin,
                format!("the web port of `{service}` is not known"),
                format!("write `--host {service}:PORT={}`", option.name),
            );
        }
        let roots = apps
            .iter()
            .flat_map(|app| &app.routes)
            .filter(|route| route.host == option.name && route.path.is_none());
        if roots.count() > 1 {
            cx.report.fail(
                &origin,
                format!("{} has two routes", option.name),
                "give each service a host name of its own",
            );
        }
    }
}

fn choose(option: &HostOption, apps: &[App]) -> Result<usize, (String, String)> {
    let list = |indexes: &[usize]| {
        indexes.iter().map(|index| apps[*index].origin.service.as_str()).collect::<Vec<_>>().join(", ")
    };
    let all: Vec<usize> = (0..apps.len()).collect();
    if let Some(name) = &option.service {
        let found = apps.iter().position(|app| app.origin.service == *name || app.name == *name);
        return found
            .ok_or_else(|| (format!("there is no app `{name}`"), format!("name one of: {}", list(&all))));
    }
    let mut candidates: Vec<usize> =
        all.iter().copied().filter(|index| !apps[*index].routes.is_empty()).collect();
    if candidates.is_empty() {
        candidates.extend(all.iter().filter(|index| !published_web_ports(&apps[**index]).is_empty()));
    }
    let help = |indexes| format!("write `--host SERVICE={}` with one of: {}", option.name, list(indexes));
    match (&candidates[..], &all[..]) {
        ([only], _) | ([], [only]) => Ok(*only),
        ([], _) => Err(("no service publishes a web port".to_owned(), help(&all))),
        _ => Err(("several services publish a web port".to_owned(), help(&candidates))),
    }
}

fn only_port(cx: &Context<'_>, app: &App) -> Option<u16> {
    let published = published_web_ports(app);
    match published[..] {
        [only] => Some(only),
        [] => app.routes.first().map(|route| route.port).or_else(|| web_port(cx, app)),
        _ => [catalog::of(&app.image).port, 80].into_iter().find(|port| published.contains(port)),
    }
}

fn add(cx: &mut Context<'_>, app: &mut App, port: u16, host: &str) {
    for known in app.ports.iter_mut().filter(|known| known.port == port && !known.udp) {
        if known.publish.take().is_some() {
            cx.report.changed(
                &known.origin,
                format!("no longer published; the gateway serves it as https://{host}"),
            );
        }
    }
    app.routes.push(Route { host: host.to_owned(), port, origin: app.origin.clone(), ..Route::default() });
}

fn rename(app: &mut App, old: &str, new: &str) {
    app.routes.iter_mut().filter(|route| route.host == old).for_each(|route| new.clone_into(&mut route.host));
    for text in &mut app.env {
        let shown = marks::map(&text.value, |piece| match piece {
            marks::Piece::Unset(name) if old == format!("{}.invalid", marks::placeholder(name)) => {
                Some(old.to_owned())
            }
            _ => None,
        });
        let is_whole = |(at, _): &(usize, &str)| {
            let continues = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
            old.contains('.')
                && (*at == 0 || shown[..*at].ends_with("://"))
                && !shown[at + old.len()..].starts_with(continues)
        };
        let edits = shown
            .match_indices(old)
            .filter(is_whole)
            .map(|(at, _)| (at..at + old.len(), new.to_owned()))
            .collect();
        text.value = crate::import::convert::scan::edit(&shown, edits);
    }
}

/// Tells a well-known application its public name, and gives a routed one a probe.
pub fn announce(cx: &mut Context<'_>, app: &mut App) {
    let Some(route) =
        app.routes.iter().find(|route| route.path.is_none()).or_else(|| app.routes.first()).cloned()
    else {
        return;
    };
    if app.probe.is_none() {
        let comment = Some("added, so that requests go only to members that listen");
        app.probe = Some(Probe { check: Check::Tcp { port: route.port }, timing: Vec::new(), comment });
    }
    let is_asked = cx.options.hosts.iter().any(|option| option.name == route.host);
    for (name, value) in
        catalog::of(&app.image).public.iter().filter(|_| route.path.is_none() && !route.host.starts_with('*'))
    {
        let is_stale = |written: &str| {
            is_asked && (marks::has_marks(written) || written.is_empty() || written.contains("localhost"))
        };
        if app.variable(name).is_none_or(|text| is_stale(&text.value)) {
            app.set_variable(name, value.replace("HOST", &route.host), &route.origin);
            cx.report.changed(&app.origin, format!("{name} is set for the route to {}", route.host));
        }
    }
    let is_local = |value: &str| {
        let mut words = value.split(|c: char| !c.is_ascii_alphanumeric() && !".-".contains(c));
        words.any(|word| ["localhost", "127.0.0.1"].contains(&word) || word.ends_with(".localhost"))
    };
    let is_own_address = |name: &str| {
        let name = name.to_ascii_uppercase();
        ["URL", "URI", "ORIGIN", "DOMAIN", "HOST", "SERVER_NAME", "FQDN", "SITE", "ISSUER"]
            .iter()
            .any(|word| name.contains(word))
    };
    for text in app.env.iter().filter(|text| is_asked && !text.value.contains(&route.host)) {
        if is_own_address(&text.name) && is_local(&text.value)
            || text.name.contains("ALLOWED_HOSTS") && !text.value.contains('*')
        {
            cx.report.todo(&text.origin, format!("this may need the public name, {}", route.host));
        }
    }
}
