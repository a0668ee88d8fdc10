//! The kind `writer`: the single member that writes to a service during a drill. Only the coordinator creates it.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, Name};
use muster_model::network::Audience;
use muster_model::observed::MemberStatus;
use muster_model::plan::{
    Act, ActionSpec, Ask, Class, FileSpec, Limits, OnChange, Rendered, StopSpec, UserIds, VolumeSpec,
};
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Health;
use muster_state::model::observed::Observed;
use serde_json::json;

use super::kind;
use crate::kind::settings::Fields;
use crate::kind::{
    Kind, Layout, Lifecycle, Policy, Problem, RenderContext, ServiceFacts, Survivability, UpdateStep,
    WriterEngine, parts, tls,
};

/// The writer's image. Its tag versions the writer's configuration and output, not Muster: hosts keep it across upgrades.
pub const IMAGE: &str = "muster/writer:0.1.0";
const PROGRAM: &str = "/usr/local/bin/muster-writer";
const CONFIG: &str = "/muster/writer.json";
/// The writer of Muster 0.1 exits when it is configured for HTTP, and that of 0.2 with a load.
const OUTDATED: &str =
    "the writer exits; if an earlier Muster built its image, run `muster image build writer`";
const STATUS_PORT: u16 = 9_099;
/// The lowest rate, per second, that detects a write gap of half a second.
const WRITES_MIN: u64 = 20;
const WRITES_DEFAULT: u64 = 50;
/// User and group of the image.
const USER: UserIds = UserIds { uid: 10_001, gid: 10_001 };
const LIMITS: Limits =
    Limits { memory_bytes: 64 * parts::MIB, cpu_millis: 0, pids: 50, shm_bytes: 16 * parts::MIB };

/// The kind `writer`.
pub struct Writer;

struct Settings {
    target: Option<Name>,
    /// For an app: `https://HOST@GATEWAY,.../PATH`.
    url: Option<String>,
    network: Name,
    image: String,
    writes_per_second: u64,
    /// Bytes per second of background writes.
    load: Option<u64>,
}

impl Settings {
    fn read(spec: &ServiceSpec, platform: Option<&PlatformSpec>) -> (Self, Vec<Problem>) {
        let mut fields = Fields::new(&spec.settings);
        let target = fields.required("target", "write the name of the service that is written to");
        let url = fields.get("url", "write the URL that is requested");
        let network = parts::network(&mut fields, "dbnet", platform);
        let image = parts::image(&mut fields, "image", IMAGE);
        let writes_per_second =
            fields.number("writes_per_second", WRITES_MIN, 1_000).unwrap_or(WRITES_DEFAULT);
        let load = fields.number("load", 1, 1 << 30);
        (Self { target, url, network, image, writes_per_second, load }, fields.finish())
    }

    fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| Self::read(spec, None).0)
    }
}

fn files(context: &RenderContext<'_>, settings: &Settings) -> Vec<FileSpec> {
    let mut files = vec![parts::file(CONFIG, config(context, settings), 0o400, OnChange::Restart)];
    files.extend(tls::ca_file(&files, OnChange::Restart));
    files
}

fn config(context: &RenderContext<'_>, settings: &Settings) -> String {
    let target = settings.target.as_ref().and_then(|name| context.uses.get_key_value(name));
    let known = target.and_then(|(name, used)| Some((name, used, kind(used.spec.kind.as_str())?)));
    let endpoints = known
        .map(|(name, used, kind)| {
            let user = kind.drillable().and_then(|kind| kind.writes_as(used.spec).ok().flatten());
            kind.endpoints(name, used.spec, &used.peers, &used.children, user.as_deref())
        })
        .unwrap_or_default();
    let write = endpoints
        .into_iter()
        .find(|endpoint| endpoint.role == "write")
        .map(|end| end.url.replace(tls::CA, tls::CA_FILE));
    let (engine, endpoint) = match &settings.url {
        Some(url) => (Some(WriterEngine::Http), Some(url.clone())),
        None => (known.and_then(|(_, _, kind)| Some(kind.drillable()?.writer())), write),
    };
    let mut config = json!({
        "engine": engine,
        "endpoints": endpoint.into_iter().collect::<Vec<String>>(),
        "run": format!("{}-{}", context.service, context.me.member),
        "ledger": "/data/ledger",
        "listen": format!("0.0.0.0:{STATUS_PORT}"),
        "writes_per_second": settings.writes_per_second,
    });
    if let Some(bytes) = settings.load {
        config["load"] = bytes.into();
    }
    format!("{config:#}\n")
}

impl Kind for Writer {
    fn name(&self) -> &'static str {
        "writer"
    }

    fn class(&self) -> Class {
        Class::App
    }

    fn validate(&self, name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        let mut problems = Settings::read(spec, Some(platform)).1;
        problems.extend(parts::refuse_standalone(
            name,
            platform,
            "writer",
            "remove it: `muster drill run` creates the writer",
        ));
        problems
    }

    fn policy(&self, _spec: &ServiceSpec) -> Policy {
        Policy { independent_members: true, ..Policy::DEFAULT }
    }

    fn layout(&self, _name: &Name, spec: &ServiceSpec) -> Layout {
        Layout {
            slots: 1,
            numbers: Vec::new(),
            apart: Vec::new(),
            networks: vec![Settings::of(spec).network.clone()],
            limits: parts::limits(spec, &LIMITS),
            one_per_host: false,
            never_with: Vec::new(),
            host_ports: Vec::new(),
            // The write log is on this host's disk, and only one writer may run at a time.
            has_data: true,
            exclusive: true,
        }
    }

    fn uses(&self, spec: &ServiceSpec) -> Vec<Name> {
        let settings = Settings::of(spec);
        settings.target.iter().filter(|_| settings.url.is_none()).cloned().collect()
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        let settings = Settings::of(context.spec);
        let argv = |verb: &str| [PROGRAM, verb, "--config", CONFIG].map(str::to_owned).to_vec();
        let verify = ActionSpec { guard: None, run: Act::Exec { argv: argv("verify") }, timeout_ms: 240_000 };
        Rendered {
            image: settings.image.clone(),
            content: None,
            command: argv("run"),
            first_command: None,
            env: BTreeMap::new(),
            user: USER,
            files: files(context, settings),
            volumes: vec![VolumeSpec {
                name: parts::known_name("ledger"),
                path: "/data".to_owned(),
                may_be_empty: false,
            }],
            tmpfs: Vec::new(),
            limits: parts::limits(context.spec, &LIMITS),
            capabilities: Vec::new(),
            stop: StopSpec { signal: "SIGTERM".to_owned(), timeout_ms: 10_000 },
            ports: vec![parts::port(STATUS_PORT, Audience::Members)],
            probes: vec![parts::probe(
                "status",
                1_000,
                1_000,
                Ask::Http(parts::http("GET", STATUS_PORT, "/status")),
            )],
            actions: BTreeMap::from([("verify".to_owned(), verify)]),
            release: None,
            system_id: None,
            options: Default::default(),
        }
    }

    /// The writer is ready once its writes have been acknowledged for a while without a gap.
    fn interpret(&self, spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        let mut seen = parts::observed(status);
        let is_http = Settings::of(spec).url.is_some();
        if !seen.running {
            if (is_http || Settings::of(spec).load.is_some()) && status.restarts > 0 {
                OUTDATED.clone_into(&mut seen.detail);
            }
            return seen;
        }
        let body = parts::answer_json(status, "status").unwrap_or_default();
        let steady = body["steady"] == true;
        seen.ready = steady;
        seen.caught_up = steady;
        seen.writes = Some(steady);
        if !steady {
            // A database's errors are not shown: they can quote data.
            seen.detail = match body["last_error"].as_str().filter(|_| is_http) {
                Some(error) => format!("requests are not succeeding consistently ({error})"),
                None => "writes are not succeeding consistently".to_owned(),
            };
        }
        seen
    }

    fn health(&self, service: &ServiceFacts<'_>) -> Health {
        parts::stateless_health(service)
    }

    fn survivability(&self, service: &ServiceFacts<'_>) -> Survivability {
        parts::stateless_survivability(service)
    }
}

impl Lifecycle for Writer {
    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep {
        parts::one_at_a_time(service, |_| Ok(()))
    }

    fn may_stop(&self, _service: &ServiceFacts<'_>, _member: MemberId) -> Result<(), Reason> {
        Ok(())
    }
}
