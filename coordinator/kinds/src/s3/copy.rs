//! The setting `copy_from`, and the child service `NAME-copy` in which `muster service copy` runs rclone.
//!
//! The child is idle otherwise. It has the root passwords of both services as files.

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::MemberStatus;
use muster_model::plan::{Class, FileSpec, Limits, OnChange, Rendered, StopSpec, UserIds};
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Health;
use muster_state::model::claims;
use muster_state::model::observed::Observed;
use muster_state::state::ChildOrder;
use serde_json::{Value, json};

use super::settings::Settings;
use super::{PORT, render};
use crate::kind::settings::Fields;
use crate::kind::tls::{self, Tls};
use crate::kind::{
    Child, Kind, Layout, Lifecycle, Problem, RenderContext, ServiceFacts, Survivability, UpdateStep, parts,
};

/// The target's setting.
pub const SETTING: &str = "copy_from";
/// The image if the spec names none.
pub const IMAGE: &str = "muster/rclone:1.60";
const KIND: &str = "s3-copy";
const USER: UserIds = UserIds { uid: 9000, gid: 9000 };
const LIMITS: Limits =
    Limits { memory_bytes: 1024 * parts::MIB, cpu_millis: 0, pids: 200, shm_bytes: 16 * parts::MIB };

/// The child of a service with `copy_from`.
pub fn child(name: &Name, owner: &ServiceSpec, settings: &Settings) -> Option<Child> {
    let source = settings.copy_from.as_ref()?;
    let own = json!({ "source": source, "target": name, "network": settings.network, "image": settings.copy_image });
    let spec = ServiceSpec {
        kind: parts::known_name(KIND),
        settings: own.as_object().cloned().unwrap_or_default().into(),
        ..crate::kind::front::child(owner, &settings.network, 1, &settings.copy_image).spec
    };
    Some(Child { role: parts::known_name("copy"), spec, order: ChildOrder::AfterOwner })
}

/// Checks that the target can take the source's place: it has the buckets and users that the source's spec lists.
pub fn validate(name: &Name, target: &Settings, platform: &PlatformSpec) -> Vec<Problem> {
    let Some(from) = &target.copy_from else { return Vec::new() };
    let problem = |message: String, help: &str| vec![Problem::new(SETTING, message, help)];
    let Some(spec) = platform.services.get(from).filter(|spec| spec.kind.as_str() == "s3" && from != name)
    else {
        let help =
            "name the s3 service that has the objects, or remove `copy_from` once the copy is finished";
        return problem(format!("`{from}` is not another s3 service of this spec"), help);
    };
    // Claims move to the target with the apps that make them.
    let mut unclaimed = spec.clone();
    unclaimed.settings.remove(claims::KEY);
    let (source, _) = Settings::read(&unclaimed, None);
    if source.copy_from.is_some() {
        return problem(
            format!("`{from}` is itself the target of a copy"),
            "finish that copy, and remove its `copy_from` first",
        );
    }
    if source.network != target.network {
        let help = format!("set `network: {}` in this service", source.network);
        return problem(format!("`{from}` is in another network"), &help);
    }
    let buckets = source.buckets.iter().filter(|bucket| !target.buckets.contains(bucket)).map(|bucket| {
        let public = if bucket.public { ", public: true" } else { "" };
        let entry = format!("{{ name: {}, versioning: {}{public} }}", bucket.name, bucket.versioning);
        let message = format!(
            "bucket `{}` of `{from}` is missing here, or differs in `versioning` or `public`",
            bucket.name
        );
        Problem::new(SETTING, message, format!("list `{entry}` under `buckets:`"))
    });
    let users =
        source.users.iter().filter(|user| target.users.iter().all(|own| own.name != user.name)).map(|user| {
            Problem::new(
                SETTING,
                format!("user `{}` of `{from}` is missing here", user.name),
                "list it under `users:`",
            )
        });
    buckets.chain(users).collect()
}

/// The kind `s3-copy`.
pub struct Copier;

/// The child's settings.
struct Sides {
    source: Name,
    target: Name,
    network: Name,
    image: String,
}

impl Sides {
    fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| {
            let mut fields = Fields::new(&spec.settings);
            let mut service =
                |key| fields.get(key, "write a service name").unwrap_or_else(|| parts::known_name(key));
            let (source, target) = (service("source"), service("target"));
            let network = parts::network(&mut fields, "stornet", None);
            Self { source, target, network, image: parts::image(&mut fields, "image", IMAGE) }
        })
    }
}

/// How `muster-copy` reaches one service, and the file with its password.
fn side(context: &RenderContext<'_>, role: &str, service: &Name) -> Option<(Value, FileSpec)> {
    let settings = Settings::of(context.uses.get(service)?.spec);
    let scheme = if settings.tls == Tls::Required { "https" } else { "http" };
    let path = format!("/muster/secrets/{role}");
    let password = format!("${{secret:{}}}", render::secret(service, "root"));
    let buckets: Vec<&str> = settings.buckets.iter().map(|bucket| bucket.name.as_str()).collect();
    let side = json!({
        "name": service, "endpoint": format!("{scheme}://{service}:{PORT}"), "user": render::ROOT, "password_file": path,
        "buckets": buckets,
    });
    Some((side, parts::file(&path, password, 0o400, OnChange::None)))
}

fn files(context: &RenderContext<'_>, sides: &Sides) -> Vec<FileSpec> {
    let mut config = json!({ "ca": tls::CA_FILE });
    // The agent adds both services' names to the hosts file of a member that has `/muster/names`.
    let mut files = vec![
        parts::file("/etc/hosts", "127.0.0.1 localhost\n".to_owned(), 0o444, OnChange::None),
        parts::file("/muster/names", "/etc/hosts\n".to_owned(), 0o444, OnChange::Restart),
        tls::own_ca_file(),
    ];
    for (role, service) in [("source", &sides.source), ("target", &sides.target)] {
        if let Some((side, password)) = side(context, role, service) {
            config[role] = side;
            files.push(password);
        }
    }
    files.push(parts::file("/muster/copy.json", format!("{config:#}\n"), 0o444, OnChange::None));
    files
}

impl Kind for Copier {
    fn name(&self) -> &'static str {
        KIND
    }

    fn class(&self) -> Class {
        Class::Background
    }

    fn validate(&self, name: &Name, _spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        parts::refuse_standalone(name, platform, KIND, "set `copy_from:` in a service of kind `s3` instead")
    }

    fn layout(&self, _name: &Name, spec: &ServiceSpec) -> Layout {
        Layout {
            slots: 1,
            numbers: Vec::new(),
            apart: Vec::new(),
            networks: vec![Sides::of(spec).network.clone()],
            limits: LIMITS,
            one_per_host: false,
            never_with: Vec::new(),
            host_ports: Vec::new(),
            has_data: false,
            exclusive: false,
        }
    }

    fn uses(&self, spec: &ServiceSpec) -> Vec<Name> {
        let sides = Sides::of(spec);
        vec![sides.source.clone(), sides.target.clone()]
    }

    fn logins(&self, spec: &ServiceSpec) -> Vec<(Name, Option<String>)> {
        // No declared user has the root's name, so the member gets the services' names and no user's password.
        self.uses(spec).into_iter().map(|name| (name, Some(render::ROOT.to_owned()))).collect()
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        let sides = Sides::of(context.spec);
        Rendered {
            image: sides.image.clone(),
            content: None,
            command: vec!["sleep".to_owned(), "infinity".to_owned()],
            first_command: None,
            env: BTreeMap::new(),
            user: USER,
            files: files(context, sides),
            volumes: Vec::new(),
            tmpfs: Vec::new(),
            limits: LIMITS,
            capabilities: Vec::new(),
            stop: StopSpec { signal: "SIGTERM".to_owned(), timeout_ms: 5_000 },
            ports: Vec::new(),
            probes: Vec::new(),
            actions: BTreeMap::new(),
            release: None,
            system_id: None,
            options: Default::default(),
        }
    }

    fn interpret(&self, _spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        let seen = parts::observed(status);
        Observed { ready: seen.running, caught_up: seen.running, ..seen }
    }

    fn health(&self, service: &ServiceFacts<'_>) -> Health {
        parts::stateless_health(service)
    }

    fn survivability(&self, _service: &ServiceFacts<'_>) -> Survivability {
        Survivability::default()
    }
}

impl Lifecycle for Copier {
    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep {
        parts::one_at_a_time(service, |_| Ok(()))
    }

    fn may_stop(&self, _service: &ServiceFacts<'_>, _member: MemberId) -> Result<(), Reason> {
        Ok(())
    }
}
