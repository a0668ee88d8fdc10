//! The state format and the agent feature that each spec field needs. [`TABLE`] is the only list of them.

mod table;

pub use table::*;

use std::collections::BTreeSet;

use serde_json::Value;

use crate::observed::HostFacts;
use crate::plan::{HostPlan, MemberPlan, Rendered};

/// The scope of a spec's top-level fields.
pub const PLATFORM: &str = "PLATFORM";
/// The scope of the fields that services of all kinds have.
pub const SERVICE: &str = "SERVICE";

/// Spec fields, and what they need from coordinators and agents.
#[derive(Debug, Clone, Copy)]
pub struct Capability {
    /// A spec with one of the fields is refused until the state has this format.
    pub format: u32,
    pub agent: Agent,
    /// Scopes and their fields, both separated by spaces. A scope is [`PLATFORM`], [`SERVICE`] or a kind. In a field's path,
    /// `{a,b}` stands for each of these keys, `*` for a name that the user chooses, and a list adds nothing.
    pub fields: &'static [(&'static str, &'static str)],
    /// Limits the row to some values of fields that another row lists.
    pub values: Option<fn(&Value) -> bool>,
}

/// The feature that an agent needs, and what happens on a host that lacks it.
#[derive(Debug, Clone, Copy)]
pub enum Agent {
    /// Agents of all releases will do.
    Any,
    /// A spec is refused if a member on such a host sets one of the fields, or has a rendering for which the function is true.
    /// The scheduler avoids the host for further members, and it is sent no plan with such a rendering.
    Required(&'static str, fn(&Rendered) -> bool),
    /// The core must check for the feature, and omit that part of the plan or wait. See [`Capability::is_available`].
    Optional(&'static str),
    /// Like `Optional`, but a member keeps that part if its agent is downgraded. The host is then sent no plan.
    Retained(&'static str, fn(&MemberPlan) -> bool),
}

impl Capability {
    const fn feature(&self) -> Option<&'static str> {
        match self.agent {
            Agent::Any => None,
            Agent::Required(feature, _) | Agent::Optional(feature) | Agent::Retained(feature, _) => {
                Some(feature)
            }
        }
    }

    /// Whether a host's agent has the feature.
    #[must_use]
    pub fn is_supported_by(&self, host: &HostFacts) -> bool {
        self.feature().is_none_or(|feature| host.supports(feature))
    }

    /// Whether the state has the format, and a host's agent has the feature.
    #[must_use]
    pub fn is_available(&self, format: u32, host: &HostFacts) -> bool {
        format >= self.format && self.is_supported_by(host)
    }

    /// The paths of its fields in one scope.
    #[must_use]
    pub fn paths(&self, scope: &str) -> Vec<String> {
        let lists = self.fields.iter().filter(|(scopes, _)| scopes.split(' ').any(|one| one == scope));
        lists.flat_map(|(_, paths)| paths.split(' ')).flat_map(expand).collect()
    }

    /// The values that `fields` has for this row. Each comes with its path, which ends at the first list or `*`.
    #[must_use]
    pub fn find<'a>(&self, scope: &str, fields: &'a Value) -> Vec<(String, &'a Value)> {
        let mut found = Vec::new();
        for path in self.paths(scope) {
            let values = path.split('.').fold(vec![fields], |values, key| {
                values.into_iter().flat_map(|value| below(value, key)).collect()
            });
            let keys = path.split('.').scan(fields, |value, key| {
                *value = value.get(key)?;
                Some(key)
            });
            let shown = Vec::from_iter(keys).join(".");
            let values = values.into_iter().filter(|value| self.values.is_none_or(|applies| applies(value)));
            found.extend(values.map(|value| (shown.clone(), value)));
        }
        found
    }
}

fn expand(pattern: &str) -> Vec<String> {
    let group = pattern.split_once('{').and_then(|(head, rest)| Some((head, rest.split_once('}')?)));
    let Some((head, (keys, tail))) = group else { return vec![pattern.to_owned()] };
    keys.split(',').flat_map(|key| expand(&format!("{head}{key}{tail}"))).collect()
}

fn below<'a>(value: &'a Value, key: &str) -> Vec<&'a Value> {
    match value {
        Value::Array(items) => items.iter().flat_map(|item| below(item, key)).collect(),
        Value::Object(fields) if key == "*" => fields.values().collect(),
        _ => value.get(key).into_iter().collect(),
    }
}

/// The features that an agent of this version announces.
#[must_use]
pub fn agent_features() -> BTreeSet<&'static str> {
    TABLE.iter().filter_map(Capability::feature).collect()
}

impl HostPlan {
    /// An agent feature that is needed to read this plan correctly and is not among `features`.
    #[must_use]
    pub fn unsupported_feature(&self, features: &[String]) -> Option<&'static str> {
        let is_needed = |row: &&Capability| match row.agent {
            Agent::Required(_, needs) => self.members.iter().any(|member| needs(&member.rendered)),
            Agent::Retained(_, needs) => self.members.iter().any(needs),
            Agent::Any | Agent::Optional(_) => false,
        };
        let mut needed = TABLE.iter().filter(is_needed).filter_map(Capability::feature);
        needed.find(|needed| !features.iter().any(|feature| feature == needed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names of the fields and variants in the schema of one type.
    fn names(schema: &Value) -> BTreeSet<String> {
        let list = |key: &str| schema[key].as_array().into_iter().flatten();
        let fields = schema["properties"].as_object().into_iter().flatten().flat_map(|(key, field)| {
            names(field).into_iter().map(move |name| format!("{key}.{name}")).chain([key.clone()])
        });
        let variants = list("enum").chain([&schema["const"]]).filter_map(Value::as_str).map(str::to_owned);
        fields.chain(variants).chain(list("oneOf").chain(list("anyOf")).flat_map(names)).collect()
    }

    #[test]
    fn every_field_of_a_member_plan_was_checked_against_older_agents() {
        let schema = schemars::schema_for!(MemberPlan).to_value();
        let types = schema["$defs"].as_object().unwrap().iter().map(|(name, schema)| (name.as_str(), schema));
        let present: BTreeSet<String> = types
            .chain([("MemberPlan", &schema)])
            .flat_map(|(name, schema)| names(schema).into_iter().map(move |field| format!("{name}.{field}")))
            .collect();
        let listed: BTreeSet<String> = include_str!("member_plan.txt").lines().flat_map(expand).collect();
        assert_eq!(
            Vec::from_iter(present.symmetric_difference(&listed)),
            [""; 0],
            "An older agent ignores a new field of its plan, and cannot read a new variant. Give it a feature in \
             capabilities/table.rs, then list it in capabilities/member_plan.txt"
        );
    }
}
