//! Validates the `drills` of a spec file, and completes each entry from its built-in drill and the defaults.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ScheduledDrill, Span};
use muster_model::time::Millis;
use muster_model::view::Diagnostic;
use muster_spec::{Parsed, drills, field_hint, nearest, parse_document, schema_of};
use serde_json::{Value, json};

use crate::facts::drill_schedule::{WRITER_LEAD, document};
use crate::kind::Problem;
use crate::kinds::{schedule_problem, timezone_problem};
use crate::model::drill::{DrillSpec, Injector};

/// Most scheduled drills in one spec.
const DRILLS_MAX: usize = 100;
const WINDOW_MAX: Millis = Millis::seconds(24 * 3_600);
const OVERDUE_MIN: Millis = Millis::seconds(60);
/// The fields of a drill file that the entry implies.
const IMPLIED: [&str; 3] = ["drill", "name", "service"];

type Fields = BTreeMap<String, Value>;

/// The schema of an entry: its own fields, and those of a drill file.
static ENTRY: LazyLock<Value> = LazyLock::new(|| {
    let (mut entry, file) = (schema_of::<ScheduledDrill>(), schema_of::<DrillSpec>());
    let fields = file["properties"].as_object().into_iter().flatten();
    for (key, field) in fields.filter(|(key, _)| !IMPLIED.contains(&key.as_str())) {
        entry["properties"][key] = field.clone();
    }
    entry["properties"]["run"]["enum"] = drills::ALL.iter().map(|drill| drill.name).collect();
    entry["additionalProperties"] = false.into();
    entry
});

/// The schema of `drills`, for editors.
pub fn schema(description: &Value) -> Value {
    json!({
        "type": "object",
        "description": description,
        "propertyNames": schema_of::<Name>(),
        "maxProperties": DRILLS_MAX,
        "additionalProperties": *ENTRY,
    })
}

/// The spec with its drills in their stored form.
///
/// # Errors
/// The first error of each entry.
pub fn complete(Parsed { mut spec, places }: Parsed) -> Result<Parsed, Vec<Diagnostic>> {
    if spec.drills.len() > DRILLS_MAX {
        let message = format!("too many drills ({}); the limit is {DRILLS_MAX}", spec.drills.len());
        return Err(vec![places.diagnostic(
            "drills",
            message,
            "remove some; a host drill measures several services",
        )]);
    }
    let mut found = Vec::new();
    for (name, entry) in std::mem::take(&mut spec.drills) {
        match stored(&spec, &name, entry) {
            Ok(entry) => drop(spec.drills.insert(name, entry)),
            Err(Problem { path, message, help }) => {
                found.push(places.diagnostic(
                    format!("drills.{name}.{path}").trim_end_matches('.'),
                    message,
                    help,
                ));
            }
        }
    }
    if found.is_empty() { Ok(Parsed { spec, places }) } else { Err(found) }
}

fn stored(spec: &PlatformSpec, name: &Name, mut entry: ScheduledDrill) -> Result<ScheduledDrill, Problem> {
    // As for backups, `weekly` stands for `@weekly`.
    if entry.schedule.bytes().all(|byte| byte.is_ascii_alphabetic()) {
        entry.schedule = format!("@{}", entry.schedule.to_ascii_lowercase());
    }
    let problem = unknown_field(&entry)
        .or_else(|| unknown_service(spec, &entry.service))
        .or_else(|| schedule_problem(&entry.schedule))
        .or_else(|| timezone_problem(entry.timezone.as_deref()?));
    problem.map_or(Ok(()), Err)?;
    let defaults = built_in(name, &entry)?;
    entry.fields = merged(defaults, std::mem::take(&mut entry.fields));
    // JSON is YAML, so the fields get the spellings and the errors of a drill file.
    let (drill, _) = parse_document::<DrillSpec>(&document(name, &entry).to_string()).map_err(first)?;
    limits(&entry, &drill).map_or(Ok(()), Err)?;
    Ok(ScheduledDrill { run: None, fields: fields_of(&drill), ..entry })
}

fn first(found: Vec<Diagnostic>) -> Problem {
    let found = found.into_iter().next().map(|it| (it.path, it.message, it.help));
    let (path, message, help) = found.unwrap_or_default();
    Problem { path, message, help }
}

fn unknown_field(entry: &ScheduledDrill) -> Option<Problem> {
    let known: Vec<&str> = ENTRY["properties"].as_object()?.keys().map(String::as_str).collect();
    let key = entry.fields.keys().find(|key| !known.contains(&key.as_str()))?;
    let help = match key.as_str() {
        "drill" => "remove it; to select a built-in drill, write `run: NAME`".to_owned(),
        "name" => "remove it; the entry's key is its name".to_owned(),
        _ => field_hint(key, &known).unwrap_or_else(|| format!("use one of: {}", known.join(", "))),
    };
    Some(Problem::new(key, format!("unknown field `{}`", key.escape_debug()), help))
}

fn unknown_service(spec: &PlatformSpec, service: &Name) -> Option<Problem> {
    (!spec.services.contains_key(service)).then(|| {
        let help = match nearest(service.as_str(), spec.services.keys().map(Name::as_str)) {
            Some(near) => format!("did you mean `{near}`?"),
            None => "use a service that is defined in this file, or remove the drill".to_owned(),
        };
        Problem::new("service", format!("there is no service `{service}`"), help)
    })
}

/// The fields of the built-in drill that the entry selects; none if it has its own `fault`.
fn built_in(name: &Name, entry: &ScheduledDrill) -> Result<Fields, Problem> {
    let wanted = match (&entry.run, entry.fields.contains_key("fault")) {
        (Some(_), true) => {
            return Err(Problem::new("fault", "`run` and `fault` exclude each other", "remove one of them"));
        }
        (None, true) => return Ok(Fields::new()),
        (run, false) => run.as_deref().unwrap_or(name.as_str()),
    };
    let Some(found) = drills::named(wanted) else {
        let names: Vec<&str> = drills::ALL.iter().map(|drill| drill.name).collect();
        let help = match nearest(wanted, names.iter().copied()) {
            Some(near) => format!("did you mean `run: {near}`?"),
            None => format!("write a `fault`, or `run` with one of: {}", names.join(", ")),
        };
        return Err(match entry.run {
            Some(_) => Problem::new("run", format!("no built-in drill `{}`", wanted.escape_debug()), help),
            None => Problem::new("", "the drill has neither `run` nor `fault`", help),
        });
    };
    Ok(fields_of(&parse_document::<DrillSpec>(found.yaml).map_err(first)?.0))
}

fn fields_of(drill: &DrillSpec) -> Fields {
    let mut fields: Fields = serde_json::to_value(drill).and_then(serde_json::from_value).unwrap_or_default();
    fields.retain(|key, _| !IMPLIED.contains(&key.as_str()));
    fields
}

/// Written fields replace the defaults. One threshold leaves the other as it is.
fn merged(mut fields: Fields, written: Fields) -> Fields {
    for (key, value) in written {
        match (fields.get_mut(&key), value) {
            (Some(Value::Object(defaults)), Value::Object(own)) => defaults.extend(own),
            (_, value) => drop(fields.insert(key, value)),
        }
    }
    fields
}

fn limits(entry: &ScheduledDrill, drill: &DrillSpec) -> Option<Problem> {
    if drill.by == Injector::Outside {
        let help = "remove it, or run this drill with `muster drill run --fault-command`";
        return Some(Problem::new("by", "a scheduled drill cannot wait for a fault from outside", help));
    }
    if let Some((field, message)) = drill.invalid_field() {
        return Some(Problem::new(field, message, "correct the value; see docs/reference/drills.md"));
    }
    // Half of the margin is for the writer, and half is the time in which the drill may start.
    let least = Millis(drill.warmup.0.0 + 2 * WRITER_LEAD.0);
    if !(least..=WINDOW_MAX).contains(&entry.window_length()) {
        let message = format!("a window of {} is out of range", Span(entry.window_length()));
        let help = format!("use {} (`warmup` and one minute) to {}", Span(least), Span(WINDOW_MAX));
        return Some(Problem::new("window", message, help));
    }
    let short = entry.overdue_after.filter(|limit| limit.0 < OVERDUE_MIN)?;
    let help = format!("use at least {}, and more than the time between two runs", Span(OVERDUE_MIN));
    Some(Problem::new("overdue_after", format!("{short} is too short"), help))
}
