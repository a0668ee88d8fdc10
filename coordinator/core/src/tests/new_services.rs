//! What new services are rendered as, from a spec file to the stored renderings: `tests/golden/new-services`.
//!
//! A golden file has the first member of each service. Every rendered file has a hash there, so its text can be abridged.

use std::fmt::Write;
use std::sync::LazyLock;

use muster_model::spec::{BACKUP_ACCESS_KEY, BACKUP_PASSPHRASE, BACKUP_SECRET_KEY, declared_secret};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::app_secrets::plan_of;
use super::*;
use crate::kind::Configurable;
use crate::kinds::{self, golden};
use crate::spec::validate::validate_spec;
use crate::state::Rendering;

/// The name of each case, and the settings of its service `main`. The first case of a kind is named after it, and the others
/// store only their differences from that one.
const CASES: &[(&str, &str)] = &[
    ("app", "image: 'shop:1'"),
    ("app-backup", "image: 'shop:1', volumes: ['data:/data']"),
    ("app-job", "image: 'shop:1', jobs: { migrate: { command: [migrate], run: before-rollout } }"),
    ("app-standby", "image: 'shop:1', volumes: ['data:/data'], standby: { failover: automatic }"),
    ("gateway", ""),
    ("mariadb", ""),
    ("mariadb-arbitrated", "mode: ha, members: 2, router: haproxy"),
    ("mariadb-backup", ""),
    ("mariadb-maxscale", "router: maxscale, proxy_image: 'maxscale:1'"),
    ("mariadb-metrics", "metrics: true"),
    ("mariadb-proxysql", "router: proxysql, proxy_image: 'proxysql:1'"),
    ("mariadb-single", "mode: single"),
    ("mariadb-tls", "tls: required"),
    ("nats", ""),
    ("nats-single", "members: 1"),
    ("node-exporter", ""),
    ("postgres", ""),
    ("postgres-asynchronous", "mode: ha, synchronous: false"),
    ("postgres-backup", ""),
    ("postgres-metrics", "metrics: true"),
    ("postgres-pool", "pool: { mode: transaction }"),
    ("postgres-single", "mode: single"),
    ("postgres-tls", "tls: required"),
    ("redis", ""),
    ("redis-backup", ""),
    ("redis-metrics", "metrics: true"),
    ("redis-replicated", "mode: replicated, failover: automatic"),
    ("redis-single", "mode: single, flavour: redis"),
    ("redis-tls", "mode: replicated, tls: required"),
    ("redis-valkey", "mode: cluster, flavour: valkey"),
    ("s3", ""),
    ("s3-backup", ""),
    ("s3-drives", "mode: distributed, drives: 4"),
    ("s3-metrics", "metrics: true"),
    ("s3-single", "mode: single"),
    ("s3-tls", "tls: required"),
];

/// The settings of which every value needs a case.
const CHOICES: [&str; 3] = ["mode", "router", "flavour"];
/// Kinds that run only during a drill or a copy. They have no `defaults`, and golden cases of their own.
const TEMPORARY: [&str; 2] = ["s3-copy", "writer"];
/// Longer lines are cut, and values get a hash instead.
const LINE_MAX: usize = 200;
/// Files with these extensions are copies of source files, so only their hashes are stored.
const SCRIPTS: [&str; 5] = ["go", "lua", "pl", "py", "sh"];

static STATES: LazyLock<BTreeMap<&str, State>> =
    LazyLock::new(|| CASES.iter().map(|(case, settings)| (*case, rendered(case, settings))).collect());

/// Each field and file of each service: a line that determines its whole value, and the lines of its text.
type Entries = BTreeMap<String, (String, Vec<String>)>;

fn kind_of(case: &str) -> &'static str {
    CASES.iter().map(|(first, _)| *first).find(|first| case.starts_with(first)).unwrap()
}

/// The state once the leader has rendered the members of a new platform. A case named `KIND-backup` has a repository.
fn rendered(case: &str, settings: &str) -> State {
    let backup =
        if case.ends_with("-backup") { "backup: { repository: https://s3.example.com/backups }" } else { "" };
    let kind = kind_of(case);
    let yaml =
        format!("muster: 1\nplatform: demo\n{backup}\nservices:\n  main: {{ kind: {kind}, {settings} }}\n");
    let spec = Arc::new(validate_spec(&yaml).unwrap_or_else(|found| panic!("{case}: {found:?}")).spec);
    let mut world = World::for_apps(3);
    for secret in [BACKUP_ACCESS_KEY, BACKUP_SECRET_KEY, BACKUP_PASSPHRASE] {
        let (name, sealed) = (declared_secret(&name(secret)), "value".to_owned());
        world.must(CommandKind::PutSecret { name, sealed, replaces: 0, certificate: None });
    }
    assert_eq!(plan_of(&world, &spec).refusals, [], "{case}");
    world.apply_spec(&spec);
    assert!((0..50).any(|_| world.lead() == 0), "{case} does not settle");
    world.state
}

fn first_rendering<'a>(state: &'a State, service: &Name) -> Option<&'a Rendering> {
    state.members_of(service).into_values().next()?.1.rendering.as_ref()
}

fn hash(text: &str) -> String {
    format!("sha256:{}", hex::encode(&Sha256::digest(text)[..8]))
}

fn cut(line: &str) -> String {
    line.char_indices()
        .nth(LINE_MAX)
        .map_or_else(|| line.to_owned(), |(end, _)| format!("{}...", &line[..end]))
}

fn field(value: &Value) -> (String, Vec<String>) {
    let text = value.to_string();
    (if cut(&text) == text { text } else { format!("{} {}", hash(&text), cut(&text)) }, Vec::new())
}

fn entries(state: &State) -> Entries {
    let mut entries = Entries::new();
    for (service, row) in &state.services {
        entries.insert(format!("{service} settings"), field(&json!(row.spec.settings)));
        let Some(Rendering { rendered, guard, container_hash, .. }) = first_rendering(state, service) else {
            continue;
        };
        entries.insert(format!("{service} container"), field(&json!(container_hash)));
        entries.insert(format!("{service} guard"), field(&json!(guard)));
        for file in &rendered.files {
            let line = format!("{:o} {} {}", file.mode, json!(file.on_change), hash(&file.content));
            let is_script = file.path.rsplit_once('.').is_some_and(|(_, end)| SCRIPTS.contains(&end));
            let text = if is_script { "" } else { &file.content };
            entries.insert(format!("{service} file {}", file.path), (line, text.lines().map(cut).collect()));
        }
        for (key, value) in json!(rendered).as_object().unwrap().iter().filter(|(key, _)| *key != "files") {
            match value.as_array().filter(|items| items.iter().all(Value::is_object)) {
                Some(items) => entries.extend(
                    (0..).zip(items).map(|(at, item)| (format!("{service} {key}[{at:02}]"), field(item))),
                ),
                None => drop(entries.insert(format!("{service} {key}"), field(value))),
            }
        }
    }
    entries
}

/// The entries that differ from `base`. Of a file that both have, only the lines that differ are listed.
fn differences(entries: &Entries, base: &Entries) -> String {
    let mut text = String::new();
    for (key, (line, lines)) in entries.iter().filter(|(key, entry)| base.get(*key) != Some(entry)) {
        writeln!(text, "{key}: {line}").unwrap();
        let before = base.get(key).map_or(&[][..], |(_, lines)| lines);
        for (sign, these, others) in [('-', before, &lines[..]), ('+', lines, before)] {
            for line in these.iter().filter(|line| !line.trim().is_empty() && !others.contains(line)) {
                writeln!(text, "  {sign} {line}").unwrap();
            }
        }
    }
    for key in base.keys().filter(|key| !entries.contains_key(*key)) {
        writeln!(text, "{key}: absent").unwrap();
    }
    text
}

#[test]
fn new_services_are_rendered_as_their_golden_files() {
    let all: BTreeMap<&str, Entries> = STATES.iter().map(|(case, state)| (*case, entries(state))).collect();
    let file = |(case, settings): &(&str, &str)| {
        let (kind, none) = (kind_of(case), Entries::new());
        let (base, note) = if kind == *case {
            (&none, String::new())
        } else {
            (&all[kind], format!(", compared with {kind}.txt"))
        };
        let text = differences(&all[case], base);
        assert!(text.lines().any(|line| !line.contains(" settings: ")), "{case} is rendered like {kind}");
        (format!("{case}.txt"), format!("# {case} {{{settings}}}{note}\n{text}"))
    };
    golden::compare_files("new-services", &CASES.iter().map(file).collect());
}

#[test]
fn every_kind_and_mode_has_a_case_with_the_defaults_of_a_new_service() {
    let mut covered = BTreeSet::from(TEMPORARY.map(str::to_owned));
    for (case, settings) in CASES {
        assert!(!settings.contains("defaults:") && !settings.contains("version:"), "{case} sets a default");
        let state = &STATES[case];
        for (_, row) in state.services.iter().filter(|(service, _)| first_rendering(state, service).is_some())
        {
            let (kind, settings) = (&row.spec.kind, &row.spec.settings);
            covered.insert(kind.to_string());
            covered.extend(
                CHOICES.iter().filter_map(|key| Some(format!("{kind} {key}: {}", settings.get(*key)?))),
            );
        }
    }
    let mut needed = BTreeSet::new();
    for kind in kinds::ALL {
        needed.insert(kind.name().to_owned());
        let schema = kind.configurable().map(Configurable::schema).unwrap_or_default();
        for key in CHOICES {
            let values = constants(&schema["properties"][key]);
            needed.extend(values.iter().map(|value| format!("{} {key}: {value}", kind.name())));
        }
    }
    assert!(needed.contains(r#"redis mode: "cluster""#), "the schemas' choices were not found: {needed:?}");
    let missing: Vec<&String> = needed.difference(&covered).collect();
    assert!(missing.is_empty(), "no entry in CASES for {missing:?}");
}

/// The values that a schema lists, at any depth.
fn constants(schema: &Value) -> Vec<&Value> {
    let alternatives = ["anyOf", "oneOf"].into_iter().filter_map(|key| schema[key].as_array()).flatten();
    let listed = schema["enum"].as_array().into_iter().flatten().chain(schema.get("const"));
    alternatives.flat_map(constants).chain(listed.filter(|value| value.is_string())).collect()
}
