//! Turns one service as it is written into its stored form, and into the companions that its manifest adds.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use muster_model::ids::Name;
use muster_model::spec::{DEFAULT_NETWORKS, PlatformSpec, ServiceSpec};
use muster_model::view::Diagnostic;
use muster_spec::catalog::{Collected, Manifest};
use muster_spec::{SchemaOf, generated};
use muster_state::model::program::{self, Program};
use muster_state::model::{identity, roles};
use serde_json::{Map, Value, json};

use super::Catalog;
use super::library::{self, Entry};
use super::secrets::{named_in, refuse_references};
use super::templates::{Source, Templates, only_setup_reads_declared, words_of_members};
use crate::app::references::undeclared;
use crate::backup;
use crate::gateway::{login, routes};
use crate::kind::{Configurable, Problem};

const COMPANIONS_MAX: usize = 8;
/// The common fields in which the operator's keys are added to the manifest's. The others are replaced as a whole.
const MERGED: [&str; 4] = ["env", "resources", "update", "place"];

static SERVICE_SCHEMA: LazyLock<Value> = LazyLock::new(|| Catalog.schema());

/// The name and the fields of a service that a manifest adds.
type Companion = (Name, Map<String, Value>);

/// A catalog service as it is written.
#[derive(Debug, Clone)]
pub struct Written {
    pub name: Name,
    /// Its manifest.
    pub entry: Arc<Entry>,
    /// Its fields, without `kind`.
    pub fields: Map<String, Value>,
}

/// The result of an expansion.
pub struct Expanded {
    /// The service as it is stored.
    pub spec: ServiceSpec,
    /// The fields of each companion, by its full name.
    pub companions: Vec<(Name, Map<String, Value>)>,
}

/// The manifest's own settings among a service's fields.
fn own_settings(manifest: &Manifest, fields: &Map<String, Value>) -> Value {
    fields.clone().into_iter().filter(|(key, _)| !manifest.is_common_field(key)).collect()
}

/// The template values `name` and `settings`.
pub(super) fn own_values(
    name: &Name,
    manifest: &Manifest,
    fields: &Map<String, Value>,
) -> Map<String, Value> {
    let settings = manifest.schema.with_defaults(&own_settings(manifest, fields));
    Map::from_iter([("name".to_owned(), json!(name)), ("settings".to_owned(), settings)])
}

/// The template values that describe the rest of the platform.
fn wiring(manifest: &Manifest, platform: &PlatformSpec) -> Map<String, Value> {
    let defaults = DEFAULT_NETWORKS.iter().filter_map(|(name, ..)| Name::new(*name).ok());
    // Turning backups on must not change what a manifest renders.
    let written = platform.networks.keys().filter(|name| name.as_str() != backup::NETWORK);
    let kinds = platform.services.values().filter(|spec| !backup::is_backup(spec)).map(program::kind_name);
    let networks = defaults.chain(written.cloned());
    let networks: Value = networks
        .filter_map(|name| Some((name.to_string(), json!(platform.network(&name)?.subnet))))
        .collect();
    let role = |role: &'static str| {
        let roles::Holder { name, spec, exports } = roles::holder(platform, role)?;
        let replicas = spec.settings.get("replicas").and_then(Value::as_u64).unwrap_or(1);
        Some((
            role,
            json!({ "name": name, "program": program::kind_name(spec), "exports": exports, "replicas": replicas }),
        ))
    };
    let client = |(service, spec): (&Name, &ServiceSpec)| {
        let value = spec.settings.get(identity::KEY).filter(|value| value.is_object())?;
        Some(json!({ "service": service, "value": value, "origins": routes::origins(platform, spec) }))
    };
    let collect = |what: &Collected| match what {
        Collected::Oidc => ("oidc", platform.services.iter().filter_map(client).collect::<Value>()),
        Collected::Login => ("login", login::collected(platform).into()),
    };
    let values = [
        (
            "platform",
            json!({ "name": platform.platform, "networks": networks, "mesh": platform.mesh.subnet }),
        ),
        ("roles", manifest.wants.iter().filter_map(|wanted| role(wanted.as_str())).collect()),
        ("kinds", json!(kinds.collect::<BTreeSet<_>>())),
        ("collected", manifest.collects.iter().map(collect).collect()),
    ];
    values.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

impl Written {
    /// Expands it, with what its templates see of `platform`.
    ///
    /// # Errors
    /// The settings are invalid, or a template fails.
    pub fn expand(&self, platform: &PlatformSpec, schema_of: SchemaOf<'_>) -> Result<Expanded, Vec<Problem>> {
        let (manifest, settings) = (&self.entry.manifest, own_settings(&self.entry.manifest, &self.fields));
        let mistakes = manifest.schema.check(&settings, "").into_iter();
        let mut problems: Vec<Problem> =
            mistakes.map(|it| Problem::new(&it.path, it.message, it.help)).collect();
        if !problems.is_empty() && self.newer_manifest_accepts(&settings) {
            for problem in &mut problems {
                "the service's manifest is older than this setting; add `--upgrade-catalog`"
                    .clone_into(&mut problem.help);
            }
        }
        if let Some(reference) = refuse_references(&settings, "") {
            problems.retain(|problem| problem.path != reference.path);
            problems.push(reference);
        }
        let declared = manifest.schema.secrets(&manifest.schema.with_defaults(&settings), "");
        for (path, name) in &declared {
            problems.extend(undeclared(name, platform).map(|it| Problem::new(path, it.message, it.help)));
        }
        if !problems.is_empty() {
            return Err(problems);
        }
        let declared = declared.into_iter().map(|(_, name)| name).collect();
        self.expand_valid(platform, declared, schema_of).map_err(|problem| vec![problem])
    }

    fn newer_manifest_accepts(&self, settings: &Value) -> bool {
        let built_in = library::built_in(self.entry.manifest.name.as_str()).and_then(Result::ok);
        self.entry.origin.is_none()
            && built_in.is_some_and(|new| new.manifest.schema.check(settings, "").is_empty())
    }

    fn expand_valid(
        &self,
        platform: &PlatformSpec,
        declared: BTreeSet<Name>,
        schema_of: SchemaOf<'_>,
    ) -> Result<Expanded, Problem> {
        let Entry { manifest, digest, origin, packed, .. } = &*self.entry;
        let provides = self.provides()?;
        let mut wiring = wiring(manifest, platform);
        let mut values = own_values(&self.name, manifest, &self.fields);
        values.extend(wiring.clone());
        let templates = Templates::new(&self.entry, &values, None);
        let mut spec = self.service(&templates, &declared)?;
        let companions = self.companions(&templates, &declared, schema_of)?;
        let clients = wiring["collected"]["oidc"].as_array().into_iter().flatten();
        let clients = clients.filter_map(|client| Name::new(client["service"].as_str()?).ok()).collect();
        // What no member reads must not cause a new revision.
        let words = words_of_members(&self.entry);
        wiring.retain(|key, _| words.contains(key));
        let program = Program {
            service: self.name.clone(),
            name: manifest.name.clone(),
            version: manifest.version,
            digest: digest.clone(),
            origin: origin.clone(),
            manifest: packed.clone(),
            written: self.fields.clone(),
            wiring,
            secrets: manifest.secrets.clone(),
            clients,
            declared_for_setup: !declared.is_empty() && only_setup_reads_declared(&self.entry),
            declared: declared.into_iter().collect(),
            warnings: templates.warnings(),
            setup: manifest.setup.is_some(),
        };
        spec.settings.insert(program::KEY.to_owned(), json!(program));
        spec.settings.extend(provides.map(|provides| (roles::KEY.to_owned(), provides)));
        Ok(Expanded { spec, companions })
    }

    /// What stands for a service that cannot be expanded yet, so that the others can already see its role.
    #[must_use]
    pub fn outline(&self) -> Option<ServiceSpec> {
        let mut fields = json!({ "kind": self.entry.manifest.name });
        if let Ok(Some(provides)) = self.provides() {
            fields[roles::KEY] = provides;
        }
        serde_json::from_value(fields).ok()
    }

    fn provides(&self) -> Result<Option<Value>, Problem> {
        let manifest = &self.entry.manifest;
        let Some(role) = manifest.role else { return Ok(None) };
        let source = Source::inline("exports", manifest.exports.as_deref().unwrap_or_default());
        let templates = Templates::new(&self.entry, &own_values(&self.name, manifest, &self.fields), None);
        let exports = self.mapping(&source, generated::value(&templates.render(&source)?))?;
        Ok(Some(json!({ "role": role, "exports": exports })))
    }

    fn service(&self, templates: &Templates<'_>, declared: &BTreeSet<Name>) -> Result<ServiceSpec, Problem> {
        let source = Source::inline("service", &self.entry.manifest.service);
        let mut fields =
            self.mapping(&source, generated::service(&templates.render(&source)?, &SERVICE_SCHEMA))?;
        if let Some(key) =
            ["kind", program::KEY, roles::KEY].into_iter().find(|key| fields.contains_key(*key))
        {
            return Err(source.invalid(&self.entry, &format!("a manifest cannot set `{key}`")));
        }
        self.check_secrets(&source, &fields, declared)?;
        for (key, value) in self.fields.iter().filter(|(key, _)| self.entry.manifest.is_common_field(key)) {
            match (fields.get_mut(key), value) {
                (Some(Value::Object(all)), Value::Object(own)) if MERGED.contains(&key.as_str()) => {
                    all.extend(own.clone());
                }
                _ => drop(fields.insert(key.clone(), value.clone())),
            }
        }
        fields.insert("kind".to_owned(), program::KIND.into());
        let mut spec =
            generated::typed_service(&self.name, &fields.into()).map_err(|it| self.invalid(&source, &it))?;
        Catalog.canonicalize(&mut spec);
        Ok(spec)
    }

    fn companions(
        &self,
        templates: &Templates<'_>,
        declared: &BTreeSet<Name>,
        schema_of: SchemaOf<'_>,
    ) -> Result<Vec<Companion>, Problem> {
        let Some(text) = &self.entry.manifest.companions else { return Ok(Vec::new()) };
        let source = Source::inline("companions", text);
        let full_name = |suffix: &str| format!("{}-{suffix}", self.name);
        let output = generated::services(&templates.render(&source)?, &|suffix, kind| {
            schema_of(&full_name(suffix), kind)
        });
        let all = self.mapping(&source, output)?;
        if all.len() > COMPANIONS_MAX {
            return Err(source.invalid(&self.entry, &format!("more than {COMPANIONS_MAX} companions")));
        }
        let companion = |(suffix, fields): (String, Value)| {
            let name = Name::new(full_name(&suffix)).map_err(|_| {
                let message =
                    format!("`{}`, the name of its companion, is too long or invalid", full_name(&suffix));
                Problem::new("", message, "choose a shorter name")
            })?;
            generated::typed_service(&name, &fields).map_err(|error| self.invalid(&source, &error))?;
            let fields = self.mapping(&source, Ok(fields))?;
            self.check_secrets(&source, &fields, declared)?;
            Ok((name, fields))
        };
        all.into_iter().map(companion).collect()
    }

    /// A manifest gets no declared secret that the operator has not named in its settings.
    fn check_secrets(
        &self,
        source: &Source,
        fields: &Map<String, Value>,
        declared: &BTreeSet<Name>,
    ) -> Result<(), Problem> {
        let text = json!(fields).to_string();
        let files = fields.get("secrets").and_then(Value::as_array).into_iter().flatten();
        let files = files.filter_map(|file| file.get("source").unwrap_or(file).as_str());
        match named_in(&text).chain(files).find(|name| declared.iter().all(|known| known.as_str() != *name)) {
            Some(name) => {
                Err(source.invalid(&self.entry, &format!("no setting with `format: secret` names `{name}`")))
            }
            None => Ok(()),
        }
    }

    fn mapping(
        &self,
        source: &Source,
        output: Result<Value, Diagnostic>,
    ) -> Result<Map<String, Value>, Problem> {
        match output.map_err(|error| self.invalid(source, &error))? {
            Value::Null => Ok(Map::new()),
            Value::Object(map) => Ok(map),
            _ => Err(source.invalid(&self.entry, "expected a mapping")),
        }
    }

    fn invalid(&self, source: &Source, error: &Diagnostic) -> Problem {
        let message = format!("{}: {}", error.path, error.message);
        Problem { help: error.help.clone(), ..source.invalid(&self.entry, message.trim_start_matches(": ")) }
    }
}
