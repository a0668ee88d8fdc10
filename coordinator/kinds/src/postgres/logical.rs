//! The settings of logical replication: `slots`, and `wal_level` among the parameters.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::Name;
use serde::Serialize;
use serde_json::Value;

use super::defaults_1;
use super::settings::{Mode, Settings};
use crate::kind::accounts::Database;
use crate::kind::defaults::Defaults;
use crate::kind::engine_version::Engine;
use crate::kind::settings::Fields;
use crate::kind::{Problem, parts};

const SLOTS_MAX: usize = 10;
/// The output plugins in Muster's images. The first one is the default.
const PLUGINS: [&str; 2] = ["pgoutput", "test_decoding"];
const NAME_HELP: &str = "use at most 63 of a-z, 0-9 and `_`, and start with a letter";
/// Parameters that would interfere with the copies of the slots.
const MANAGED: [&str; 3] = ["hot_standby_feedback", "sync_replication_slots", "synchronized_standby_slots"];

/// The logical replication of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Logical {
    /// `wal_level` is `logical`.
    pub enabled: bool,
    /// The slots that survive a failover.
    pub slots: Vec<Slot>,
}

/// A declared logical slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Slot {
    pub name: String,
    /// The database whose changes it provides.
    pub database: String,
    /// Its output plugin.
    pub plugin: String,
    /// A publication of all tables, which is created before the slot.
    pub publication: Option<String>,
}

impl Logical {
    /// Reads `slots`, and checks the parameters that concern them.
    pub fn read(
        fields: &mut Fields<'_>,
        (defaults, engine, members): (Defaults, &Engine, u32),
        parameters: &BTreeMap<String, Value>,
        databases: &[Database],
    ) -> Self {
        let slots = read_slots(fields, engine, databases);
        let level = parameters.get("wal_level").map(|level| level.as_str().unwrap_or_default());
        let at = if slots.is_empty() { "parameters.wal_level" } else { "slots" };
        if level.is_some_and(|level| !["logical", "replica"].contains(&level)) {
            fields.problem("parameters.wal_level", "replicas need more WAL", "use `replica` or `logical`");
        } else if level == Some("replica") && !slots.is_empty() {
            let help = "use `logical`, or remove the parameter";
            fields.problem("parameters.wal_level", "`slots` requires `wal_level: logical`", help);
        } else if defaults_1::lacks_replication_monitor(defaults)
            && (level == Some("logical") || !slots.is_empty())
        {
            fields.problem(at, "logical replication requires `defaults: 2`", "set `defaults: 2`");
        }
        if !slots.is_empty() {
            validate_parameters(fields, parameters, u64::from(members) + slots.len() as u64);
        }
        Self { enabled: level == Some("logical") || !slots.is_empty(), slots }
    }
}

fn validate_parameters(fields: &mut Fields<'_>, parameters: &BTreeMap<String, Value>, readers: u64) {
    let is_on = |value: &Value| *value == true || *value == "on";
    for name in MANAGED {
        if parameters.get(name).is_some_and(|value| name != MANAGED[0] || !is_on(value)) {
            let message = "Muster manages this parameter while the service has `slots`";
            fields.problem(&format!("parameters.{name}"), message, "remove it");
        }
    }
    // A copy needs two connections, and the slot of a replaced member stays for a while.
    let least = readers + 2;
    for name in ["max_wal_senders", "max_replication_slots"] {
        if parameters.get(name).and_then(parts::count).is_some_and(|count| count < least) {
            let help = format!("use {least} or more, or remove the parameter");
            fields.problem(&format!("parameters.{name}"), "too low for the members and `slots`", help);
        }
    }
}

fn is_name(text: &str) -> bool {
    let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    text.len() <= 63 && text.starts_with(|c: char| c.is_ascii_lowercase()) && text.chars().all(inner)
}

/// Patroni names the slot of a member `SERVICE_SLOT_MEMBER`.
fn is_reserved(name: &str) -> bool {
    let numbers = name.rsplit('_').take_while(|part| part.parse::<u64>().is_ok()).count();
    numbers >= 2 || name.starts_with("pg_") || name.starts_with("muster_")
}

fn read_slots(fields: &mut Fields<'_>, engine: &Engine, databases: &[Database]) -> Vec<Slot> {
    let mut seen = BTreeSet::new();
    let help = "use a list of `- {name: NAME, database: DATABASE, plugin: pgoutput}`";
    fields.list("slots", SLOTS_MAX, help, |slot| {
        let name: String = slot.required("name", "specify the slot's name, for example debezium")?;
        let database: Option<String> = slot.get("database", "use a name from `databases:`");
        let plugin: Option<String> = slot.get("plugin", "use the name of an output plugin, such as pgoutput");
        let publication: Option<String> =
            slot.get("publication", "name a publication of all tables to create");
        let database = database.or_else(|| Some(databases.first()?.name.clone()))?;
        let plugin = plugin.unwrap_or_else(|| PLUGINS[0].to_owned());
        if !is_name(&name) {
            slot.problem("name", "invalid slot name", NAME_HELP);
        } else if is_reserved(&name) {
            let help = "choose a name that does not start with `pg_` or `muster_`, or end with two numbers";
            slot.problem("name", format!("`{name}` is reserved by the server or by Muster"), help);
        } else if !seen.insert(name.clone()) {
            slot.problem("name", format!("`{name}` is listed twice"), "remove one of them");
        }
        if !databases.iter().any(|known| known.name == database) {
            let help = "add it to `databases:`, or use a database listed there";
            slot.problem("database", "no such database in this service", help);
        }
        if !is_name(&plugin) {
            slot.problem("plugin", "invalid plugin name", NAME_HELP);
        } else if engine.is_ours && !PLUGINS.contains(&plugin.as_str()) {
            let help = format!("use {}, or an `image` that has the plugin", PLUGINS.join(" or "));
            slot.problem("plugin", "the image has no such output plugin", help);
        }
        if publication.as_deref().is_some_and(|name| !is_name(name)) {
            slot.problem("publication", "invalid publication name", NAME_HELP);
        }
        Some(Slot { name, database, plugin, publication })
    })
}

/// Refuses the changes that existing slots cannot follow.
pub fn may_become(old: &Settings, new: &Settings) -> Result<(), Problem> {
    if old.logical.enabled && defaults_1::lacks_replication_monitor(new.defaults) {
        let message = "the logical slots must be dropped before the service can return to `defaults: 1`";
        return Err(Problem::new("defaults", message, "remove `slots` and `wal_level` and apply that first"));
    }
    let differs = |slot: &Slot| {
        let before = old.logical.slots.iter().find(|before| before.name == slot.name);
        before.is_some_and(|before| (&before.database, &before.plugin) != (&slot.database, &slot.plugin))
    };
    match new.logical.slots.iter().enumerate().find(|(_, slot)| differs(slot)) {
        Some((index, slot)) => Err(Problem::new(
            &format!("slots.{index}"),
            format!("the database and plugin of slot `{}` cannot be changed", slot.name),
            "declare a slot with another name",
        )),
        None => Ok(()),
    }
}

/// What `plan` says about a change of the slots.
pub fn costs(name: &Name, old: &Settings, new: &Settings) -> Vec<String> {
    let absent = |of: &Settings, from: &Settings| -> Vec<String> {
        let slots = of.logical.slots.iter().map(|slot| slot.name.clone());
        slots.filter(|name| from.logical.slots.iter().all(|other| other.name != *name)).collect()
    };
    let dropped =
        |slot| format!("{name}: slot `{slot}` is dropped, with the changes that its consumer has not read");
    let mut lines: Vec<String> = absent(old, new).into_iter().map(dropped).collect();
    if old.logical.enabled && !new.logical.enabled {
        lines.push(format!("{name}: without `wal_level: logical`, every logical slot is dropped"));
    }
    if new.mode == Mode::Ha && !absent(new, old).is_empty() {
        lines.push(format!(
            "{name}: each replica restarts once to load a new slot, which ends its read sessions"
        ));
    }
    lines
}

/// What `plan` says about slots whose consumer can be ahead of the member that a failover promotes.
pub fn remark(name: &Name, settings: &Settings) -> Option<String> {
    let is_old = settings.engine.version.is_some_and(|version| version.name == "15");
    (is_old && settings.mode == Mode::Ha && !settings.logical.slots.is_empty()).then(|| {
        format!(
            "{name}: on PostgreSQL 15, a consumer of `slots` can receive commits that a failover then discards; \
             version 17 prevents this"
        )
    })
}
