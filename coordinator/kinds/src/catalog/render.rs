//! A member of a catalog service: an application's container, with the manifest's command, files, reload and setup.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_model::ids::Name;
use muster_model::plan::{Act, ActionSpec, FileSpec, OnChange, Rendered};
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_spec::catalog::{self, Reload};
use muster_spec::generated;
use muster_state::model::identity;
use muster_state::model::program::{self, Program};
use serde_json::{Map, Value, json};

use super::expand::own_values;
use super::library::{self, Entry};
use super::secrets::{Access, is_mark};
use super::templates::{self, Source, Templates};
use crate::app::App;
use crate::app::settings::{Settings, Use};
use crate::kind;
use crate::kind::connection::Connection;
use crate::kind::{Kind, Peer, Problem, RenderContext, parts, setup, tls};

const RELOAD: &str = "reload";
const RELOAD_TIMEOUT_MS: u64 = 30_000;
/// A member's rendering is stored in one log entry of at most 2 MiB.
const RENDERED_LEN_MAX: usize = 1 << 20;

pub fn render(context: &RenderContext<'_>) -> Result<Rendered, Problem> {
    let mut rendered = App.render(context);
    let (Some(program), Some(entry)) = (program::of(context.spec), library::pinned(context.spec)) else {
        return Err(Problem::new(
            program::KEY,
            "the service has no manifest",
            "write a manifest's name as its `kind`",
        ));
    };
    let entry = entry.map_err(templates::problem)?;
    let mut access = Access::new(context.service, program);
    let values = values(context, &entry, program, &mut access);
    let access = Arc::new(access);
    let member = Member {
        templates: Templates::new(&entry, &values, Some(Arc::clone(&access))),
        entry: &entry,
        access,
    };
    if let Some(text) = &entry.manifest.command {
        rendered.command = member.command(&Source::inline("command", text))?;
    }
    for (index, file) in entry.manifest.files.iter().enumerate() {
        let file = member.file(index, file, &rendered.files)?;
        rendered.files.extend(file);
    }
    let names_ca = |text: &String| text.contains(tls::CA_FILE);
    let needs_ca = rendered.files.iter().map(|file| &file.content).chain(&rendered.command).any(names_ca);
    if needs_ca && rendered.files.iter().all(|file| file.path != tls::CA_FILE) {
        rendered.files.push(tls::own_ca_file());
    }
    rendered.actions.extend(entry.manifest.reload.as_ref().map(|reload| (RELOAD.to_owned(), action(reload))));
    if let Some(file) = &entry.manifest.setup {
        let source = Source::in_file(&entry, "setup", file);
        let steps = generated::value(&member.text(&source)?).map_err(|error| error.message);
        let probe = steps.and_then(|steps| setup::probe(steps, context.spec));
        rendered.probes.push(probe.map_err(|message| source.invalid(&entry, &message))?);
    }
    if json!(rendered).to_string().len() > RENDERED_LEN_MAX {
        return Err(Problem::new(
            "",
            "the files of one member are larger than 1 MiB",
            "use shorter settings",
        ));
    }
    Ok(rendered)
}

/// The single-host connection for an entry of `uses`, if that service has users.
pub fn connection(using: &Use, platform: &PlatformSpec) -> Option<Connection> {
    let spec: &ServiceSpec = platform.services.get(&using.service)?;
    kind(spec.kind.as_str())?.provider()?.connection_at(&using.service, spec, using.user.as_deref(), None)
}

fn peer(service: &Name, peer: &Peer) -> Value {
    let name = format!("{service}-{}", peer.slot);
    json!({ "slot": peer.slot, "host": peer.host, "name": name, "addresses": peer.addresses })
}

fn values(
    context: &RenderContext<'_>,
    entry: &Entry,
    program: &Program,
    access: &mut Access,
) -> Map<String, Value> {
    let service = context.service;
    let mut values = own_values(service, &entry.manifest, &program.written);
    values.extend(program.wiring.clone());
    let clients = values.get_mut("collected").and_then(|all| all.get_mut("oidc")?.as_array_mut());
    for (client, name) in clients.into_iter().flatten().filter_map(Value::as_object_mut).zip(&program.clients)
    {
        client.insert("secret".to_owned(), access.give(&identity::client_secret(service, name)).into());
    }
    let mut uses = Map::new();
    for using in &Settings::of(context.spec).uses {
        let name = &using.service;
        let members = context.uses.get(name).into_iter().flat_map(|used| &used.peers);
        let mut used =
            json!({ "host": name, "members": members.map(|it| peer(name, it)).collect::<Value>() });
        for (part, text) in connection(using, context.platform).unwrap_or_default().parts {
            let port = text.parse::<u16>().ok().filter(|_| part.ends_with("port"));
            used[part] = port.map_or_else(|| access.give_part(name, &text).into(), Value::from);
        }
        uses.insert(name.to_string(), used);
    }
    let client = identity::client(context.platform, service)
        .filter(|_| context.spec.settings.contains_key(identity::KEY));
    if let Some(identity::Client { id, secret, issuer }) = client {
        let oidc = json!({ "client_id": id, "client_secret": access.give(&secret), "issuer": issuer });
        values.insert("oidc".to_owned(), oidc);
    }
    let own = [
        ("me", peer(service, context.me)),
        ("peers", context.peers.iter().map(|it| peer(service, it)).collect()),
        ("image", json!(Settings::of(context.spec).image)),
        ("uses", uses.into()),
        ("targets", json!(context.targets)),
    ];
    values.extend(own.map(|(key, value)| (key.to_owned(), value)));
    values
}

/// The templates of one member.
struct Member<'a> {
    entry: &'a Entry,
    templates: Templates<'a>,
    access: Arc<Access>,
}

impl Member<'_> {
    fn with_placeholders(&self, source: &Source, output: &str) -> Result<String, Problem> {
        self.access.with_placeholders(output).map_err(|message| source.invalid(self.entry, message))
    }

    fn text(&self, source: &Source) -> Result<String, Problem> {
        self.with_placeholders(source, &self.templates.render(source)?)
    }

    fn command(&self, source: &Source) -> Result<Vec<String>, Problem> {
        let invalid = |message: &str| source.invalid(self.entry, message);
        let output = self.templates.render(source)?;
        if output.contains(is_mark) {
            return Err(invalid(
                "a secret is not allowed in a command, which `docker inspect` and `ps` show",
            ));
        }
        let words = generated::words(&output).map_err(|error| invalid(&error.message))?;
        let words: Option<Vec<String>> =
            serde_json::from_value(words).map_err(|_| invalid("expected a list of words"))?;
        let words = words.unwrap_or_default();
        if words.len() > 256 || words.iter().any(|word| word.contains('\0') || word.len() > 32 * 1024) {
            return Err(invalid("expected at most 256 words of at most 32 KiB, without NUL"));
        }
        Ok(words)
    }

    /// `None` if its condition is false.
    fn file(
        &self,
        index: usize,
        file: &catalog::File,
        others: &[FileSpec],
    ) -> Result<Option<FileSpec>, Problem> {
        if let Some(condition) = Source::of_condition(index, file)
            && self.templates.render(&condition)?.is_empty()
        {
            return Ok(None);
        }
        let source = Source::of_file(self.entry, index, file);
        let contains = |outer: &str, inner: &str| format!("{inner}/").starts_with(&format!("{outer}/"));
        let paths: BTreeSet<&str> = others.iter().map(|other| other.path.as_str()).collect();
        if let Some(other) =
            paths.into_iter().find(|other| contains(other, &file.path) || contains(&file.path, other))
        {
            return Err(
                source.invalid(self.entry, &format!("`{}` conflicts with the file `{other}`", file.path))
            );
        }
        let content =
            if file.verbatim { self.with_placeholders(&source, &source.text) } else { self.text(&source) }?;
        let on_change = match file.on_change {
            catalog::OnChange::Restart => OnChange::Restart,
            catalog::OnChange::Reload => OnChange::Reload(RELOAD.to_owned()),
            catalog::OnChange::None => OnChange::None,
        };
        Ok(Some(parts::file(&file.path, content, file.mode().unwrap_or(0o400), on_change)))
    }
}

fn action(Reload { signal, http, exec }: &Reload) -> ActionSpec {
    let run = match (http, exec) {
        (Some(http), _) => {
            Act::Http(parts::http(http.method.as_deref().unwrap_or("POST"), http.port, &http.path))
        }
        (None, Some(argv)) => Act::Exec { argv: argv.clone() },
        (None, None) => Act::Signal { signal: signal.clone().unwrap_or_default() },
    };
    ActionSpec { guard: None, run, timeout_ms: RELOAD_TIMEOUT_MS }
}
