//! The JSON schema of the spec file, for editors. It is derived from the types and readers that validate a spec.

use crate::kind::Configurable;
use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, SPEC_FORMAT, ServiceSpec};
use muster_spec::catalog::built_in_names;
use muster_spec::{SERVICES_MAX, widen, widen_service};
use serde_json::{Map, Value, json};

use crate::kind::schema_of;
use crate::kinds;
use crate::kinds::catalog::library::built_in;
use crate::model::program;

/// The schema (draft 7). It accepts every valid file. Checks that need the whole file or the platform's state are left to
/// `muster plan`.
#[must_use]
pub fn of_spec() -> Value {
    let mut schema = schema_of::<PlatformSpec>();
    widen_top_level(&mut schema);
    let common = schema_of::<ServiceSpec>();
    let mut definitions = Map::new();
    let mut rules = Vec::new();
    let own = kinds::ALL.iter().filter(|kind| kind.name() != program::KIND);
    let own = own.filter_map(|kind| Some((kind.name(), kind.configurable().map(Configurable::schema)?)));
    let programs =
        built_in_names().filter_map(|name| Some((name, Value::clone(&built_in(name)?.ok()?.schema))));
    for (name, settings) in own.chain(programs) {
        definitions.insert(name.to_owned(), service(name, &common, settings));
        rules.push(json!({
            "if": { "properties": { "kind": { "const": name } } },
            "then": { "$ref": format!("#/definitions/{name}") },
        }));
    }
    let names: Vec<&String> = definitions.keys().collect();
    let any = json!({
        "type": "object",
        "required": ["kind"],
        "properties": { "kind": { "type": "string", "examples": names, "description": "The kind of service." } },
        "allOf": rules,
    });
    // Only a spec that lists manifests of its own can have other kinds.
    schema["if"] = json!({ "required": ["catalog"] });
    schema["else"] = json!({ "properties": { "services": { "additionalProperties": { "properties": { "kind": { "enum": names } } } } } });
    schema["$schema"] = json!("http://json-schema.org/draft-07/schema#");
    schema["title"] = json!("Muster platform");
    schema["properties"]["muster"]["enum"] = json!([SPEC_FORMAT, SPEC_FORMAT.to_string()]);
    let services = &mut schema["properties"]["services"];
    services["propertyNames"] = schema_of::<Name>();
    services["maxProperties"] = json!(SERVICES_MAX);
    services["additionalProperties"] = any;
    schema["definitions"] = Value::Object(definitions);
    crate::spec::schema_sharing::share_repeated(&mut schema);
    schema
}

/// Services are described by kind instead.
fn widen_top_level(schema: &mut Value) {
    let services = &mut schema["properties"]["services"];
    *services = json!({ "type": "object", "description": services["description"] });
    let drills = &mut schema["properties"]["drills"];
    *drills = crate::spec::drills::schema(&drills["description"]);
    widen(schema);
}

/// The schema of one kind: the common service fields and its own settings.
fn service(kind: &str, common: &Value, mut settings: Value) -> Value {
    let own = settings["properties"].take();
    let mut properties = common["properties"].clone();
    if let (Some(all), Value::Object(own)) = (properties.as_object_mut(), own) {
        all.extend(own);
    }
    properties["kind"] = json!({ "const": kind });
    let required = settings["required"].as_array().cloned().unwrap_or_default();
    let required: Vec<Value> = std::iter::once(json!("kind")).chain(required).collect();
    let mut schema = json!({ "type": "object", "properties": properties, "required": required, "additionalProperties": false });
    for key in ["if", "else"].into_iter().filter(|key| settings.get(key).is_some()) {
        schema[key] = settings[key].clone();
    }
    widen_service(&mut schema);
    schema
}
