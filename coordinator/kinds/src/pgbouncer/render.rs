//! A pooler's container: configuration, passwords, health check and actions.

use std::collections::BTreeMap;

use muster_model::network::Audience;
use muster_model::plan::{
    Act, ActionSpec, Ask, FileSpec, Limits, OnChange, Rendered, SqlAsk, SqlEngine, StopSpec, UserIds,
};
use muster_model::spec::ServiceSpec;

use super::{PAUSE_LIMIT_SECONDS, PORT, PoolMode, Settings};
use crate::kind::tls::{self, Tls};
use crate::kind::{RenderContext, connection, parts};

const TEMPLATE: &str = include_str!("pgbouncer.ini");
/// The user of the admin console. It has the password of the owner's health checks.
pub const ADMIN: &str = "muster_admin";
/// The health check.
pub const ALIVE: &str = "alive";
const TIMER: &str = "/muster/pause-timer.pl";
/// The memory of one client with TLS, in bytes.
const CLIENT_BYTES: u64 = 64 * 1_024;
/// Startup parameters that drivers send and that PgBouncer cannot apply.
const IGNORED: &str = "extra_float_digits, sslrootcert, statement_timeout, lock_timeout, \
                       idle_in_transaction_session_timeout, client_min_messages, jit";
/// PgBouncer can apply only parameters that the server reports to clients.
const TRACKED: &str = "IntervalStyle, default_transaction_read_only";

pub fn limits(spec: &ServiceSpec, settings: &Settings) -> Limits {
    // Rounded up, so that most changes of `max_clients` need only a reload.
    let memory_bytes =
        (64 * parts::MIB + settings.pool.max_clients * CLIENT_BYTES).next_multiple_of(128 * parts::MIB);
    parts::limits(spec, &Limits { memory_bytes, cpu_millis: 0, pids: 100, shm_bytes: 16 * parts::MIB })
}

pub fn render(context: &RenderContext<'_>, settings: &Settings) -> Rendered {
    // PgBouncer does not raise its own limit of open files.
    let start = format!(
        "perl {TIMER} /tmp/.s.PGSQL.{PORT} {PAUSE_LIMIT_SECONDS} & \
         ulimit -n \"$(ulimit -Hn)\"; exec /usr/sbin/pgbouncer /muster/pgbouncer.ini"
    );
    let reload =
        ActionSpec { guard: None, run: Act::Signal { signal: "SIGHUP".to_owned() }, timeout_ms: 5_000 };
    let console = SqlAsk {
        engine: SqlEngine::Postgres,
        port: PORT,
        user: ADMIN.to_owned(),
        secret: admin_secret(settings),
        database: "pgbouncer".to_owned(),
        statement: "SHOW VERSION".to_owned(),
    };
    Rendered {
        image: settings.pool.image.clone(),
        content: None,
        command: ["/bin/sh", "-c", &start].map(str::to_owned).to_vec(),
        first_command: None,
        env: BTreeMap::new(),
        user: UserIds { uid: 5432, gid: 5432 },
        files: files(context, settings),
        volumes: Vec::new(),
        tmpfs: Vec::new(),
        limits: limits(context.spec, settings),
        capabilities: Vec::new(),
        // SIGINT lets open transactions finish. SIGTERM would wait for every client to disconnect.
        stop: StopSpec { signal: "SIGINT".to_owned(), timeout_ms: 10_000 },
        ports: vec![parts::port(PORT, Audience::Network)],
        probes: vec![parts::probe(ALIVE, 2_000, 2_000, Ask::Sql(console))],
        actions: BTreeMap::from([("reload".to_owned(), reload)]),
        release: None,
        system_id: None,
        options: Default::default(),
    }
}

fn admin_secret(settings: &Settings) -> String {
    format!("{}/probe", settings.server)
}

fn files(context: &RenderContext<'_>, settings: &Settings) -> Vec<FileSpec> {
    let reload = || OnChange::Reload("reload".to_owned());
    // Passwords, not the server's SCRAM verifiers: those get a new salt at every failover.
    let mut users = vec![format!("\"{ADMIN}\" \"${{secret:{}}}\"\n", admin_secret(settings))];
    let login = |user: &String| format!("\"{user}\" \"{}\"\n", connection::password(&settings.server, user));
    users.extend(settings.users.iter().map(login));
    let clients = if settings.tls == Tls::Required { "hostssl" } else { "host" };
    let hba = format!(
        "host pgbouncer {ADMIN} 0.0.0.0/0 scram-sha-256\nhost all {ADMIN} 0.0.0.0/0 reject\n\
         {clients} all all 0.0.0.0/0 scram-sha-256\n"
    );
    let mut files = vec![
        parts::file("/muster/pgbouncer.ini", config(context, settings), 0o444, reload()),
        parts::file("/muster/hba.conf", hba, 0o444, reload()),
        parts::file(super::USERS_FILE, users.concat(), 0o400, reload()),
        parts::file(TIMER, include_str!("pause-timer.pl").to_owned(), 0o444, OnChange::Restart),
        // The owner's name is added to the hosts file of a member that has `/muster/names`.
        parts::file("/etc/hosts", "127.0.0.1 localhost\n".to_owned(), 0o444, OnChange::None),
        parts::file("/muster/names", "/etc/hosts\n".to_owned(), 0o444, OnChange::Restart),
    ];
    if settings.tls != Tls::None {
        files.push(tls::file(&settings.server, "reload"));
        files.extend(tls::ca_file(&files, reload()));
    }
    files
}

fn config(context: &RenderContext<'_>, settings: &Settings) -> String {
    let (file, ca) = (tls::FILE, tls::CA_FILE);
    let tls = match settings.tls {
        Tls::None => "server_tls_sslmode = disable".to_owned(),
        // hba.conf enforces `tls: required`, except for the health check.
        Tls::Optional | Tls::Required => format!(
            "client_tls_sslmode = allow\nclient_tls_cert_file = {file}\nclient_tls_key_file = {file}\n\
             client_tls_ca_file = {ca}\nserver_tls_sslmode = verify-full\nserver_tls_ca_file = {ca}"
        ),
    };
    let mode = match settings.pool.mode {
        PoolMode::Transaction => "transaction",
        PoolMode::Session => "session",
    };
    // If the server does not report it, a tracked `search_path` is ignored, and queries would use the wrong schema.
    let server = context.owner.map(|(_, spec, _)| spec);
    let search_path =
        if server.is_some_and(crate::postgres::reports_search_path) { ", search_path" } else { "" };
    let ignored: Vec<&str> =
        std::iter::once(IGNORED).chain(settings.pool.ignore_parameters.iter().map(String::as_str)).collect();
    TEMPLATE
        .replace("@IGNORED@", &ignored.join(", "))
        .replace("@TRACKED@", &format!("{TRACKED}{search_path}"))
        .replace("@SERVER@", settings.server.as_str())
        .replace("@MODE@", mode)
        .replace("@SIZE@", &settings.pool.size.to_string())
        .replace("@CLIENTS@", &settings.pool.max_clients.to_string())
        .replace("@TLS@", &tls)
}
