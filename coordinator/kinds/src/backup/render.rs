//! The part of a backup container that is the same for every engine.

use std::collections::BTreeMap;

use muster_model::backup::{ASSIGNMENT_FILE, REPORT_PORT};
use muster_model::ids::Name;
use muster_model::network::Audience;
use muster_model::plan::{
    Ask, ContainerOptions, FileSpec, OnChange, Rendered, SharedVolume, StopSpec, UserIds, VolumeSpec,
};
use muster_model::spec::{BACKUP_ACCESS_KEY, BACKUP_SECRET_KEY, DEFAULT_REGION, Repository};
use muster_state::model::backup::key_secret;
use serde_json::{Value, json};

use super::settings::{Role, Settings};
use super::subject::{Subject, engine};
use super::{declared, platform, report};
use crate::kind::{Peer, RenderContext, parts};

/// The user of a container that shares no files with an engine.
const USER: UserIds = UserIds { uid: 9480, gid: 9480 };
const CONFIG_FILE: &str = "/muster/backup.json";
const CA_FILE: &str = "/muster/repository-ca.pem";
const WORK: &str = "/work";
const SOURCE: &str = "/source";

/// A file that holds a secret's value, and follows it without a restart.
pub fn secret_file(path: &str, secret: &str) -> FileSpec {
    parts::file(path, format!("${{secret:{secret}}}"), 0o400, OnChange::None)
}

/// Whether there is a repository and, for a sidecar, a member to mount.
pub fn has_inputs(context: &RenderContext<'_>, settings: &Settings) -> bool {
    repository(context).is_some() && (!settings.mounts_owner() || mounted(context, settings).is_some())
}

pub fn render(context: &RenderContext<'_>, settings: &Settings) -> Rendered {
    let mut rendered = container(context, settings);
    let mut engine_section = json!({});
    match subject(context, settings).zip(settings.method) {
        Some((subject, method)) => {
            add_volumes(&subject, settings, (engine(method).volumes)(subject.spec), &mut rendered);
            engine_section = (engine(method).adjust)(&subject, &mut rendered);
            if settings.tails {
                engine_section["tails"] = true.into();
            }
        }
        None if settings.role == Role::Platform => platform::adjust(context, &mut rendered),
        None => {}
    }
    let config = config(context, settings, &rendered, &engine_section);
    rendered.files.push(parts::file(CONFIG_FILE, format!("{config:#}\n"), 0o400, OnChange::None));
    rendered
}

fn subject<'a>(context: &'a RenderContext<'a>, settings: &'a Settings) -> Option<Subject<'a>> {
    static NO_CHILDREN: BTreeMap<Name, Vec<Peer>> = BTreeMap::new();
    let (service, spec, peers) = context.owner?;
    Some(Subject {
        context,
        role: settings.role.name(),
        service,
        spec: settings.subject.as_ref().unwrap_or(spec),
        upgrade_from: settings.upgrade_from.as_ref(),
        peers,
        children: context.uses.get(service).map_or(&NO_CHILDREN, |used| &used.children),
        loads: settings.loads,
    })
}

fn container(context: &RenderContext<'_>, settings: &Settings) -> Rendered {
    // A backup's id is typed by an operator, and the agent would replace a `${secret:NAME}` in it.
    let assignment = json!(context.assignment).to_string().replace('$', "\\u0024");
    let mut files = vec![
        parts::file(ASSIGNMENT_FILE, assignment, 0o400, OnChange::None),
        secret_file("/muster/secrets/access-key", &declared(BACKUP_ACCESS_KEY)),
        secret_file("/muster/secrets/secret-key", &declared(BACKUP_SECRET_KEY)),
    ];
    files
        .extend(settings.source.iter().map(|source| secret_file("/muster/secrets/key", &key_secret(source))));
    let ca = context.platform.backup.as_ref().and_then(|backup| backup.ca.as_ref());
    files.extend(ca.map(|ca| parts::file(CA_FILE, format!("{}\n", ca.trim()), 0o444, OnChange::None)));
    let ask = Ask::Http(parts::http("GET", REPORT_PORT, "/report"));
    Rendered {
        image: settings.image.clone(),
        content: None,
        command: ["python3", "-m", "muster_backup", "serve"].map(str::to_owned).to_vec(),
        first_command: None,
        env: BTreeMap::new(),
        user: USER,
        files,
        volumes: vec![VolumeSpec { name: work_volume(), path: WORK.to_owned(), may_be_empty: true }],
        tmpfs: Vec::new(),
        limits: settings.limits.clone(),
        capabilities: Vec::new(),
        stop: StopSpec { signal: "SIGTERM".to_owned(), timeout_ms: 10_000 },
        ports: vec![parts::port(REPORT_PORT, Audience::Members)],
        probes: vec![parts::probe(report::PROBE, 1_000, 3_000, ask)],
        actions: BTreeMap::new(),
        release: None,
        system_id: None,
        options: ContainerOptions { egress: true, ..ContainerOptions::default() },
    }
}

fn work_volume() -> Name {
    parts::known_name("work")
}

/// The owner's member whose volumes the container mounts, if it is on the same host.
fn mounted<'a>(context: &RenderContext<'a>, settings: &Settings) -> Option<&'a Peer> {
    let slot = if settings.mounts_owner() { context.me.slot } else { settings.mounts_slot? };
    context.owner?.2.iter().find(|peer| peer.slot == slot && peer.host == context.me.host)
}

/// A sidecar mounts the owner's volumes. A worker gets volumes of the same names, which the owner can inherit.
fn add_volumes(
    subject: &Subject<'_>,
    settings: &Settings,
    volumes: Vec<VolumeSpec>,
    rendered: &mut Rendered,
) {
    let is_worker = settings.role != Role::Backup;
    if let Some(member) = mounted(subject.context, settings) {
        rendered.options.shared_volumes.extend(volumes.iter().map(|volume| SharedVolume {
            owner: member.member,
            volume: volume.name.clone(),
            path: if is_worker { format!("{SOURCE}/{}", volume.name) } else { volume.path.clone() },
            read_only: is_worker,
        }));
    }
    if !is_worker {
        return;
    }
    // An app can have a volume called `work`.
    let spare = (0..=volumes.len()).map(|n| parts::known_name(&format!("work-{n}")));
    let mut names = std::iter::once(work_volume()).chain(spare);
    if let Some(free) = names.find(|name| volumes.iter().all(|volume| volume.name != *name)) {
        rendered.volumes[0].name = free;
    }
    rendered.volumes.extend(volumes.into_iter().map(|volume| VolumeSpec { may_be_empty: true, ..volume }));
}

fn repository(context: &RenderContext<'_>) -> Option<Value> {
    let backup = context.platform.backup.as_ref()?;
    let address = Repository::parse(&backup.repository).ok()?;
    Some(json!({
        "endpoint": address.endpoint(),
        "bucket": address.bucket,
        "path": address.path,
        "region": backup.region.as_deref().unwrap_or(DEFAULT_REGION),
        "ca_file": backup.ca.as_ref().map(|_| CA_FILE),
    }))
}

/// The content of [`CONFIG_FILE`].
fn config(context: &RenderContext<'_>, settings: &Settings, rendered: &Rendered, engine: &Value) -> Value {
    let own = rendered.volumes.iter().map(|volume| (&volume.name, &volume.path));
    let shared = rendered.options.shared_volumes.iter().map(|volume| (&volume.volume, &volume.path));
    let (source_volumes, volumes): (BTreeMap<_, _>, BTreeMap<_, _>) =
        own.chain(shared).filter(|(_, path)| *path != WORK).partition(|(_, path)| path.starts_with(SOURCE));
    json!({
        "service": settings.service.as_ref().unwrap_or(context.service),
        "method": settings.method.map_or_else(|| json!(Role::Platform), |method| json!(method)),
        "role": settings.role,
        "slot": context.me.slot,
        "slots": settings.slots.len(),
        "platform": { "name": context.platform.platform, "id": context.platform_id },
        "repository": repository(context),
        "volumes": volumes,
        "source_volumes": source_volumes,
        "engine": engine,
    })
}
