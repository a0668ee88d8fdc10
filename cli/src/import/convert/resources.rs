//! Resource limits: those that the project states, and estimates for the others that Muster needs.

use muster_model::spec::Size;

use super::Context;
use super::catalog::Known;
use super::values::{MIB, parse, size};
use crate::import::compose::node::Node;
use crate::import::compose::syntax;
use crate::import::model::{App, Engine, Field, Setting, Text};
use crate::import::report::Origin;

const PIDS: u32 = 2048;
const ESTIMATE_MAX: u64 = 1 << 40;
/// What precedes the size of a heap, the unit that it implies, and the memory of the process in percent of it.
const HEAPS: [(&str, &str, u64); 8] = [
    ("-xmx", "", 200),
    ("maxheapsize=", "", 200),
    ("heap-size=", "", 200),
    ("max-old-space-size=", "m", 150),
    ("gomemlimit=", "", 125),
    ("memory-limit=", "", 150),
    ("--maxmemory=", "", 150),
    ("buffer-pool-size=", "", 150),
];

/// The value of `--memory` for a service, or the one that names no service.
fn option(cx: &Context<'_>, service: Option<&str>) -> Option<u64> {
    cx.options.memory.iter().rfind(|option| option.service.as_deref() == service).map(|option| option.bytes)
}

fn origin(service: &Node, key: &str) -> Origin {
    Origin { key: key.to_owned(), ..service.origin.clone() }
}

pub fn of_app(cx: &mut Context<'_>, service: &Node, known: &Known, app: &mut App) {
    let mut fields = limits(cx, service, 16);
    if !fields.iter().any(|field| field.key == "memory") {
        let (chosen, needed) = (option(cx, None), needed(cx, service, app));
        let limit = Size(needed.max(chosen.unwrap_or(known.memory_mib * MIB)).next_multiple_of(MIB));
        if chosen.is_none_or(|chosen| chosen < needed) {
            let name = &service.origin.service;
            let message = format!(
                "not set, so {limit} is an estimate, above which the app is killed; check it, or import with `--memory {name}=SIZE`"
            );
            cx.report.todo(&origin(service, "mem_limit"), message);
        }
        fields.insert(0, Field::new("memory", Setting::bare(limit)));
    }
    if !fields.iter().any(|field| field.key == "pids") {
        fields.push(Field::new("pids", Setting::bare(PIDS)));
        let message =
            format!("an app without `pids_limit` can have {PIDS} processes and threads (`resources.pids`)");
        cx.report.changed(&cx.project.root.origin, message);
    }
    app.fields.push(Field::new("resources", Setting::Map(fields)));
}

pub fn of_database(cx: &mut Context<'_>, service: &Node, engine: Engine) -> Option<Field> {
    let minimum_mib = match engine {
        Engine::Postgres | Engine::Mariadb => 256,
        Engine::Redis | Engine::Nats => 64,
        Engine::S3 => 512,
    };
    let fields = limits(cx, service, minimum_mib);
    if !fields.iter().any(|field| field.key == "memory") {
        let effect = if engine == Engine::Redis { ", 256MiB, of which data can take 60%" } else { "" };
        let name = &service.origin.service;
        cx.report.changed(
            &origin(service, "mem_limit"),
            format!("not set, so the kind's default applies{effect}; `--memory {name}=SIZE` changes it"),
        );
    }
    (!fields.is_empty()).then(|| Field::new("resources", Setting::Map(fields)))
}

/// The memory that a reservation, shared memory or a stated heap size calls for.
fn needed(cx: &mut Context<'_>, service: &Node, app: &App) -> u64 {
    let deployed = service
        .open("deploy")
        .and_then(|deploy| deploy.open("resources")?.open("reservations")?.take("memory"));
    let reserved = size(cx, service.take("mem_reservation").or(deployed));
    let shared = syntax::size(&service.peek_text("shm_size"));
    let texts = app.env.iter().chain(app.entrypoint.iter().flatten()).chain(&app.command);
    texts.filter_map(heap).chain(reserved).chain(shared).max().unwrap_or(0).min(ESTIMATE_MAX)
}

fn heap(text: &Text) -> Option<u64> {
    let setting = format!("{}={}", text.name, text.value).to_ascii_lowercase().replace('_', "-");
    let sizes = HEAPS.iter().filter_map(|(prefix, unit, percent)| {
        let size =
            setting.rsplit_once(prefix)?.1.split(|c: char| !c.is_ascii_alphanumeric() && c != '.').next()?;
        Some(syntax::size(&format!("{size}{unit}"))?.min(ESTIMATE_MAX) * percent / 100)
    });
    sizes.max()
}

/// The limits that the file or `--memory SERVICE=SIZE` states.
fn limits(cx: &mut Context<'_>, service: &Node, minimum_mib: u64) -> Vec<Field> {
    let deployed = service.open("deploy").and_then(|deploy| deploy.open("resources")?.open("limits"));
    let take = |own, key| {
        [service.take(own), deployed.and_then(|limits| limits.take(key))].into_iter().flatten().last()
    };
    let mut fields = Vec::new();
    let memory = take("mem_limit", "memory");
    let stated = size(cx, memory);
    if let Some(bytes) = option(cx, Some(&service.origin.service)).or(stated) {
        let node = memory.unwrap_or(service);
        if bytes < minimum_mib * MIB {
            cx.report.changed(&node.origin, format!("raised to Muster's minimum of {minimum_mib}MiB"));
        }
        fields.push(Field::new(
            "memory",
            Setting::bare(Size(bytes.next_multiple_of(MIB).max(minimum_mib * MIB))),
        ));
    }
    let cpus =
        parse(cx, take("cpus", "cpus"), "0.5", |text| text.parse::<f64>().ok()).filter(|cpus| *cpus > 0.0);
    fields.extend(cpus.map(|cpus| Field::new("cpus", Setting::bare(cpus.clamp(0.01, 1024.0)))));
    let pids = parse(cx, take("pids_limit", "pids"), "200", |text| text.parse::<i64>().ok());
    let pids = pids.map(|pids| if pids > 0 { pids.clamp(16, 100_000) } else { 100_000 });
    fields.extend(pids.map(|pids| Field::new("pids", Setting::bare(pids))));
    fields
}
