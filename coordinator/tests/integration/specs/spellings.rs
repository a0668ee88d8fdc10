//! The spellings of Compose and Kubernetes give the same stored spec as Muster's own, or an error that names the cause.

use muster_core::model::drill::DrillSpec;
use muster_core::spec::validate::validate_spec;
use muster_model::spec::PlatformSpec;
use serde_json::{Value, json};

use super::schema::Editor;

/// A file whose service `a` has this kind and these fields; without a kind, they are top-level fields.
fn file(kind: &str, fields: &str) -> String {
    let head = "muster: 1\nplatform: p\n";
    let others = "secrets: {key: {generate: 32}}\nservices:\n  db: {kind: postgres, network: proxy}\n  edge: {kind: gateway}\n";
    let fields = fields.replace('\n', if kind.is_empty() { "\n" } else { "\n    " });
    match kind {
        "" => format!("{head}{fields}\n"),
        "app" => format!("{head}{others}  a:\n    kind: app\n    image: a:1\n    {fields}\n"),
        _ => format!("{head}services:\n  a:\n    kind: {kind}\n    {fields}\n"),
    }
}

fn stored(yaml: &str) -> PlatformSpec {
    validate_spec(yaml).unwrap_or_else(|found| panic!("{yaml}{found:?}")).spec
}

/// Adds the settings that every new engine or gateway is stored with.
fn add_pins(document: &mut Value) {
    let Some(services) = document.get_mut("services").and_then(Value::as_object_mut) else { return };
    for service in services.values_mut() {
        let (key, value) = match service["kind"].as_str() {
            Some("postgres") => ("version", "17"),
            Some("mariadb") => ("version", "11.8"),
            Some("redis") => ("version", "8.0"),
            Some("s3") => ("image", "muster/minio:2026-02-12-p2"),
            Some("gateway") => {
                service["ipv6"] = json!(true);
                continue;
            }
            _ => continue,
        };
        service["defaults"] = json!(2);
        service[key] = json!(value);
        if service["kind"] == "postgres" || service["kind"] == "mariadb" {
            service["query_statistics"] = json!(true);
        }
    }
}

/// Kind, another spelling, and the canonical one.
const SAME: &[(&str, &str, &str)] = &[
    ("", "mesh: {port: '51821', mtu: 1380.0}", "mesh: {port: 51821, mtu: 1380}"),
    ("", "detection: LAN\nx-note: [1]", "detection: lan"),
    ("", "networks: {a: 10.1.0.0/24}", "networks: {a: {subnet: 10.1.0.0/24}}"),
    ("", "networks:\nservices:\nmesh: ~", ""),
    (
        "",
        "secrets: {k: {generate: '32'}, l: {external: 'yes'}}",
        "secrets: {k: {generate: 32}, l: {external: true}}",
    ),
    ("", "images: {build_args: [A=1.10]}", "images: {build_args: {A: '1.10'}}"),
    ("", "images: {mirrors: {docker.io: m.example}}", "images: {mirrors: {docker.io: [m.example]}}"),
    ("redis", "resources: {memory: 512m, cpus: '0.5'}", "resources: {memory: 512MiB, cpus: 0.5}"),
    ("redis", "resources: {limits: {memory: 1.5Gi, cpu: 500m}}", "resources: {memory: 1536MiB, cpus: 0.5}"),
    (
        "redis",
        "resources: {limits: {cpus: '2', pids: 1_000}, memory: 2gb}",
        "resources: {memory: 2GiB, cpus: 2, pids: 1000}",
    ),
    ("redis", "update: {deadline: 1m30s, soak: 0}", "update: {deadline: 90s, soak: 0s}"),
    (
        "redis",
        "place: {labels: [disk=ssd, rack=07], hosts: h1}",
        "place: {labels: {disk: ssd, rack: '07'}, hosts: [h1]}",
    ),
    (
        "redis",
        "place: {labels: {ssd: yes}, hosts: [1, 2]}",
        "place: {labels: {ssd: 'yes'}, hosts: ['1', '2']}",
    ),
    ("redis", "maxmemory: 100mb\nnode_timeout: 7.5s", "maxmemory: 100MiB\nnode_timeout: 7500ms"),
    (
        "redis",
        "shards: '4'\neviction: ALLKEYS_LRU\nmetrics: 'true'",
        "shards: 4\neviction: allkeys-lru\nmetrics: true",
    ),
    ("redis", "users: [app, {name: web}]\nshards: null", "users: [{name: app}, {name: web}]"),
    (
        "postgres",
        "users: [app, web]\ndatabases: [shop]",
        "users: [{name: app}, {name: web}]\ndatabases: [{name: shop}]",
    ),
    ("postgres", "users: app\nextensions: pg_trgm", "users: [{name: app}]\nextensions: [{name: pg_trgm}]"),
    ("postgres", "databases: {name: shop, owner: app}", "databases: [{name: shop, owner: app}]"),
    ("postgres", "mode: HA\nsynchronous: 'off'", "mode: ha\nsynchronous: false"),
    ("postgres", "parameters: [work_mem=8MB]\nusers:", "parameters: {work_mem: 8MB}\nusers: []"),
    (
        "mariadb",
        "users: [web]\ndatabases: shop\ngcache: 1G",
        "users: [{name: web}]\ndatabases: [{name: shop}]\ngcache: 1GiB",
    ),
    ("nats", "users: [web]\nstorage: 2.5GB", "users: [{name: web}]\nstorage: 2500MB"),
    ("s3", "buckets: [media, 2024]", "buckets: [{name: media}, {name: '2024'}]"),
    (
        "s3",
        "buckets: media\nusers: [{name: web, buckets: media}]",
        "buckets: [{name: media}]\nusers: [{name: web, buckets: [media]}]",
    ),
    ("app", "env: {PORT: 8080, DEBUG: true}", "env: {PORT: '8080', DEBUG: 'true'}"),
    ("app", "env: [PORT=8080, A=b=c, E=]", "env: {PORT: '8080', A: b=c, E: ''}"),
    ("app", "env: [{name: PORT, value: 8080}, {A: 1}]", "env: {PORT: '8080', A: '1'}"),
    ("app", "command: sh -c 'echo a b'", "command: [sh, -c, echo a b]"),
    (
        "app",
        "command: [sleep, 1.50]\nentrypoint: /init -v",
        "command: [sleep, '1.50']\nentrypoint: [/init, -v]",
    ),
    ("app", "ports: [8080, '9090']", "ports: [{port: 8080}, {port: 9090}]"),
    ("app", "ports: 8080", "ports: [{port: 8080}]"),
    (
        "app",
        "ports: [53/udp, {port: '54', protocol: UDP}]",
        "ports: [{port: 53, protocol: udp}, {port: 54, protocol: udp}]",
    ),
    ("app", "ports: [22:22]", "ports: [{port: 22, audience: public, publish: '0.0.0.0:22'}]"),
    ("app", "tmpfs: /a:size=32m\ncap_add: cap_chown", "tmpfs: [{path: /a, size: 32MiB}]\ncap_add: [CHOWN]"),
    ("app", "volumes: [data:/data]", "volumes: [{name: data, path: /data}]"),
    ("app", "files: {path: /a, content: 42, mode: 0640}", "files: [{path: /a, content: '42', mode: '0640'}]"),
    ("app", "secrets: key\ntmpfs: /cache", "secrets: [{source: key}]\ntmpfs: [{path: /cache}]"),
    ("app", "uses: db\nnetworks: proxy", "uses: [{service: db}]\nnetworks: [proxy]"),
    (
        "app",
        "networks: {proxy: {}}\ndepends_on: {db: {condition: service_healthy}}",
        "networks: [proxy]\ndepends_on: [db]",
    ),
    ("app", "depends_on: db", "depends_on: [db]"),
    (
        "postgres",
        "tls: required\npublish: {port: '5432', allow: 192.0.2.7}",
        "tls: required\npublish: {port: 5432, allow: [192.0.2.7]}",
    ),
    ("gateway", "ports: {http: '8080'}\ndrain: {delay: 0.5s}", "ports: {http: 8080}\ndrain: {delay: 500ms}"),
    ("app", "replicas: '2'\nuser: '1000'\nread_only: 'false'", "replicas: 2\nuser: 1000\nread_only: false"),
    ("app", "shm_size: 256m\nulimits: {nproc: '512'}", "shm_size: 256MiB\nulimits: {nproc: 512}"),
    ("app", "probe: {tcp: 80, every: 1m30s}", "probe: {tcp: {port: 80}, every: 90s}"),
    ("app", "probe: {exec: [test, 1]}", "probe: {exec: {argv: [test, '1']}}"),
    ("app", "probe: {exec: test -f /ok}", "probe: {exec: {argv: [test, -f, /ok]}}"),
    ("app", "stop: {signal: quit, timeout: 1.5s}", "stop: {signal: SIGQUIT, timeout: 1500ms}"),
    (
        "app",
        "jobs: {j: {command: run 1, env: [A=1], run: before_rollout, timeout: 1h30m, resources: {limits: {cpu: 250m}}}}",
        "jobs: {j: {command: [run, '1'], env: {A: '1'}, run: before-rollout, timeout: 90m, resources: {cpus: 0.25}}}",
    ),
    ("app", "ports: 80\nroutes: a.example", "ports: [{port: 80}]\nroutes: [{host: a.example}]"),
    (
        "app",
        "ports: 80\nroutes: {host: a.example, port: '80', allow: 192.0.2.0/24, rate_limit: 5}",
        "ports: [{port: 80}]\nroutes: [{host: a.example, port: 80, allow: [192.0.2.0/24], rate_limit: {average: 5}}]",
    ),
];

#[test]
fn another_spelling_is_stored_like_the_canonical_one_and_fits_the_schema() {
    let editor = Editor::new();
    let mut failures = Vec::new();
    for (kind, other, canonical) in SAME {
        let (other, canonical) = (file(kind, other), file(kind, canonical));
        // Without any respelling, as a coordinator reads a stored spec.
        let (mut document, _) = muster_spec::parse_document::<Value>(&canonical).unwrap();
        add_pins(&mut document);
        let wanted: PlatformSpec = serde_json::from_value(document).unwrap();
        for yaml in [other, canonical] {
            match validate_spec(&yaml) {
                Ok(parsed) if parsed.spec == wanted => {}
                Ok(parsed) => failures.push(format!("{yaml}stored as {}", json!(parsed.spec.services))),
                Err(found) => failures.push(format!("{yaml}{found:?}")),
            }
            failures.extend(editor.complaint(&yaml).map(|why| format!("{yaml}{why}")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[test]
fn the_schema_allows_empty_fields_and_extensions() {
    let service =
        json!({ "kind": "redis", "users": null, "shards": null, "mode": null, "place": null, "x-a": 1 });
    let document =
        json!({ "muster": 1, "platform": "p", "x-a": null, "mesh": null, "services": { "a": service } });
    stored(&document.to_string());
    assert_eq!(Editor::new().complaint_about(&document), None);
}

#[test]
fn values_of_earlier_releases_are_stored_as_written() {
    for (kind, key, value) in [
        ("nats", "storage", json!("10GB")),
        ("nats", "storage", json!("2048 MiB")),
        ("nats", "storage", json!(2_147_483_648_u64)),
        ("redis", "node_timeout", json!("6000ms")),
        (
            "postgres",
            "parameters",
            json!({ "jit": false, "max_connections": "200", "random_page_cost": 1.1 }),
        ),
        ("app", "files", json!([{ "path": "/a", "content": "${A:-b}", "mode": "644" }])),
        ("app", "env", json!({ "A": "${A:-b}" })),
    ] {
        let spec = json!(stored(&file(kind, &format!("{key}: {value}"))));
        assert_eq!(spec["services"]["a"][key], value);
    }
}

/// Kind, fields with the error in their last line, and a part of the message or hint.
const REFUSED: &[(&str, &str, &str)] = &[
    ("", "version: '3.8'", "`muster: 1`"),
    ("", "volumes:", "has no value"),
    ("", "volumes: {data: {}}", "declared by the service"),
    ("", "secrets: {k: {file: ./k.txt}}", "muster secret set"),
    ("", "services:\n  db: {kind: redis}\n  a: {image: nginx}", "`kind: app`"),
    ("redis", "replace_after: 30", "no unit"),
    ("redis", "node_timeout: 1.5", "no unit"),
    ("redis", "maxmemory: 1,5g", "comma"),
    ("redis", "resources: {memory: 512}", "in bytes"),
    ("redis", "resources:\n  memory: 1g\n  limits: {memory: 2g}", "set twice"),
    ("redis", "resources:\n  requests: {memory: 1Gi}", "reserves its full"),
    ("redis", "shards: 010", "octal"),
    ("redis", "shards:", "has no value"),
    ("redis", "place: {hosts: 3}", "expected a list"),
    ("postgres", "version: 16", "set `image`"),
    ("nats", "version: 2", "with `image`"),
    ("postgres", "replicas: 3", "`members`"),
    ("postgres", "environment: {POSTGRES_USER: a}", "such as `users`"),
    ("postgres", "users:\n  - app\n  - Web", "invalid user name"),
    ("postgres", "users:\n  - name: app\n    password: x", "generates the password"),
    ("postgres", "tls: true", "`required`"),
    ("app", "environment: {A: b}", "`env`"),
    ("app", "healthcheck: {test: [CMD, x]}", "`probe`"),
    ("app", "mem_limit: 1g", "resources: { memory"),
    ("app", "restart: always", "always restarted"),
    ("app", "deploy: {replicas: 2}", "`replicas`"),
    ("app", "ports:\n  - 80\n  - containerPort: 81", "`port`"),
    ("app", "ports:\n  - 80\n  - 80", "listed twice"),
    ("app", "volumes:\n  - name: a\n    mountPath: /a", "`path`"),
    ("app", "probe:\n  tcp: 80\n  interval: 5s", "`every`"),
    ("app", "env:\n  - A=1\n  - 1B=2", "invalid variable name"),
    ("app", "env:\n  - {name: A, valueFrom: {}}", "${secret:NAME}"),
    ("app", "replicas: ${N:-2}", "is not expanded"),
    ("app", "depends_on:\n  db: {condition: service_completed_successfully}", "before-rollout"),
    // Neither may mean that the route is open to everybody.
    ("app", "ports: 80\nroutes:\n  - host: a.example\n    allow:", "allow"),
    ("app", "ports: 80\nroutes:\n  - host: a.example\n    basic_auth:", "`secret`"),
];

#[test]
fn what_is_ambiguous_or_foreign_is_refused_with_its_cause() {
    let mut failures = Vec::new();
    for (kind, fields, told) in REFUSED {
        let yaml = file(kind, fields);
        let found = validate_spec(&yaml).err().unwrap_or_default();
        let last = yaml.lines().count() as u64;
        if !matches!(&found[..], [one] if one.line == last && format!("{} {}", one.message, one.help).contains(told))
        {
            failures.push(format!("{yaml}{found:?}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[test]
fn a_compose_file_or_a_manifest_gets_one_error() {
    for (yaml, told) in [
        ("version: '3'\nservices:\n  web:\n    image: nginx\nvolumes:\n  data:\n", "muster import compose"),
        ("x-a: &a {build: .}\nservices:\n  web:\n    <<: *a\n", "muster import compose"),
        ("apiVersion: apps/v1\nkind: Deployment\n", "muster init"),
    ] {
        let found = validate_spec(yaml).unwrap_err();
        assert!(found.len() == 1 && found[0].help.contains(told), "{found:?}");
    }
}

#[test]
fn drills_have_the_same_spellings() {
    let drill = |fields: &str| {
        muster_spec::parse_document::<DrillSpec>(&format!("name: d\nservice: s\n{fields}")).unwrap().0
    };
    assert_eq!(
        drill(
            "x-a: &a {hold: 1m30s}\n<<: *a\ndrill: '1'\nfault: kill_host\ntarget: sync-standby\nthresholds: {rto: 1.5s, lost: '2'}"
        ),
        drill(
            "hold: 90s\ndrill: 1\nfault: kill-host\ntarget: sync_standby\nthresholds: {rto: 1500ms, lost: 2}"
        ),
    );
}
