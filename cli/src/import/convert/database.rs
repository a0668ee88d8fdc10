//! Turns database containers into Muster's kinds.

use muster_model::image::reference::Reference;

use super::accounts::grant;
use super::{Context, catalog, image_of, resources, storage, values};
use crate::import::compose::input;
use crate::import::compose::node::Node;
use crate::import::compose::syntax::{self, MountKind};
use crate::import::marks;
use crate::import::model::{Database, Declared, Engine, Field, Platform, Setting};
use crate::import::report::Report;

const IMAGES: [(Engine, &[&str]); 5] = [
    (
        Engine::Postgres,
        &["library/postgres", "bitnami/postgresql", "bitnamilegacy/postgresql", "pgautoupgrade"],
    ),
    (Engine::Mariadb, &["mariadb", "mysql", "mysql-server"]),
    (Engine::Redis, &["redis", "valkey"]),
    (Engine::S3, &["minio"]),
    (Engine::Nats, &["nats"]),
];
/// Images of PostgreSQL with one extension, which Muster's image has too.
const WITH_EXTENSION: [(&str, &[&str]); 2] =
    [("vector", &["pgvector/pgvector", "ankane/pgvector"]), ("postgis", &["postgis/postgis"])];
/// Words in the names of images that are more than the plain server.
const EXTENDED: [&str; 9] =
    ["postgres", "postgis", "pgvect", "timescale", "supabase", "citus", "paradedb", "redis-stack", "percona"];
/// Extensions that init scripts commonly create, and that Muster's PostgreSQL has.
const EXTENSIONS: [&str; 14] = [
    "btree_gin",
    "btree_gist",
    "citext",
    "cube",
    "earthdistance",
    "fuzzystrmatch",
    "hstore",
    "intarray",
    "ltree",
    "pg_trgm",
    "pgcrypto",
    "tablefunc",
    "unaccent",
    "uuid-ossp",
];
const INIT_DIRECTORY: &str = "/docker-entrypoint-initdb.d";

/// The kind that replaces a container, if there is one.
pub fn engine_of(service: &Node, all: &[&Node], keep: bool, report: &mut Report) -> Option<Engine> {
    let image = image_of(service);
    let (origin, path) = (&service.peek("image")?.origin, Reference::parse(&image).path);
    let engine =
        IMAGES.iter().find(|(_, names)| catalog::is_one_of(&image, names)).map(|(engine, _)| *engine);
    let engine = engine.or_else(|| extension_of(&image).map(|_| Engine::Postgres));
    let words = values::words(service);
    // The same images also provide clients, as for backups.
    let servers = [
        "postgres",
        "mysqld",
        "mariadbd",
        "redis-server",
        "valkey-server",
        "minio",
        "nats-server",
        "/run.sh",
    ];
    let is_server = words.first().is_none_or(|first| first.starts_with('-') || first == "server")
        || words.iter().any(|word| servers.iter().any(|server| word.ends_with(server)))
            && !words.iter().any(|word| {
                ["psql", "pg_dump", "pg_isready", "mysql", "mysqldump", "redis-cli"].contains(&word.as_str())
            });
    let needs_mysql = all.iter().find(|other| catalog::of(&image_of(other)).needs_mysql);
    let reason = match (engine, needs_mysql) {
        _ if !is_server => return None,
        (None, _) if is_extended(&image) => "Muster's own server lacks what this image adds".to_owned(),
        (None, _) => return None,
        _ if keep => "you asked for that with --keep".to_owned(),
        _ if service.peek("build").is_some() => "its image is built from a Dockerfile".to_owned(),
        (Some(Engine::Mariadb), Some(app)) if !path.ends_with("mariadb") => {
            format!("`{}` supports only MySQL, and Muster has MariaDB", app.origin.service)
        }
        _ => return engine,
    };
    report.changed(origin, format!("stays an app, without replication or failover: {reason}"));
    None
}

fn extension_of(image: &str) -> Option<&'static str> {
    WITH_EXTENSION.iter().find(|(_, names)| catalog::is_one_of(image, names)).map(|(extension, _)| *extension)
}

fn is_extended(image: &str) -> bool {
    let path = Reference::parse(image).path;
    EXTENDED.iter().any(|word| path.contains(word)) && [5432, 3306, 6379].contains(&catalog::of(image).port)
}

/// The variables of a database container, taken as they are looked up.
struct Environment<'a, 'b> {
    cx: &'b mut Context<'a>,
    service: &'b Node,
    secrets: Vec<String>,
}

impl Environment<'_, '_> {
    /// The values of `PREFIX_NAME` or of its `_FILE` form, with marks.
    fn all(&mut self, prefixes: &[&str], names: &[&str]) -> Vec<String> {
        let mut values = Vec::new();
        let Some(variables) = self.service.open("environment") else { return values };
        for name in
            prefixes.iter().flat_map(|prefix| names.iter().map(move |name| format!("{prefix}_{name}")))
        {
            values.extend(variables.take(&name).and_then(Node::raw).map(str::to_owned));
            let Some(path) = variables.take(&format!("{name}_FILE")).map(Node::text) else { continue };
            for entry in self.service.open_items("secrets") {
                let file = storage::secret_file(self.cx, entry);
                if file.target == path {
                    self.secrets.extend(name.ends_with("PASSWORD").then_some(file.source));
                    values.extend(file.value.map(|value| value.trim_end_matches(['\r', '\n']).to_owned()));
                }
            }
        }
        values
    }

    fn first(&mut self, prefixes: &[&str], names: &[&str]) -> Option<String> {
        self.all(prefixes, names).iter().map(|value| marks::plain(value)).find(|value| !value.is_empty())
    }
}

pub fn read(cx: &mut Context<'_>, service: &Node, engine: Engine) -> Database {
    let mut database = Database {
        name: cx.names.of(&service.origin.service).unwrap_or_default().to_owned(),
        origin: service.origin.clone(),
        engine,
        declared: Declared::default(),
        owners: Default::default(),
        users: Default::default(),
        buckets: Default::default(),
        extensions: Default::default(),
        fields: mode(engine, cx.options.ha),
    };
    accounts(cx, service, &mut database);
    version(cx, service, &mut database);
    flags(cx, service, &mut database);
    volumes(cx, service, &mut database);
    database.fields.extend(resources::of_database(cx, service, engine));
    for port in service.take_items("ports") {
        let message =
            format!("the database is not published; reach it with `muster tunnel {}`", database.name);
        cx.report.left_out(&port.origin, message);
    }
    // Muster's kinds listen, restart and check their health without further settings.
    for key in ["expose", "restart"] {
        service.take(key);
    }
    if let Some(check) = service.take("healthcheck") {
        cx.report.changed(&check.origin, "replaced by Muster's own health checks");
    }
    for node in [
        "user",
        "init",
        "read_only",
        "tmpfs",
        "shm_size",
        "cap_add",
        "cap_drop",
        "ulimits",
        "entrypoint",
        "depends_on",
        "stop_signal",
        "stop_grace_period",
    ]
    .into_iter()
    .filter_map(|key| service.take(key))
    {
        cx.report.left_out(&node.origin, "Muster defines the containers of this kind");
    }
    let unread = service.open("environment").map(Node::unread).unwrap_or_default();
    for variable in unread {
        cx.report.left_out(
            &variable.consume().origin,
            "Muster configures the server itself; see the settings of this kind",
        );
    }
    database
}

fn mode(engine: Engine, ha: bool) -> Vec<Field> {
    let (key, single, redundant) = match engine {
        Engine::Postgres | Engine::Mariadb => ("mode", "single", "ha"),
        Engine::Redis => ("mode", "single", "replicated"),
        Engine::S3 => ("mode", "single", "distributed"),
        Engine::Nats => ("members", "1", "3"),
    };
    let field = Field::new(key, Setting::bare(if ha { redundant } else { single }));
    match (ha, engine) {
        (false, _) => vec![field.comment(format!("no failover; with three hosts, use {redundant}"))],
        // Apps share hosts with the primary, so a fenced failover needs `min_replicas`, and one replica more.
        (true, Engine::Redis) => vec![
            field,
            Field::new("failover", Setting::text("automatic")),
            Field::new("replicas", Setting::bare(2)),
            Field::new("min_replicas", Setting::bare(1)),
        ],
        (true, _) => vec![field],
    }
}

fn accounts(cx: &mut Context<'_>, service: &Node, database: &mut Database) {
    let (prefixes, superuser): (&[&str], _) = match database.engine {
        Engine::Postgres => (&["POSTGRES", "POSTGRESQL"], "postgres"),
        Engine::Mariadb => (&["MARIADB", "MYSQL"], "root"),
        Engine::Redis => (&["REDIS", "VALKEY"], super::accounts::REDIS_USER),
        Engine::S3 => (&["MINIO"], "minioadmin"),
        Engine::Nats => (&["NATS"], ""),
    };
    let mut variables = Environment { cx, service, secrets: Vec::new() };
    let user = variables.first(prefixes, &["USER", "USERNAME", "ROOT_USER", "ACCESS_KEY"]);
    let user = user.unwrap_or_else(|| superuser.to_owned());
    let name = variables.first(prefixes, &["DB", "DATABASE"]).unwrap_or_else(|| user.clone());
    let passwords = ["PASSWORD", "ROOT_PASSWORD", "NON_ROOT_PASSWORD", "POSTGRES_PASSWORD", "SECRET_KEY"];
    let mut passwords = variables.all(prefixes, &passwords);
    if passwords.is_empty() && database.engine == Engine::S3 {
        passwords.push(superuser.to_owned());
    }
    let port = variables.first(prefixes, &["PORT_NUMBER", "TCP_PORT"]).and_then(|port| port.parse().ok());
    let buckets = variables.first(prefixes, &["DEFAULT_BUCKETS"]).unwrap_or_default();
    database
        .buckets
        .extend(buckets.split([',', ';']).filter_map(|bucket| bucket_name(bucket.split(':').next()?)));
    let (password_secrets, port) = (variables.secrets, port.unwrap_or_else(|| database.engine.port()));
    database.declared = Declared { user, is_used: false, database: name, passwords, password_secrets, port };
}

pub fn bucket_name(text: &str) -> Option<String> {
    let is_valid =
        text.len() >= 3 && !text.starts_with("muster") && muster_model::ids::Name::new(text).is_ok();
    is_valid.then(|| text.to_owned())
}

fn version(cx: &mut Context<'_>, service: &Node, database: &mut Database) {
    let Some(node) = service.take("image") else { return };
    let image = image_of(service);
    let extension = extension_of(&image);
    // The default comes first.
    let (product, versions): (_, &[&str]) = match database.engine {
        Engine::Postgres if extension.is_some() => ("PostgreSQL", &["17", "18"]),
        Engine::Postgres => ("PostgreSQL", &["17", "15", "18"]),
        Engine::Mariadb => ("MariaDB", &["11.8", "10.11"]),
        Engine::Redis if image.contains("valkey") => {
            database.fields.push(Field::new("flavour", Setting::text("valkey")));
            ("Valkey", &["8.1"])
        }
        Engine::Redis => ("Redis", &["8.0", "7.0"]),
        Engine::S3 => ("MinIO", &[""]),
        Engine::Nats => ("NATS", &["2.9"]),
    };
    let tag = Reference::parse(&image).tag;
    // As in `17.2-alpine`, or pgvector's `0.8.0-pg17`.
    let tag = tag.split('-').find_map(|part| part.strip_prefix("pg")).or_else(|| tag.split('-').next());
    let tag = tag.unwrap_or_default();
    let same = versions.iter().find(|own| own.split('.').zip(tag.split('.')).all(|(own, tag)| own == tag));
    let own = *same.unwrap_or(&versions[0]);
    let is_same = own.is_empty() || same.is_some();
    if !matches!(database.engine, Engine::S3 | Engine::Nats) {
        let value = if own.contains('.') { Setting::text(own) } else { Setting::bare(own) };
        let field = Field::new("version", value);
        database.fields.insert(0, if own == "18" { field.comment("a preview".to_owned()) } else { field });
    }
    database.extensions.extend(extension.map(str::to_owned));
    let mut message =
        format!("becomes Muster's {}, with generated passwords", format!("{product} {own}").trim_end());
    if !is_same {
        let (written, service) = (image.split('@').next().unwrap_or_default(), &service.origin.service);
        message += &format!(". If the application needs {written}, import with `--keep {service}`");
    }
    cx.report.changed(&node.origin, message);
}

/// Carries over the few server options that are safe under replication, and names the others.
fn flags(cx: &mut Context<'_>, service: &Node, database: &mut Database) {
    let Some(node) = service.take("command") else { return };
    let words = values::words(service);
    let (mut parameters, mut others) = (Vec::<Field>::new(), Vec::new());
    for (index, word) in words.iter().enumerate() {
        let follows_c = index > 0 && words[index - 1] == "-c" && word.contains('=');
        if !follows_c && (!word.starts_with('-') || word == "-c") {
            continue;
        }
        let next = words.get(index + 1).filter(|next| !next.starts_with('-')).map_or("", String::as_str);
        let (flag, value) = word.split_once('=').unwrap_or((word, next));
        let name = flag.trim_start_matches('-').replace('-', "_");
        let is_word =
            !value.is_empty() && value.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
        let parameter = match (database.engine, name.as_str()) {
            (_, "requirepass" | "pass" | "auth") => {
                database.declared.passwords.push(value.to_owned());
                continue;
            }
            (Engine::Redis, "maxmemory_policy")
                if ["noeviction", "allkeys-lru", "allkeys-lfu", "volatile-lru", "volatile-ttl"]
                    .contains(&value) =>
            {
                database.fields.retain(|field| field.key != "eviction");
                database.fields.push(Field::new("eviction", Setting::text(value)));
                continue;
            }
            (_, "port" | "p") => {
                database.declared.port = value.parse().unwrap_or(database.declared.port);
                None
            }
            (Engine::Postgres | Engine::Mariadb, "max_connections") => {
                value.parse::<u32>().ok().filter(|count| (25..=10_000).contains(count)).map(Setting::bare)
            }
            (
                Engine::Mariadb,
                "character_set_server" | "collation_server" | "transaction_isolation" | "max_allowed_packet",
            ) => (is_word && !value.contains("_0900_")).then(|| Setting::text(value)),
            _ => None,
        };
        match parameter.filter(|_| !parameters.iter().any(|known| known.key == name)) {
            Some(value) => parameters.push(Field::new(&name, value)),
            None => others.push(flag.to_owned()),
        }
    }
    database
        .fields
        .extend((!parameters.is_empty()).then(|| Field::new("parameters", Setting::Map(parameters))));
    if !others.is_empty() {
        let remedy = if database.engine.is_sql() {
            "add what you need under `parameters`"
        } else {
            "see the settings of this kind"
        };
        cx.report.left_out(&node.origin, format!("server options {}: {remedy}", others.join(", ")));
    } else {
        cx.report.changed(&node.origin, "Muster starts the server with its own command");
    }
}

fn volumes(cx: &mut Context<'_>, service: &Node, database: &mut Database) {
    for node in service.take_items("volumes") {
        let mount = syntax::mount(node);
        let path = node.path(&marks::plain(&mount.source));
        if mount.target.starts_with(INIT_DIRECTORY) {
            let scripts = if mount.kind == MountKind::Bind {
                storage::files_below(&path).unwrap_or_default()
            } else {
                Vec::new()
            };
            let texts = scripts.iter().chain([&path]).filter_map(|script| input::read_text(script).ok());
            let created: Vec<String> = texts.flat_map(|text| extensions_in(&text)).collect();
            let (known, missing): (Vec<_>, Vec<_>) = created
                .into_iter()
                .partition(|name| EXTENSIONS.contains(&name.as_str()) || database.extensions.contains(name));
            database.extensions.extend(known.into_iter().filter(|_| database.engine == Engine::Postgres));
            let mut message = format!(
                "init scripts are not run. The users and databases that the apps name are created; run anything else once, through `muster tunnel {}`",
                database.name
            );
            if !missing.is_empty() {
                message += &format!(
                    ". Check that Muster has these extensions, and list them under `extensions`: {}",
                    missing.join(", ")
                );
            }
            cx.report.todo(&node.origin, message);
        } else if mount.target.contains("conf")
            || mount.target.starts_with("/etc/")
            || mount.target.ends_with(".cnf")
        {
            cx.report.left_out(
                &node.origin,
                "the server reads no files of yours; move settings to the fields of this kind",
            );
        } else {
            let remedy =
                if database.engine.is_sql() { "; dump it and restore it into the new database" } else { "" };
            cx.report.changed(
                &node.origin,
                format!("Muster manages the storage, and existing data is not copied{remedy}"),
            );
        }
    }
}

fn extensions_in(script: &str) -> Vec<String> {
    let script = script.to_ascii_lowercase();
    let name = |rest: &str| {
        let word = rest.split_whitespace().find(|word| !["if", "not", "exists"].contains(word))?;
        Some(word.trim_matches(|c: char| !c.is_ascii_alphanumeric()).to_owned())
    };
    script.split("create extension").skip(1).filter_map(name).collect()
}

fn is_setup(service: &Node) -> bool {
    catalog::is_one_of(&image_of(service), &["minio/mc", "minio-client"])
}

/// Whether this container only creates buckets, which the spec declares instead.
pub fn absorb_setup(cx: &mut Context<'_>, service: &Node, all: &[&Node]) -> bool {
    let is_replaced = |other: &&Node| {
        catalog::is_one_of(&image_of(other), &["minio"]) && !cx.options.keep.contains(&other.origin.service)
    };
    let absorbed = is_setup(service)
        && all.iter().any(is_replaced)
        && values::words(service).iter().any(|word| word == "mb");
    if absorbed {
        let message = "the buckets that it creates are declared on the s3 service; declare its users and policies there too";
        cx.report.left_out(&service.consume().origin, message);
    }
    absorbed
}

/// Adds what the containers declared and no application has claimed.
pub fn finish(cx: &mut Context<'_>, platform: &mut Platform) {
    let setups = cx.project.root.peek_entries("services").iter().filter(|(_, service)| is_setup(service));
    let mut buckets = Vec::new();
    for words in setups.map(|(_, service)| values::words(service)) {
        let commands = words.split(|word| word == "mb").skip(1);
        let paths =
            commands.filter_map(|rest| rest.iter().find(|word| !word.starts_with('-'))?.split_once('/'));
        buckets.extend(paths.filter_map(|(_, bucket)| bucket_name(bucket.trim_end_matches([';', '/']))));
    }
    for database in &mut platform.databases {
        database.buckets.extend(buckets.iter().cloned());
        let is_named = database.declared.database != "postgres" && database.declared.database != "root";
        if database.engine.is_sql() && is_named || database.users.is_empty() {
            let first = database.owners.first().map(|(_, owner)| owner.clone());
            grant(database, None, None, first.as_deref());
        }
        if database.engine == Engine::Redis {
            cx.report.changed(&database.origin, "clients need a password and cannot run CONFIG; to allow FLUSHDB or FLUSHALL, add it to the user's `commands`");
        }
        if !platform.apps.is_empty() && platform.apps.iter().all(|app| app.used(&database.name).is_none()) {
            let message = "no service refers to it. If an app has this host name built in, give it `uses`, the network and the login";
            cx.report.todo(&database.origin, message);
        }
    }
}
