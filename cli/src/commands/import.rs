//! `muster import`: prints a spec for a Compose project. Needs a platform only to store secrets.

use std::collections::BTreeMap;

use anyhow::Result;
use muster_model::ids::Name;
use muster_runtime::context::Context;
use serde_json::json;

use super::{import_rdb, secret};
use crate::app::App;
use crate::args::{ComposeArgs, ImportCommand};
use crate::exit::{Exit, Failure};
use crate::import::{self, Imported, Level, Options, Secret, SecretSource};
use crate::output::{Tone, clean};
use crate::setup::record::Record;

/// The code of a project that cannot be imported.
const INVALID_COMPOSE: &str = "invalid-compose";

/// What `--store-secrets` did with a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
enum Storage {
    Stored,
    AlreadySet,
}

pub async fn run(app: &App, command: ImportCommand) -> Result<Exit> {
    match command {
        ImportCommand::Compose(args) => compose(app, *args).await,
        ImportCommand::Postgres(command) => Box::pin(super::import_postgres::run(app, command)).await,
        ImportCommand::Rdb(args) => import_rdb::run(app, &args),
    }
}

async fn compose(app: &App, args: ComposeArgs) -> Result<Exit> {
    let store = args.store_secrets;
    let imported = import::import(&options(app, args)?).map_err(|error| {
        Failure::new(Exit::Error, error.to_string()).code(INVALID_COMPOSE).hint(clean(&error.help))
    })?;
    let storage = if store { store_secrets(app, &imported).await? } else { BTreeMap::new() };
    if app.console.is_json() {
        let secret = |secret: &Secret| {
            let source =
                if matches!(secret.source, SecretSource::External(_)) { "external" } else { "generated" };
            json!({ "name": secret.name, "source": source, "place": secret.place, "storage": storage.get(&secret.name) })
        };
        let secrets: Vec<_> = imported.secrets.iter().map(secret).collect();
        let Imported { platform, spec, services, notes, .. } = &imported;
        app.console.json(&json!({ "platform": platform, "spec": spec, "services": services, "secrets": secrets, "report": notes }))?;
    } else {
        app.console.raw(imported.spec.as_bytes())?;
        summarize(app, &imported, &storage);
    }
    Ok(Exit::Ok)
}

fn options(app: &App, args: ComposeArgs) -> Result<Options> {
    let context = app.context_path().ok().and_then(|path| Some((Context::load(&path).ok()?.platform, path)));
    if let Some(((current, _), wanted)) = context.as_ref().zip(args.platform.as_ref())
        && args.store_secrets
        && current != wanted
    {
        let message =
            format!("the secrets would be stored in platform {current}, but the spec is for {wanted}");
        return Err(Failure::new(Exit::Refused, message).hint("select that platform with --context").into());
    }
    // The settings of the context do not apply to a spec for another platform.
    let context = context.filter(|(name, _)| args.platform.as_ref().is_none_or(|wanted| wanted == name));
    let record = context.as_ref().map(|(_, path)| Record::load(path)).transpose()?;
    let variables =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    Ok(Options {
        files: args.files,
        env_files: args.env_file,
        environment: variables.collect(),
        profiles: args.profile,
        platform: args.platform.or_else(|| context.map(|(name, _)| name)),
        platform_settings: record
            .and_then(|record| record.settings)
            .map(|settings| settings.yaml())
            .unwrap_or_default(),
        hosts: args.host,
        acme_email: args.acme_email,
        acme_directory: args.acme_directory,
        ha: args.ha,
        memory: args.memory,
        keep: args.keep,
        generate_secrets: args.generate_secrets,
        stores_secrets: args.store_secrets,
    })
}

/// A secret that has a value keeps it: another application may depend on it.
async fn store_secrets(app: &App, imported: &Imported) -> Result<BTreeMap<String, Storage>> {
    let client = app.client()?;
    let existing = secret::fetch(&client, None).await?;
    let mut storage = BTreeMap::new();
    for Secret { name, source, .. } in &imported.secrets {
        let SecretSource::External(Some(value)) = source else { continue };
        if existing.iter().any(|one| one.name == *name && one.version > 0) {
            storage.insert(name.clone(), Storage::AlreadySet);
        } else {
            secret::declared::store(&client, &Name::new(name)?, Some(value.clone().into_bytes())).await?;
            storage.insert(name.clone(), Storage::Stored);
        }
    }
    Ok(storage)
}

fn summarize(app: &App, imported: &Imported, storage: &BTreeMap<String, Storage>) {
    let (console, paint) = (&app.console, app.console.err_paint);
    let services: Vec<String> =
        imported.services.iter().map(|(name, kind)| format!("{name} ({kind})")).collect();
    console.note(format!("Imported for platform {}: {}", imported.platform, services.join(", ")));
    for (level, tone, heading) in [
        (Level::Todo, Tone::Warn, "To do"),
        (Level::LeftOut, Tone::Strong, "Left out"),
        (Level::Changed, Tone::Strong, "Changed"),
    ] {
        let notes: Vec<_> = imported.notes.iter().filter(|note| note.level == level).collect();
        if !notes.is_empty() {
            console.note(format!("\n{}", paint.tone(tone, &format!("{heading} ({})", notes.len()))));
            notes.iter().for_each(|note| console.note(format!("  {}", clean(&note.to_string()))));
        }
    }
    if !storage.is_empty() {
        console.note(format!("\n{}", paint.tone(Tone::Strong, "Secrets")));
    }
    for (name, done) in storage {
        console.note(match done {
            Storage::Stored => format!("  {name}: stored"),
            Storage::AlreadySet => format!(
                "  {name}: already has a value, which is kept; `muster secret set {name}` replaces it"
            ),
        });
    }
}
