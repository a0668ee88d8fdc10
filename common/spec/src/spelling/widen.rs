//! Extends the schema of the canonical forms by the other spellings, for editors.

use serde_json::{Value, json};

use super::by_name::{ENV, SIGNALS, WORDS};
use super::by_schema::{FALSE_WORDS, TRUE_WORDS};
use super::schema::{Form, allows, forms};

/// Like [`widen`], for all fields of a service of one kind.
pub fn widen_service(service: &mut Value) {
    let fields = &mut service["properties"];
    if let Some(networks) = fields.get_mut("networks") {
        or(networks, json!({ "type": "object" }));
    }
    if let Some(signal) = fields.pointer_mut("/stop/properties/signal") {
        or(signal, any_case(SIGNALS));
    }
    program(fields);
    if let Some(jobs) = fields.get_mut("jobs") {
        for job in value_schemas(jobs) {
            job.get_mut("properties").into_iter().for_each(program);
        }
    }
    // A service is never abbreviated to its kind.
    widen_parts(service);
}

/// The fields that a service and its jobs have in common.
fn program(fields: &mut Value) {
    if let Some(resources) = fields.pointer_mut("/resources/properties") {
        resources["cpus"]["type"] = json!(["number", "string"]);
        resources["cpus"]["pattern"] = json!("^[0-9.]+m?$");
        resources["cpu"] = resources["cpus"].clone();
        resources["limits"] =
            json!({ "type": "object", "properties": resources, "additionalProperties": false });
    }
    for (key, schema) in [("env", &ENV), ("command", &WORDS), ("entrypoint", &WORDS)] {
        let Some(field) = fields.get_mut(key) else { continue };
        let description = field["description"].take();
        *field = Value::clone(schema);
        if description.is_string() {
            field["description"] = description;
        }
    }
}

/// Makes a schema accept every spelling that the parser converts into one of its forms.
pub fn widen(schema: &mut Value) {
    let choices: Vec<&str> = forms(schema).into_iter().flat_map(Form::choices).collect();
    let other_case = (!choices.is_empty()).then(|| any_case(choices));
    widen_forms(schema);
    if let Some(other_case) = other_case {
        or(schema, other_case);
    }
}

fn widen_forms(schema: &mut Value) {
    let Some(map) = schema.as_object_mut() else { return };
    // Widened alternatives may overlap, which `oneOf` forbids.
    if let Some(mut alternatives) = map.remove("oneOf").or_else(|| map.remove("anyOf")) {
        alternatives.as_array_mut().into_iter().flatten().for_each(widen_forms);
        map.insert("anyOf".to_owned(), alternatives);
        return;
    }
    widen_parts(schema);
    widen_scalar(schema);
    let form = Form(schema);
    let short = if form.is("array") {
        schema.get("items").filter(|_| !form.is("string")).cloned()
    } else if form.takes_pairs() {
        Some(
            json!({ "type": ["array", "string"], "items": { "type": ["string", "object"] }, "pattern": "=" }),
        )
    } else {
        form.main_field().map(|(_, field)| field.clone())
    };
    if let Some(short) = short {
        or(schema, short);
    }
}

/// Widens the items of a list, or the fields or values of a mapping.
fn widen_parts(schema: &mut Value) {
    schema.get_mut("items").into_iter().for_each(widen);
    if !Form(schema).has_fields() {
        value_schemas(schema).into_iter().for_each(widen);
        return;
    }
    let required: Vec<String> = Form(schema).required().map(str::to_owned).collect();
    for (key, field) in schema["properties"].as_object_mut().into_iter().flatten() {
        if key != "kind" {
            widen(field);
        }
        if !required.contains(key) {
            allow_null(field);
        }
    }
    schema["patternProperties"] = json!({ "^x-": true });
}

fn value_schemas(mapping: &mut Value) -> Vec<&mut Value> {
    let mut found = Vec::new();
    for (keyword, value) in mapping.as_object_mut().into_iter().flatten() {
        match keyword.as_str() {
            "additionalProperties" => found.push(value),
            "patternProperties" => {
                found.extend(value.as_object_mut().into_iter().flat_map(|all| all.values_mut()));
            }
            _ => {}
        }
    }
    found
}

fn widen_scalar(schema: &mut Value) {
    let form = Form(schema);
    if form.choices().next().is_some() {
        return;
    }
    if form.is("string") {
        // A size or duration takes no other type than its own.
        if form.unit().is_none() {
            add_type(schema, "number");
            add_type(schema, "boolean");
        }
        return;
    }
    let pattern = if form.is("boolean") {
        any_case(TRUE_WORDS.into_iter().chain(FALSE_WORDS))["pattern"].take()
    } else if form.is("integer") || form.is("number") {
        json!("^-?[0-9._]+$")
    } else {
        return;
    };
    add_type(schema, "string");
    schema["pattern"] = pattern;
}

fn allow_null(schema: &mut Value) {
    if allows(schema, "null") || forms(schema).iter().any(|form| form.is_open()) {
        return;
    }
    if schema.get("type").is_some() && Form(schema).choices().next().is_none() {
        add_type(schema, "null");
    } else {
        or(schema, json!({ "type": "null" }));
    }
}

fn add_type(schema: &mut Value, json_type: &str) {
    if Form(schema).is(json_type) {
        return;
    }
    match &mut schema["type"] {
        Value::Array(types) => types.push(json!(json_type)),
        one => *one = json!([one.take(), json_type]),
    }
}

/// Adds an alternative. The description stays outside, where editors look for it.
fn or(schema: &mut Value, alternative: Value) {
    if let Some(alternatives) = schema.get_mut("anyOf").and_then(Value::as_array_mut) {
        alternatives.push(alternative);
        return;
    }
    let description = schema.as_object_mut().and_then(|map| map.remove("description"));
    *schema = json!({ "anyOf": [schema.take(), alternative] });
    if let Some(description) = description {
        schema["description"] = description;
    }
}

/// These words in any case, and with `-` or `_`. JSON schema has no flag for that.
fn any_case<'a>(words: impl IntoIterator<Item = &'a str>) -> Value {
    let class = |c: char| match c {
        '-' | '_' => "[-_]".to_owned(),
        _ if c.is_ascii_alphabetic() => format!("[{}{}]", c.to_ascii_lowercase(), c.to_ascii_uppercase()),
        _ => format!("[{c}]"),
    };
    let words: Vec<String> = words.into_iter().map(|word| word.chars().map(class).collect()).collect();
    json!({ "type": "string", "pattern": format!("^({})$", words.join("|")) })
}
