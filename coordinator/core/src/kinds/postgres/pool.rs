//! The `pool` setting: a PgBouncer child service, and its address.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;
use serde_json::{Value, json};

use super::settings::{Mode, Settings};
use crate::kind::connection::{Connection, Login, ServiceAddress};
use crate::kind::settings::Fields;
use crate::kind::{Child, Peer, parts};
use crate::kinds::pgbouncer::{self, Pool};
use crate::state::ChildOrder;

/// The child's role.
pub const ROLE: &str = "pool";
/// Server connections that are left for Muster's own users.
const RESERVED_CONNECTIONS: u64 = 10;

fn poolers(mode: Mode) -> u64 {
    if mode == Mode::Ha { 2 } else { 1 }
}

fn available(parameters: &BTreeMap<String, Value>) -> u64 {
    let connections = parameters.get("max_connections").and_then(parts::count).unwrap_or(100);
    connections.saturating_sub(RESERVED_CONNECTIONS)
}

/// Reads the setting.
pub fn read(fields: &mut Fields<'_>, mode: Mode, parameters: &BTreeMap<String, Value>) -> Option<Pool> {
    let help = "use true, or `{mode: transaction, size: 20, max_clients: 1000}`";
    let most = (available(parameters) / poolers(mode)).max(1);
    let read = |fields: &mut Fields<'_>| {
        let pool = Pool::read(fields, most.min(20));
        if pool.size > most {
            let message =
                format!("{} server connections do not fit `max_connections`", pool.size * poolers(mode));
            fields.problem("size", message, format!("use {most} or less, or increase `max_connections`"));
        }
        pool
    };
    if fields.peek(ROLE).is_some_and(Value::is_boolean) {
        let wanted: bool = fields.get(ROLE, help)?;
        return wanted.then(|| read(&mut Fields::new(&serde_json::Map::new())));
    }
    let pool = fields.section(ROLE, help, |fields| Some(read(fields)));
    fields.also_boolean(ROLE);
    pool
}

/// The poolers, if the service has a pool.
pub fn child(name: &Name, spec: &ServiceSpec, settings: &Settings) -> Option<Child> {
    let pool = settings.pool.as_ref()?;
    let own = json!({
        "server": name,
        "network": settings.network,
        "replicas": poolers(settings.mode),
        "tls": settings.tls,
        "users": settings.users,
        "image": pool.image,
        "mode": pool.mode,
        "size": pool.size,
        "max_clients": pool.max_clients,
    });
    let spec = ServiceSpec {
        kind: parts::known_name("pgbouncer"),
        place: spec.place.clone(),
        survive: None,
        resources: Default::default(),
        update: spec.update.clone(),
        replace_after: None,
        renamed_from: None,
        backup: None,
        settings: own.as_object().cloned().unwrap_or_default().into(),
        routes: Vec::new(),
    };
    Some(Child { role: parts::known_name(ROLE), spec, order: ChildOrder::AfterOwner })
}

/// The pool's port at the service's name.
pub fn address(
    name: &Name,
    settings: &Settings,
    children: &BTreeMap<Name, Vec<Peer>>,
) -> Option<ServiceAddress> {
    settings.pool.as_ref()?;
    let poolers = children.get(&parts::known_name(ROLE)).map_or(&[][..], Vec::as_slice);
    Some(ServiceAddress::new(name, &settings.network, vec![(pgbouncer::PORT, pgbouncer::PORT)], poolers))
}

/// Adds the pool's parts to a connection by the service's name. `rest` follows the port in the URL.
pub fn with_parts(connection: Connection, settings: &Settings, login: &Login<'_>, rest: &str) -> Connection {
    if settings.pool.is_none() || login.read_host.is_none() {
        return connection;
    }
    let url = login.url("postgresql", login.host, pgbouncer::PORT, rest);
    connection.with("pool-url", url).with("pool-port", pgbouncer::PORT)
}

/// What `plan` says if the pools of all users together can take more connections than the server has.
pub fn remark(name: &Name, settings: &Settings) -> Option<String> {
    let most = settings.pool.as_ref()?.size * poolers(settings.mode) * settings.users.len() as u64;
    (most > available(&settings.parameters)).then(|| {
        format!(
            "{name}: the pools of all users can open {most} server connections, more than `max_connections` allows; \
             lower `pool.size` if all users are busy at once"
        )
    })
}
