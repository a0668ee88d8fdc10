//! The `pool` setting: a PgBouncer child service, and its address.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;
use muster_state::state::ChildOrder;
use serde_json::{Value, json};

use super::settings::{Mode, Settings};
use crate::kind::connection::{Connection, Login, ServiceAddress};
use crate::kind::settings::Fields;
use crate::kind::{Child, Peer, parts};
use crate::pgbouncer::{self, Pool};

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
    let mut own = json!({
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
    if !pool.ignore_parameters.is_empty() {
        own["ignore_parameters"] = json!(pool.ignore_parameters);
    }
    let spec = ServiceSpec {
        kind: parts::known_name("pgbouncer"),
        place: spec.place.clone(),
        survive: None,
        resources: Default::default(),
        update: spec.update.clone(),
        replace_after: None,
        auto_repair: None,
        renamed_from: None,
        corrections: Default::default(),
        backup: None,
        settings: own.as_object().cloned().unwrap_or_default().into(),
        routes: Vec::new(),
    };
    Some(Child { role: parts::known_name(ROLE), spec, order: ChildOrder::AfterOwner })
}

/// Whether the server reports changes of `search_path` to its clients.
pub fn reports_search_path(spec: &ServiceSpec) -> bool {
    Settings::of(spec).engine.version.is_some_and(|it| it.name.parse::<u32>().is_ok_and(|major| major >= 18))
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

#[cfg(test)]
mod tests {
    use super::super::Postgres;
    use muster_model::plan::{Act, Task, TaskKind};

    use super::*;
    use crate::golden::{facts, member, name, spec};
    use crate::kind::Failover;
    use crate::kind::MemberFacts;

    /// The switchover of a service with these settings, whose poolers have this readiness.
    fn switchover(settings: &str, poolers: [bool; 2]) -> Task {
        let at = |subnet: u8, slot: u8, role: &str, ready: bool| MemberFacts {
            addresses: BTreeMap::from([(name("dbnet"), [10, 0, subnet, slot].into())]),
            ..member(slot.into(), role, ready)
        };
        let (db, spec) = (name("db"), spec(&format!(r#"{{"kind":"postgres"{settings}}}"#)));
        let mut service = facts(&db, &spec, vec![at(1, 1, "leader", true), at(1, 2, "sync_standby", true)]);
        for (role, subnet, [first, second]) in [("proxy", 2, [false, true]), (ROLE, 3, poolers)] {
            let members = vec![at(subnet, 1, "", first), at(subnet, 2, "", second)];
            service.children.insert(name(role), facts(&db, &spec, members));
        }
        Failover::switchover(&Postgres, &service, None).unwrap()
    }

    fn plan(task: &Task) -> Value {
        let TaskKind::Exec { argv } = &task.what else { panic!("no script: {task:?}") };
        serde_json::from_str(&argv[3]).unwrap()
    }

    #[test]
    fn a_switchover_pauses_the_ready_poolers_under_the_same_guard() {
        let (plain, pooled) = (switchover("", [true, true]), switchover(r#","pool":true"#, [true, false]));
        assert!(matches!(plain.what, TaskKind::Act { act: Act::Http(_) }));
        assert_eq!((pooled.member, &pooled.guard), (plain.member, &plain.guard));
        let plan = plan(&pooled);
        assert_eq!(plan["poolers"], json!(["10.0.3.1:6432"]));
        assert_eq!(plan["proxies"], json!(["10.0.2.2:5000"]));
        assert_eq!(plan["candidate"], "10.0.1.2:5432");
        assert_eq!(switchover(r#","pool":true"#, [false, false]).what, plain.what);
    }

    #[test]
    fn a_switchover_does_not_wait_for_sessions() {
        let drain = |pool: &str| plan(&switchover(pool, [true, true]))["drain_seconds"].as_f64().unwrap();
        assert!(drain(r#","pool":{"mode":"session"}"#) < 1.0 && drain(r#","pool":true"#) > 1.0);
    }
}
