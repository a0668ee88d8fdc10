//! The settings of an application's container: image, command, variables, privileges and limits.

use muster_model::image::reference::Reference;
use muster_model::image::{is_digest, is_image_name};
use muster_model::plan::{ALLOWED_CAPABILITIES, ALLOWED_ULIMITS};
use muster_model::spec::Size;

use super::catalog::{self, Known};
use super::values::{MIB, size, span, with_options};
use super::{Context, ports, probe, resources, storage, vocabulary};
use crate::import::compose::node::Node;
use crate::import::compose::syntax;
use crate::import::marks;
use crate::import::model::{App, Field, Setting, Text};

const NOFILE_MAX: i64 = 1 << 20;
const SIGNALS: [&str; 7] = ["SIGTERM", "SIGINT", "SIGQUIT", "SIGUSR1", "SIGUSR2", "SIGHUP", "SIGWINCH"];
const VARIABLES_MAX: usize = 256;

pub fn read(cx: &mut Context<'_>, service: &Node, platform: &str) -> App {
    let name = cx.names.of(&service.origin.service).unwrap_or_default().to_owned();
    let mut app = App { name, origin: service.origin.clone(), replicas: 1, ..App::default() };
    app.image = image(cx, service, &format!("{platform}-{}:latest", app.name));
    app.build = super::build::read(cx, service);
    let known = catalog::of(&app.image);
    app.entrypoint = arguments(cx, service, "entrypoint");
    app.command = arguments(cx, service, "command").unwrap_or_default();
    environment(cx, service, &known, &mut app);
    ports::read(cx, service, &mut app);
    storage::read(cx, service, &known, &mut app);
    probe::read(cx, service, &mut app);
    privileges(cx, service, &known, &mut app);
    process(cx, service, &mut app);
    lifecycle(cx, service, &mut app);
    resources::of_app(cx, service, &known, &mut app);
    let is_internal = |(name, _): &(String, Node)| {
        cx.project
            .definition("networks", name)
            .and_then(|network| network.take("internal"))
            .is_some_and(Node::is_true)
    };
    let networks = service.open_entries("networks");
    let is_unpublished = app.ports.iter().all(|port| port.publish.is_none());
    app.isolated = !networks.is_empty() && networks.iter().all(is_internal) && is_unpublished;
    app
}

fn is_valid_image(image: &str) -> bool {
    let Reference { path, tag, suffix, .. } = Reference::parse(image);
    let is_edge = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_part = |part: &str| {
        part.starts_with(is_edge) && part.ends_with(is_edge) && !part.contains(char::is_uppercase)
    };
    is_image_name(image)
        && path.split('/').all(is_part)
        && !tag.is_empty()
        && !tag.starts_with(['.', '-'])
        && !tag.contains([':', '/'])
        && suffix.is_none_or(|digest| digest.strip_prefix("sha256:").is_some_and(is_digest))
}

fn image(cx: &mut Context<'_>, service: &Node, generated: &str) -> String {
    let written = service.take("image");
    let image = written
        .map_or_else(|| generated.to_owned(), |node| cx.text(node).trim().trim_end_matches(':').to_owned());
    match written.filter(|_| !is_valid_image(&image)) {
        Some(node) if node.raw().is_some_and(marks::has_marks) => {
            cx.report.todo(&node.origin, "the image name is incomplete; correct `image`");
            generated.to_owned()
        }
        Some(node) => {
            cx.report.fail(
                &node.origin,
                "invalid image name",
                "write [REGISTRY/]NAME[:TAG], with the name in lower case",
            );
            image
        }
        None => image,
    }
}

fn arguments(cx: &mut Context<'_>, service: &Node, key: &str) -> Option<Vec<Text>> {
    let node = service.take(key)?;
    let words = syntax::arguments(node);
    if words.is_none() {
        cx.report.fail(&node.origin, "expected a list of strings, or a command line", "check the quotes");
    }
    let mut words = words?;
    if words == [""] {
        words.clear();
    }
    Some(with_options(words, node))
}

fn environment(cx: &mut Context<'_>, service: &Node, known: &Known, app: &mut App) {
    for (name, node) in service.take("environment").map_or(&[][..], Node::entries) {
        let is_word = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '.');
        let value = node.raw().map_or_else(|| marks::unset(name), str::to_owned);
        if node.is_null() && !(vocabulary::is_secret(name) && vocabulary::is_mandatory(name)) {
            cx.report.left_out(&node.origin, "it takes its value from the environment, where it is not set");
        } else if app.env.len() >= VARIABLES_MAX {
            cx.report
                .todo(&node.origin, format!("left out: an app can have at most {VARIABLES_MAX} variables"));
        } else if !is_word
            || !(1..=128).contains(&name.len())
            || name.starts_with(|c: char| c.is_ascii_digit())
        {
            cx.report.todo(
                &node.origin,
                "Muster does not accept this variable name; set it in a configuration file",
            );
        } else if value.len() > 32 * 1024 {
            cx.report.todo(&node.origin, "the value is longer than 32 KiB; pass it in a file");
        } else {
            app.env.push(Text::new(name, value, &node.origin));
        }
    }
    let origin = &service.peek("image").unwrap_or(service).origin;
    for (name, value) in known.defaults {
        let hosts = super::scan::hosts(name, value);
        let is_ours = hosts.iter().any(|host| cx.names.resolve(&value[host.name.clone()]).is_some());
        let has_url = app.variable(if name.starts_with("DB_") { "DB_URL" } else { "REDIS_URL" }).is_some()
            && name.contains("HOST");
        if is_ours && !has_url && app.variable(name).is_none() {
            app.env.push(Text::new(*name, *value, origin));
        }
    }
    for name in known.secrets {
        if app.variable(name).is_none() {
            app.env.push(Text::new(*name, "", origin));
        }
    }
}

/// Gives the container what it had under Compose, except where the file itself restricts it.
fn privileges(cx: &mut Context<'_>, service: &Node, known: &Known, app: &mut App) {
    let user = service.take("user").map(Node::text).map(|user| user.trim_matches(':').to_owned());
    let is_part = |part: &str| {
        let is_name = part.len() <= 32 && part.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
        (is_name || part.parse::<i32>().is_ok_and(|id| id >= 0))
            && part.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
    };
    let user = user.filter(|user| user.splitn(2, ':').all(is_part));
    if let Some(node) =
        service.peek("user").filter(|node| user.is_none() && !node.text().trim_matches(':').is_empty())
    {
        cx.report.todo(&node.origin, "not a user or USER:GROUP, so the image's user is used; correct `user`");
    }
    let is_root = user.as_ref().map(|user| matches!(user.split(':').next(), Some("root" | "0")));
    app.fields.push(match user {
        Some(user) if ["0", "0:0", "root:root"].contains(&user.as_str()) => {
            Field::new("user", Setting::text("root"))
        }
        Some(user) if user.parse::<u32>().is_ok_and(|id| id > 0) => {
            Field::new("user", Setting::bare(user.trim_start_matches('0')))
        }
        Some(user) => Field::new("user", Setting::text(user)),
        None => {
            Field::new("user", Setting::text("image")).comment("as under Compose; Muster's default is 10001")
        }
    });
    if !service.take("read_only").is_some_and(Node::is_true) {
        app.fields.push(
            Field::new("read_only", Setting::bare(false))
                .comment("as under Compose; remove it if the image allows"),
        );
    }
    let name = |node: &Node| node.text().to_ascii_uppercase().trim_start_matches("CAP_").to_owned();
    let dropped: Vec<String> = service.take_items("cap_drop").iter().map(name).collect();
    let added: Vec<String> = service.take_items("cap_add").iter().map(name).collect();
    for node in service
        .take_items("cap_add")
        .iter()
        .filter(|node| !ALLOWED_CAPABILITIES.contains(&name(node).as_str()))
    {
        cx.report.todo(
            &node.origin,
            format!("Muster cannot grant {}; check that the app works without it", name(node)),
        );
    }
    let has = |list: &[String], wanted: &str| list.iter().any(|one| one == wanted || one == "ALL");
    let may_be_root = is_root.unwrap_or(!known.unprivileged);
    // Caddy's executable carries this capability, and does not start without it.
    let is_default =
        |one: &str| may_be_root || one == "NET_BIND_SERVICE" && catalog::is_one_of(&app.image, &["caddy"]);
    let granted: Vec<&str> = ALLOWED_CAPABILITIES
        .into_iter()
        .filter(|one| has(&added, one) || is_default(one) && !has(&dropped, one))
        .collect();
    if !granted.is_empty() {
        let field = Field::new("cap_add", Setting::texts(granted));
        app.fields.push(if dropped.is_empty() && may_be_root {
            field.comment("Docker's defaults")
        } else {
            field
        });
    }
    for option in service.open_items("security_opt") {
        // Muster always sets this.
        if ["no-new-privileges", "no-new-privileges:true", "no-new-privileges=true"]
            .contains(&option.text().as_str())
        {
            option.consume();
        }
    }
}

fn process(cx: &mut Context<'_>, service: &Node, app: &mut App) {
    if let Some(directory) = service.take("working_dir") {
        app.fields.push(Field::new("working_dir", Setting::text(syntax::container_path(&directory.text()))));
    }
    if service.take("init").is_some_and(Node::is_true) {
        app.fields.push(Field::new("init", Setting::bare(true)));
    }
    if let Some(bytes) = size(cx, service.take("shm_size")) {
        app.fields
            .push(Field::new("shm_size", Setting::bare(Size(bytes.next_multiple_of(MIB).min(64 << 30)))));
    }
    let mut ulimits = Vec::new();
    for (name, node) in
        service.open_entries("ulimits").iter().filter(|(name, _)| ALLOWED_ULIMITS.contains(&name.as_str()))
    {
        let bound = |key| node.peek(key).unwrap_or(node).text().parse::<i64>().ok();
        let allowed = |limit: i64| {
            if name == "nofile" && !(0..=NOFILE_MAX).contains(&limit) { NOFILE_MAX } else { limit }
        };
        let bound = |key| bound(key).map(allowed).map(Setting::bare);
        if let (Some(soft), Some(hard)) = (bound("soft"), bound("hard")) {
            node.consume();
            ulimits.push((
                name.as_str(),
                if soft == hard { soft } else { Setting::map([("soft", soft), ("hard", hard)]) },
            ));
        }
    }
    app.fields.extend((!ulimits.is_empty()).then(|| Field::new("ulimits", Setting::map(ulimits))));
}

fn lifecycle(cx: &mut Context<'_>, service: &Node, app: &mut App) {
    let mut stop = Vec::new();
    if let Some(node) = service.take("stop_signal") {
        let signal = format!("SIG{}", node.text().to_ascii_uppercase().trim_start_matches("SIG"));
        match SIGNALS.contains(&signal.as_str()) {
            true => stop.push(("signal", Setting::text(signal))),
            false => cx.report.left_out(
                &node.origin,
                format!("the image's signal is sent; `stop.signal` can be {}", SIGNALS.join(", ")),
            ),
        }
    }
    stop.extend(span(cx, service.take("stop_grace_period")).map(|timeout| ("timeout", timeout)));
    app.fields.extend((!stop.is_empty()).then(|| Field::new("stop", Setting::map(stop))));
    let replicas =
        service.open("deploy").and_then(|deploy| deploy.take("replicas")).or_else(|| service.take("scale"));
    if let Some(node) = replicas {
        match node.text().parse() {
            Ok(count @ 1..=100) => app.replicas = count,
            _ => cx.report.changed(
                &node.origin,
                "one replica runs, since the range is 1 to 100; `muster service stop` stops it",
            ),
        }
        if app.replicas > 1 {
            cx.report.changed(&node.origin, "each replica runs on a host of its own");
        }
    }
}
