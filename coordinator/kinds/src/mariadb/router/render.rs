//! Renders a router's container and configuration, from one template per router.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use muster_model::ids::Name;
use muster_model::network::Audience;
use muster_model::plan::{Ask, FileSpec, Limits, OnChange, Rendered, StopSpec, TmpfsSpec, UserIds};

use super::choice::Router;
use super::{Settings, admin_secret};
use crate::kind::correction::{Part, Severity};
use crate::kind::{Correction, Peer, RenderContext, parts};
use crate::mariadb::render::secret;
use crate::mariadb::settings::Settings as Owner;
use crate::mariadb::{MONITOR, PORT, READ_PORT};

const PROXYSQL: &str = include_str!("proxysql.cnf");
const RULES_BY_PORT: &str = include_str!("rules-by-port.cnf");
const RULES_SPLIT: &str = include_str!("rules-split.cnf");
const MAXSCALE: &str = include_str!("maxscale.cnf");
/// The weight of the first member. Each further member gets one less.
const WEIGHT: u32 = 1_000;
/// An arbitrary user, as which the operator's image must be able to run.
const USER: UserIds = UserIds { uid: 5000, gid: 5000 };

const PROXYSQL_FILE: &str = "/muster/proxysql.cnf";
/// The first stable release of each series, as it announces itself. Before 11, MariaDB adds a prefix that drivers expect.
const VERSION_10: &str = "    server_version=\"5.5.5-10.11.2-MariaDB\"\n";
const VERSION_11: &str = "    server_version=\"11.8.2-MariaDB\"\n";

/// Drivers choose their SQL dialect by the announced version.
pub const SERVER_VERSION: Correction = Correction {
    code: "proxysql-server-version",
    summary: "ProxySQL announces MariaDB to clients instead of MySQL",
    severity: Severity::Normal,
    is_in: |rendered| rendered.files.iter().any(|file| file.content.contains("server_version=")),
    parts: &[
        Part::Text { path: PROXYSQL_FILE, old: "", new: VERSION_10 },
        Part::Text { path: PROXYSQL_FILE, old: "", new: VERSION_11 },
    ],
};

pub const LIMITS: Limits =
    Limits { memory_bytes: 256 * parts::MIB, cpu_millis: 0, pids: 200, shm_bytes: 16 * parts::MIB };

/// The `mariadb` service behind the router.
struct Target<'a> {
    service: &'a Name,
    settings: &'a Owner,
    members: &'a [Peer],
}

pub fn render(context: &RenderContext<'_>, router: Router, settings: &Settings) -> Rendered {
    let (at, command): (&str, &[&str]) = match router {
        Router::Maxscale => {
            ("/run/maxscale", &["maxscale", "--nodaemon", "--log=stdout", "--config=/muster/maxscale.cnf"])
        }
        Router::Proxysql | Router::Haproxy => {
            ("/run/proxysql", &["proxysql", "-f", "--initial", "-D", "/run/proxysql", "-c", PROXYSQL_FILE])
        }
    };
    Rendered {
        image: settings.image.clone(),
        content: None,
        command: command.iter().map(|word| (*word).to_owned()).collect(),
        first_command: None,
        env: BTreeMap::new(),
        user: USER,
        files: file(context, router).into_iter().collect(),
        volumes: Vec::new(),
        tmpfs: vec![TmpfsSpec { path: at.to_owned(), bytes: 64 * parts::MIB }],
        limits: parts::limits(context.spec, &LIMITS),
        capabilities: Vec::new(),
        stop: StopSpec { signal: "SIGTERM".to_owned(), timeout_ms: 10_000 },
        ports: [PORT, READ_PORT].map(|port| parts::port(port, Audience::Network)).to_vec(),
        probes: vec![parts::probe("alive", 1_000, 1_000, Ask::Tcp { port: PORT })],
        actions: BTreeMap::new(),
        release: None,
        system_id: None,
        options: Default::default(),
    }
}

/// The configuration file, if the router has an owner. There is no reload command, so a change re-creates the
/// container.
fn file(context: &RenderContext<'_>, router: Router) -> Option<FileSpec> {
    let (service, spec, members) = context.owner?;
    let target = Target { service, settings: Owner::of(spec), members };
    let (path, content) = match router {
        Router::Maxscale => ("/muster/maxscale.cnf", maxscale(&target)),
        Router::Proxysql | Router::Haproxy => {
            (PROXYSQL_FILE, proxysql(&target).replace("@ADMIN@", &of(&admin_secret(context.service))))
        }
    };
    let content = content
        .replace("@SERVICE@", service.as_str())
        .replace("@WRITE@", &PORT.to_string())
        .replace("@READ@", &READ_PORT.to_string())
        .replace("@MONITOR@", MONITOR)
        .replace("@PASSWORD@", &of(&secret(service, "monitor")));
    Some(parts::file(path, content, 0o400, OnChange::Restart))
}

/// The placeholder that the agent replaces with the secret's value.
fn of(secret: &str) -> String {
    format!("${{secret:{secret}}}")
}

impl Target<'_> {
    fn servers(&self) -> impl Iterator<Item = (String, String)> + '_ {
        self.members.iter().map(|peer| {
            let name = parts::member_name(self.service, peer.slot, peer.member);
            (name, parts::address(peer, &self.settings.network).to_string())
        })
    }
}

fn proxysql(target: &Target<'_>) -> String {
    let server = |((name, address), weight): ((String, String), u32)| {
        format!(
            "    {{ address=\"{address}\", port={PORT}, hostgroup=10, weight={weight}, comment=\"{name}\" }}"
        )
    };
    let weights = (1..=WEIGHT).rev();
    let servers: Vec<String> = target.servers().zip(weights).map(server).collect();
    let user = |user: &String| {
        let password = of(&secret(target.service, &format!("user-{user}")));
        format!(
            "    {{ username=\"{user}\", password=\"{password}\", default_hostgroup=10, transaction_persistent=1, active=1 }}"
        )
    };
    let users: Vec<String> = target.settings.users.iter().map(user).collect();
    // `writer_is_also_reader`: 1 makes every member a reader, 2 all but the writer.
    let (readers, rules) =
        if target.settings.read_write_split { ("2", RULES_SPLIT) } else { ("1", RULES_BY_PORT) };
    let is_10 = target.settings.engine.version.is_none_or(|version| version.name == "10.11");
    PROXYSQL
        .replace("@VERSION@", if is_10 { VERSION_10 } else { VERSION_11 })
        .replace("@READERS@", readers)
        .replace("@RULES@", rules)
        .replace("@SERVERS@", &servers.join(",\n"))
        .replace("@USERS@", &users.join(",\n"))
}

fn maxscale(target: &Target<'_>) -> String {
    let mut servers = String::new();
    for (name, address) in target.servers() {
        let _ = write!(servers, "\n[{name}]\ntype=server\naddress={address}\nport={PORT}\n");
    }
    let names: Vec<String> = target.servers().map(|(name, _)| name).collect();
    MAXSCALE.replace("@SERVERS@", &servers).replace("@NAMES@", &names.join(","))
}
