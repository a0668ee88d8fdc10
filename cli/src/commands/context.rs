//! `muster context`: manages the stored platforms and credentials.

use std::path::Path;

use anyhow::{Context as _, Result};
use muster_model::ids::Name;
use muster_model::time::Timestamp;
use muster_runtime::certificate::{CaFacts, PeerCertificate};
use muster_runtime::context::Context;
use serde_json::json;

use crate::age::utc;
use crate::app::App;
use crate::args::ContextCommand;
use crate::contexts::Contexts;
use crate::exit::{Exit, Failure};
use crate::output::{Table, Tone};

pub fn run(app: &App, command: &ContextCommand) -> Result<Exit> {
    let contexts = Contexts::of_user()?;
    match command {
        ContextCommand::Import { file, name } => import(app, &contexts, file, name.as_ref()),
        ContextCommand::Ls => list(app, &contexts),
        ContextCommand::Use { name } => {
            contexts.set_current(name)?;
            print_result(app, name, true, &format!("Using context {name}"))
        }
    }
}

/// Stores a context. Only the first one becomes current automatically.
fn import(app: &App, contexts: &Contexts, file: &Path, name: Option<&Name>) -> Result<Exit> {
    let context = Context::load(file).with_context(|| format!("context {}", file.display()))?;
    let name = name.unwrap_or(&context.platform);
    contexts.prepare()?;
    let path = contexts.path(name);
    if !app.globals.yes && Context::load(&path).is_ok_and(|stored| loses_a_key(&stored, &context)) {
        let message = format!("context {name} already exists with a different key, which would be lost");
        let hint =
            "import it under another name with --name NAME, or pass --yes to replace the existing context";
        return Err(Failure::new(Exit::Refused, message).hint(hint).into());
    }
    context.store(&path)?;
    if contexts.current().is_none() {
        contexts.set_current(name)?;
        return print_result(app, name, true, &format!("Imported and selected context {name}"));
    }
    let in_use = contexts.current().as_ref() == Some(name);
    print_result(
        app,
        name,
        in_use,
        &format!("Imported context {name}; select it with `muster context use {name}`"),
    )
}

/// Whether the import would overwrite a different key for the same CA. A rebuild replaces the CA, so keys from before it
/// need no protection.
fn loses_a_key(stored: &Context, new: &Context) -> bool {
    let cas = |context: &Context| CaFacts::all(&context.ca_pem).unwrap_or_default();
    let known = cas(stored);
    let same_platform = cas(new).iter().any(|ca| known.iter().any(|known| known.digest == ca.digest));
    same_platform && stored.key_pem.expose() != new.key_pem.expose()
}

fn print_result(app: &App, name: &Name, in_use: bool, text: &str) -> Result<Exit> {
    if app.console.is_json() {
        app.console.json(&json!({ "name": name, "in_use": in_use }))?;
    } else {
        app.console.say(text)?;
    }
    Ok(Exit::Ok)
}

fn list(app: &App, contexts: &Contexts) -> Result<Exit> {
    let current = contexts.current();
    let mut table = Table::new(&["CURRENT", "NAME", "PLATFORM", "IDENTITY", "ENDPOINTS", "EXPIRES (UTC)"]);
    let mut all = Vec::new();
    for name in contexts.names()? {
        let in_use = current.as_ref() == Some(&name);
        let context = match Context::load(&contexts.path(&name)) {
            Ok(context) => context,
            Err(error) => {
                app.console.note(format!("{name}: {}", crate::exit::describe(&error.into())));
                continue;
            }
        };
        let own = PeerCertificate::from_pem(&context.certificate_pem).ok();
        let identity = own.as_ref().map(|own| own.identity.to_string()).unwrap_or_default();
        let expires = own.map(|own| Timestamp(own.not_after.saturating_mul(1000)));
        let mark = if in_use { "*" } else { "" };
        let (platform, endpoints) = (context.platform.to_string(), context.endpoints.join(" "));
        let until = expires.map(utc).unwrap_or_default();
        table.row(Tone::Plain, [mark, name.as_str(), &platform, &identity, &endpoints, &until]);
        all.push(json!({
            "name": name, "in_use": in_use, "platform": platform, "identity": identity,
            "endpoints": context.endpoints, "expires": expires,
        }));
    }
    if app.console.is_json() {
        app.console.json(&all)?;
    } else if table.is_empty() {
        app.console.say(
            "No contexts. Create a platform with `muster platform create`, or import a context with `muster \
             context import FILE`.",
        )?;
    } else {
        app.console.say(table.render(app.console.paint))?;
    }
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Globals;
    use crate::console::{Console, Format};
    use muster_runtime::ca::{Ca, LEAF_LIFETIME};
    use muster_runtime::identity::{Identity, Role};
    use muster_runtime::keys::NodeKey;

    fn context_file(dir: &Path, ca: &Ca) -> std::path::PathBuf {
        let (platform, id) = (Name::new("shop").unwrap(), Name::new("ann").unwrap());
        let key = NodeKey::generate().unwrap();
        let who =
            Identity { platform: platform.clone(), role: Role::Admin, id: id.clone(), name: id.clone() };
        let certificate_pem =
            ca.issue(&key.csr(&id).unwrap(), &who, LEAF_LIFETIME, 1_000_000_000).unwrap().pem;
        let (endpoints, pins, ca_pem) = (Vec::new(), Vec::new(), ca.pem().to_owned());
        let path = dir.join("new.json");
        Context { platform, endpoints, pins, ca_pem, certificate_pem, key_pem: key.pem() }
            .store(&path)
            .unwrap();
        path
    }

    #[test]
    fn replacing_a_key_of_the_same_platform_needs_confirmation() {
        let dir = tempfile::tempdir().unwrap();
        let contexts = Contexts::in_dir(&dir.path().join("muster"));
        let (console, out, _) = Console::buffered(Format::Json, "");
        let globals =
            Globals { context: None, output: Format::Json, yes: false, verbose: false, no_color: true };
        let mut app = App { console, globals };
        let ca = |now| Ca::create(&Name::new("shop").unwrap(), now).unwrap();
        let (old, rebuilt) = (ca(1_000_000_000), ca(2_000_000_000));

        let admin = context_file(dir.path(), &old);
        import(&app, &contexts, &admin, None).unwrap();
        import(&app, &contexts, &admin, None).unwrap();
        assert_eq!(out.lock().unwrap().iter().filter(|byte| **byte == b'{').count(), 2, "one object each");
        let other = context_file(dir.path(), &old);
        let refused = import(&app, &contexts, &other, None).unwrap_err();
        assert!(crate::exit::hint(&refused).unwrap().contains("--name"));
        import(&app, &contexts, &other, Some(&Name::new("viewer").unwrap())).unwrap();
        import(&app, &contexts, &context_file(dir.path(), &rebuilt), None).unwrap();
        app.globals.yes = true;
        import(&app, &contexts, &context_file(dir.path(), &rebuilt), None).unwrap();
    }
}
