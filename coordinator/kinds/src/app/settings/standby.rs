//! The setting `standby`.

use muster_model::plan::CopySchedule;
use muster_model::spec::{PlatformSpec, Span};
use muster_model::time::Millis;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::Settings;
use super::volumes::application;
use crate::kind::settings::Fields;
use crate::kind::{Problem, Standby};

const KEY: &str = "standby";
const DAY_S: u64 = 86_400;

#[derive(Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Failover {
    Manual,
    Automatic,
}

pub fn read_standby(fields: &mut Fields<'_>) -> Option<Standby> {
    let help = "write true, or {every, failover, max_loss, max_freeze}";
    if let Some(Value::Bool(_)) = fields.peek(KEY) {
        return fields.get::<bool>(KEY, help)?.then(|| read(&mut Fields::new(&Map::new())));
    }
    let standby = fields.section(KEY, help, |fields| Some(read(fields)));
    fields.also_boolean(KEY);
    standby
}

fn read(fields: &mut Fields<'_>) -> Standby {
    // A spec that is applied now gets a shorter default with `failover: automatic`: see `core/spec/newer_settings.rs`.
    let every = fields.span("every", 1, DAY_S).unwrap_or(Millis::seconds(60));
    let max_freeze = fields.span("max_freeze", 1, 60).unwrap_or(Millis::seconds(5));
    let usual = Millis(3 * every.max(CopySchedule::SLOW).0 + 30_000);
    let max_loss = fields.span("max_loss", 30, 7 * DAY_S).unwrap_or(usual);
    // A pass and the detection of a lost host take time too.
    let least = Millis(every.0 + 20_000);
    if max_loss < least {
        let help = format!("write at least {}, or lower `every`", Span(least));
        fields.problem("max_loss", "the copy would regularly be older than this", help);
    }
    let automatic = fields.get("failover", "write manual or automatic") == Some(Failover::Automatic);
    Standby { schedule: CopySchedule { every, max_freeze }, automatic, max_loss }
}

/// Why the service cannot have its `standby`, or cannot do without one.
pub fn check_standby(settings: &Settings, platform: &PlatformSpec) -> Option<Problem> {
    let (has_volumes, owners) = (settings.own_volumes().next().is_some(), settings.volume_owners());
    if settings.standby.is_some() && !has_volumes {
        let help =
            owners.first().map_or_else(|| "remove it".to_owned(), |owner| format!("move it to `{owner}`"));
        return Some(Problem::new(KEY, "the service has no volume of its own", help));
    }
    if settings.standby.is_some() && settings.host.per_host {
        return Some(Problem::new(KEY, "a member of a `per_host` service cannot move", "remove it"));
    }
    let mut standbys = owners.iter().filter_map(|owner| Some((owner, application(owner, platform)?.standby)));
    let expected = if has_volumes { settings.standby } else { standbys.next()?.1 };
    let (owner, _) = standbys.find(|(_, standby)| *standby != expected)?;
    let message = format!("its volumes fail over together, but `{owner}` has a different `standby`");
    Some(Problem::new("volumes", message, "give every service that owns one of them the same `standby`"))
}
