//! Parses and validates the `parameters` setting.

use std::collections::BTreeMap;

use serde_json::Value;

use super::parameter_names::{self, AT_START, LIVE, RELIED_ON, SINCE_7_2, Values};
use crate::kind::defaults::Defaults;
use crate::kind::engine_version::Engine;
use crate::kind::parts::MIB;
use crate::kind::settings::Fields;
use crate::redis::defaults_1;

const KEY: &str = "parameters";
const PARAMETERS_MAX: usize = 100;
const NAME_LEN_MAX: usize = 63;
const VALUE_LEN_MAX: usize = 500;
/// The classes of keyspace notifications that all versions know.
const EVENT_CLASSES: &str = "AKEg$lshzxetmdn";
/// The only parameter that may be repeated, and is therefore written as a list.
const MODULES: &str = "loadmodule";

/// An error message and its hint.
type Refusal = (String, String);

/// The parameters of a service, with their values as the server reads them.
#[derive(Debug, Clone, Default)]
pub struct Parameters {
    /// Those that are applied to running servers.
    pub live: BTreeMap<String, String>,
    /// Those that need a restart, each with its arguments.
    pub at_start: Vec<(String, Vec<String>)>,
}

impl Parameters {
    /// Reads the setting.
    pub fn read(fields: &mut Fields<'_>, defaults: Defaults, engine: &Engine) -> Self {
        let help = "use a mapping of server parameters, for example notify-keyspace-events: Ex";
        let written: BTreeMap<String, Value> = fields.get(KEY, help).unwrap_or_default();
        let mut parameters = Self::default();
        if written.len() > PARAMETERS_MAX {
            fields.problem(KEY, format!("more than {PARAMETERS_MAX} parameters"), help);
        } else if !written.is_empty() && defaults_1::lacks_tuning(defaults) {
            fields.problem(KEY, "not supported with `defaults: 1`", "set `defaults: 2`");
        } else {
            for (name, value) in &written {
                if let Err((message, help)) = parameters.add(name, value, engine) {
                    let short: String = name.chars().take(80).collect();
                    fields.problem(&format!("{KEY}.{short}"), message, help);
                }
            }
        }
        parameters
    }

    /// The value of a parameter, if the owner has set it.
    pub fn get(&self, name: &str) -> Option<&str> {
        let at_start = || self.at_start.iter().find(|(known, _)| known == name)?.1.first();
        self.live.get(name).or_else(at_start).map(String::as_str)
    }

    /// Like [`Self::get`], for a number or a size in bytes.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.get(name)?.parse().ok()
    }

    fn add(&mut self, name: &str, value: &Value, engine: &Engine) -> Result<(), Refusal> {
        let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_.".contains(c);
        if name.is_empty() || name.len() > NAME_LEN_MAX || !name.chars().all(allowed) {
            return Err(refusal("invalid parameter name", "use a-z, 0-9, `-`, `_` and `.`"));
        }
        if let Some(instead) = parameter_names::managed(name) {
            return Err(refusal(&format!("`{name}` is managed by Muster"), instead));
        }
        if let Some((_, values, _)) = LIVE.iter().find(|(known, ..)| *known == name) {
            self.live.insert(name.to_owned(), checked(*values, value)?);
            return Ok(());
        }
        if name == MODULES && !engine.is_ours {
            let modules = value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice);
            for module in modules {
                let words = text(module)?.split_whitespace().map(str::to_owned).collect();
                self.at_start.push((name.to_owned(), words));
            }
            return Ok(());
        }
        let value = match known_at_start(engine).find(|(known, _)| *known == name) {
            Some((_, values)) => checked(values, value)?,
            None if engine.is_ours => return Err(unknown(name, engine)),
            None => text(value)?,
        };
        self.at_start.push((name.to_owned(), vec![value]));
        Ok(())
    }
}

fn refusal(message: &str, help: &str) -> Refusal {
    (message.to_owned(), help.to_owned())
}

/// The restart-only parameters that Muster validates. With a custom image, the server checks all but those that Muster
/// relies on.
fn known_at_start(engine: &Engine) -> impl Iterator<Item = (&'static str, Values)> {
    let ours = engine.is_ours;
    let newer = ours && engine.version.is_none_or(|version| version.name != "7.0");
    let listed = AT_START.into_iter().filter(move |_| ours);
    RELIED_ON.into_iter().chain(listed).chain(SINCE_7_2.into_iter().filter(move |_| newer))
}

fn unknown(name: &str, engine: &Engine) -> Refusal {
    if name == MODULES || name == "activedefrag" || name.starts_with("active-defrag-") {
        let message = "Debian's build has no modules and no active defragmentation";
        return refusal(message, "remove it, or set `image` to an image of your own");
    }
    if SINCE_7_2.iter().any(|(known, _)| *known == name) {
        return refusal("Redis 7.0 does not have this parameter", "remove it");
    }
    if name.contains("-ziplist-") {
        return refusal("obsolete parameter name", "use the name with `listpack` in place of `ziplist`");
    }
    let mut names =
        LIVE.iter().map(|(known, ..)| *known).chain(known_at_start(engine).map(|(known, _)| known));
    let dashed = name.replace('_', "-");
    let near = names.find(|known| *known == dashed || muster_spec::meant_for(name, known).is_some());
    let listed = "use a parameter from the manual's page on Redis; with an `image` of your own, that server checks the name";
    (
        "unknown parameter".to_owned(),
        near.map_or_else(|| listed.to_owned(), |near| format!("did you mean `{near}`?")),
    )
}

/// The value as one line of text. `${` is rejected so that the agent cannot substitute a secret into it.
fn text(value: &Value) -> Result<String, Refusal> {
    let is_plain = |text: &str| {
        text.len() <= VALUE_LEN_MAX && !text.chars().any(char::is_control) && !text.contains("${")
    };
    match value {
        Value::Number(number) => Ok(number.to_string()),
        Value::Bool(yes) => Ok(if *yes { "yes" } else { "no" }.to_owned()),
        Value::String(text) if is_plain(text) => Ok(text.clone()),
        _ => {
            let help =
                format!("use a number, yes, no, or one line of at most {VALUE_LEN_MAX} bytes without `${{`");
            Err(refusal("invalid value", &help))
        }
    }
}

/// The value as the server reads it, if it is one of `values`.
fn checked(values: Values, value: &Value) -> Result<String, Refusal> {
    let text = text(value)?;
    let (accepted, help) = match values {
        Values::Number(least, most) => {
            let fits = |number: &i128| (i128::from(least)..=i128::from(most)).contains(number);
            let number = text.parse().ok().filter(fits).map(|number| number.to_string());
            (number, format!("write a whole number from {least} to {most}"))
        }
        Values::Size(least, most) => {
            let size = bytes(&text).filter(|size| (least..=most).contains(size));
            let help = format!(
                "write a size from {least} to {most} bytes, with an optional unit such as kb, mb or MiB"
            );
            (size.map(|size| size.to_string()), help)
        }
        Values::Share => {
            let percent = text.strip_suffix('%').and_then(|number| number.parse::<u8>().ok());
            let percent = percent.filter(|percent| (1..=100).contains(percent)).map(|it| format!("{it}%"));
            let size = || bytes(&text).filter(|size| *size == 0 || *size >= MIB).map(|size| size.to_string());
            let help = "write a size of at least 1mb, a share of `maxmemory` such as 10%, or 0 for no limit";
            (percent.or_else(size), help.to_owned())
        }
        Values::Flag => {
            (["yes", "no"].contains(&text.as_str()).then_some(text), "write yes or no".to_owned())
        }
        Values::Choice(choices) => {
            (choices.contains(&text.as_str()).then_some(text), format!("use one of: {}", choices.join(", ")))
        }
        Values::Events => {
            let known = text.chars().all(|class| EVENT_CLASSES.contains(class));
            let delivered = text.is_empty() || text.contains(['K', 'E']);
            let help = format!("combine the classes {EVENT_CLASSES}, including K or E, for example Ex");
            ((known && delivered).then_some(text), help)
        }
        Values::Buffers => {
            let help = "write CLASS HARD SOFT SECONDS for any of the classes normal, replica and pubsub, for example \
                        `pubsub 64mb 16mb 60`";
            (buffers(&text), help.to_owned())
        }
    };
    accepted.ok_or_else(|| refusal("invalid value", &help))
}

/// A size with one of Redis' units or of Muster's.
fn bytes(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let factor: u64 = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "kb" | "kib" => 1 << 10,
        "mb" | "mib" => 1 << 20,
        "gb" | "gib" => 1 << 30,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(factor).filter(|size| i64::try_from(*size).is_ok())
}

fn buffers(text: &str) -> Option<String> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let group = |group: &[&str]| match group {
        [class @ ("normal" | "replica" | "slave" | "pubsub"), hard, soft, seconds] => {
            let seconds = seconds.parse::<i32>().ok().filter(|seconds| *seconds >= 0)?;
            Some(format!("{class} {} {} {seconds}", bytes(hard)?, bytes(soft)?))
        }
        _ => None,
    };
    let groups: Vec<String> = words.chunks(4).map(group).collect::<Option<_>>()?;
    (!groups.is_empty()).then(|| groups.join(" "))
}
