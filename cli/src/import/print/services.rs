//! The fields of each service, in the order in which they are printed.

use muster_model::spec::Size;

use crate::import::model::{
    App, Check, Database, Engine, Field, Platform, Port, Probe, Route, SecretFile, Setting, Text, Use, Volume,
};

pub struct Service {
    pub name: String,
    /// The Compose services whose notes stand above it.
    pub sources: Vec<String>,
    pub fields: Vec<Field>,
}

pub fn all(platform: &Platform) -> Vec<Service> {
    let kind = |kind| Field::new("kind", Setting::text(kind));
    let gateway = platform.gateway.iter().map(|gateway| Service {
        name: gateway.name.clone(),
        sources: gateway.replaces.clone(),
        fields: [vec![kind("gateway")], gateway.fields.clone()].concat(),
    });
    let databases = platform.databases.iter().map(|one| Service {
        name: one.name.clone(),
        sources: vec![one.origin.service.clone()],
        fields: [vec![kind(one.engine.kind())], one.fields.clone(), accounts(one)].concat(),
    });
    let apps = platform.apps.iter().map(|one| Service {
        name: one.name.clone(),
        sources: std::iter::once(one).chain(&one.jobs).map(|app| app.origin.service.clone()).collect(),
        fields: [vec![kind("app")], app(one, platform)].concat(),
    });
    gateway.chain(databases).chain(apps).collect()
}

fn list(key: &str, items: impl IntoIterator<Item = Setting>) -> Option<Field> {
    let items: Vec<Setting> = items.into_iter().collect();
    (!items.is_empty()).then(|| Field::new(key, Setting::List(items)))
}

/// A mapping of the entries that have a value.
fn some<const N: usize>(entries: [(&str, Option<Setting>); N]) -> Setting {
    Setting::map(entries.into_iter().filter_map(|(key, value)| Some((key, value?))))
}

fn accounts(database: &Database) -> Vec<Field> {
    let named = |name: &String| Setting::map([("name", Setting::text(name))]);
    let user = |(name, createdb): (&String, &bool)| {
        some([("name", Some(Setting::text(name))), ("createdb", createdb.then(|| Setting::bare(true)))])
    };
    let owned = |(name, owner): &(String, String)| {
        Setting::map([("name", Setting::text(name)), ("owner", Setting::text(owner))])
    };
    let extensions = database.owners.iter().flat_map(|(within, _)| {
        let extension = move |name: &String| {
            Setting::map([("name", Setting::text(name)), ("database", Setting::text(within))])
        };
        database.extensions.iter().map(extension)
    });
    let users = list("users", database.users.iter().map(user))
        .map(|field| field.comment(format!("passwords are generated: muster conn {}", database.name)));
    let rest = [
        list("databases", database.owners.iter().map(owned)),
        list("extensions", extensions),
        list("buckets", database.buckets.iter().filter(|_| database.engine == Engine::S3).map(named)),
    ];
    users.into_iter().chain(rest.into_iter().flatten()).collect()
}

fn arguments(texts: &[Text]) -> Setting {
    Setting::texts(texts.iter().map(|text| &text.value))
}

/// What an application and a job have in common.
fn program(app: &App) -> [Option<Field>; 4] {
    // Compose pulls before it builds, which matters only for a name that can be in a registry.
    let has_image = !app.image.is_empty() && (app.build.is_none() || app.image.contains('/'));
    [
        app.build.clone().map(|build| Field::new("build", build)),
        has_image.then(|| Field::new("image", Setting::text(&app.image))),
        app.entrypoint.as_ref().map(|argv| Field::new("entrypoint", arguments(argv))),
        (!app.command.is_empty()).then(|| Field::new("command", arguments(&app.command))),
    ]
}

fn env(app: &App) -> Option<Field> {
    let variables = app.env.iter().map(|text| (text.name.as_str(), Setting::Template(text.value.clone())));
    (!app.env.is_empty()).then(|| Field::new("env", Setting::map(variables)))
}

fn app(app: &App, platform: &Platform) -> Vec<Field> {
    let files = app.files.iter().map(|file| {
        let content = Setting::Template(file.text.value.clone());
        some([
            ("path", Some(Setting::text(&file.text.name))),
            ("mode", file.mode.map(mode)),
            ("content", Some(content)),
        ])
    });
    let tmpfs = app.tmpfs.iter().map(|(path, size)| match size {
        Some(size) => Setting::map([("path", Setting::text(path)), ("size", Setting::bare(Size(*size)))]),
        None => Setting::text(path),
    });
    let jobs = app.jobs.iter().map(|job| {
        let run = Some(Field::new("run", Setting::text("before-rollout")));
        let fields = std::iter::once(run)
            .chain(program(job))
            .chain([env(job)])
            .flatten()
            .chain(job.fields.iter().cloned());
        (job.name.as_str(), Setting::Map(fields.collect()))
    });
    let middle = [
        (app.replicas > 1).then(|| Field::new("replicas", Setting::bare(app.replicas))),
        networks(app, platform),
        list("uses", app.uses.iter().map(used)),
        list("depends_on", app.depends_on.iter().map(Setting::text)),
        env(app),
        list("secrets", app.secrets.iter().map(secret)),
        list("ports", app.ports.iter().map(port)),
        list("routes", app.routes.iter().map(route)),
        app.probe.as_ref().map(probe),
        list("volumes", app.volumes.iter().map(volume)),
        list("tmpfs", tmpfs),
    ];
    let last = [(!app.jobs.is_empty()).then(|| Field::new("jobs", Setting::map(jobs))), list("files", files)];
    program(app)
        .into_iter()
        .chain(middle)
        .chain(app.fields.iter().cloned().map(Some))
        .chain(last)
        .flatten()
        .collect()
}

fn networks(app: &App, platform: &Platform) -> Option<Field> {
    let home = |app: &App| if app.isolated { "dbnet" } else { "proxy" };
    let mut networks = vec![home(app)];
    for used in &app.uses {
        let database =
            platform.databases.iter().find(|one| one.name == used.service).map(|one| one.engine.network());
        let other = platform.apps.iter().find(|one| one.name == used.service).map(home);
        // An isolated application reaches the others in its own network, which they join.
        let network = database.or_else(|| other.filter(|_| !app.isolated));
        networks.extend(network.filter(|network| !networks.contains(network)));
    }
    let is_called = platform.apps.iter().any(|other| other.isolated && other.used(&app.name).is_some());
    if is_called && !networks.contains(&"dbnet") {
        networks.push("dbnet");
    }
    let field = (networks != ["proxy"]).then(|| Field::new("networks", Setting::texts(networks)))?;
    Some(if app.isolated { field.comment("add proxy for access to the internet") } else { field })
}

fn mode(mode: u32) -> Setting {
    Setting::text(format!("{mode:04o}"))
}

fn used(used: &Use) -> Setting {
    if used.user.is_none() {
        return Setting::text(&used.service);
    }
    let text = |value: &Option<String>| value.as_ref().map(Setting::text);
    some([
        ("service", Some(Setting::text(&used.service))),
        ("user", text(&used.user)),
        ("database", text(&used.database)),
    ])
}

fn secret(file: &SecretFile) -> Setting {
    let target =
        (file.target != format!("/run/secrets/{}", file.source)).then(|| Setting::text(&file.target));
    if target.is_none() && file.mode.is_none() {
        return Setting::text(&file.source);
    }
    some([("source", Some(Setting::text(&file.source))), ("target", target), ("mode", file.mode.map(mode))])
}

fn port(port: &Port) -> Setting {
    some([
        ("port", Some(Setting::bare(port.port))),
        ("protocol", port.udp.then(|| Setting::text("udp"))),
        ("audience", port.publish.map(|_| Setting::text("public"))),
        ("publish", port.publish.map(|address| Setting::text(address.to_string()))),
    ])
}

fn route(route: &Route) -> Setting {
    let own = [
        Some(Field::new("host", Setting::text(&route.host))),
        Some(Field::new("port", Setting::bare(route.port))),
        route.path.as_ref().map(|path| Field::new("path", Setting::text(path))),
        route.plain_http.then(|| Field::new("redirect_https", Setting::bare(false))),
    ];
    Setting::Map(own.into_iter().flatten().chain(route.fields.iter().cloned()).collect())
}

fn probe(probe: &Probe) -> Field {
    let check = match &probe.check {
        Check::Tcp { port } => Field::new("tcp", Setting::map([("port", Setting::bare(port))])),
        Check::Exec(argv) => Field::new("exec", Setting::map([("argv", arguments(argv))])),
    };
    let field = Field::new("probe", Setting::Map([vec![check], probe.timing.clone()].concat()));
    Field { comment: probe.comment.map(str::to_owned), ..field }
}

fn volume(volume: &Volume) -> Setting {
    some([
        ("name", Some(Setting::text(&volume.name))),
        ("path", Some(Setting::text(&volume.path))),
        ("from", volume.from.as_ref().map(Setting::text)),
        ("nocopy", (volume.seeded && volume.from.is_none()).then(|| Setting::bare(false))),
        ("read_only", volume.read_only.then(|| Setting::bare(true))),
    ])
}
