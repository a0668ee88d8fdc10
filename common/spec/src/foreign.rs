//! Recognizes the files and field names of Compose and Kubernetes, and says what Muster has instead.

use muster_model::view::Diagnostic;

use crate::suggest::nearest;
use crate::tree::Tree;

/// Fields under another name: the foreign names, and Muster's.
const RENAMED: &[(&str, &str)] = &[
    ("environment envs variables", "env"),
    ("args cmd", "command"),
    ("test command", "argv"),
    ("workingDir workdir", "working_dir"),
    ("readOnly readOnlyRootFilesystem", "read_only"),
    ("scale instances", "replicas"),
    ("replicas scale instances nodes", "members"),
    ("containerPort targetPort target", "port"),
    ("mountPath target destination", "path"),
    ("source", "name"),
    ("username", "name"),
    ("username", "user"),
    ("name", "service"),
    ("name secretName", "source"),
    ("name", "platform"),
    ("hostname domain", "host"),
    ("interval periodSeconds", "every"),
    ("timeoutSeconds", "timeout"),
    ("httpGet", "http"),
    ("tcpSocket", "tcp"),
    ("cron", "schedule"),
    ("defaultMode", "mode"),
    ("networks", "network"),
    ("expose", "ports"),
    ("links", "uses"),
];

/// Fields that need more than another name: the foreign names, a field that identifies the mapping, and the hint.
const EXPLAINED: &[(&str, &str, &str)] = &[
    // The top level.
    ("version apiVersion", "muster", "remove it; `muster: 1` is the format version"),
    ("volumes", "muster", "remove it; a volume is declared by the service that mounts it"),
    ("configs", "muster", "put the content under `files:` of each service that needs it"),
    ("include", "muster", "a spec is one file; `muster import compose` merges several Compose files"),
    ("internal", "egress", "use `egress: deny`, which is the default"),
    ("ipam driver driver_opts external", "egress", "a network has only `subnet` and `egress`"),
    (
        "file environment value",
        "generate",
        "use `external: true`, and supply the value with `muster secret set`",
    ),
    // Any service.
    ("mem_limit memory", "kind", "use `resources: { memory: SIZE }`"),
    ("cpus cpu cpu_quota cpu_shares", "kind", "use `resources: { cpus: CORES }`"),
    ("pids_limit", "kind", "use `resources: { pids: NUMBER }`"),
    ("mem_reservation", "kind", RESERVED),
    ("requests reservations", "memory", RESERVED),
    (
        "deploy",
        "kind",
        "use `replicas` (or `members`), `resources`, `place` and `update` directly in the service",
    ),
    ("restart restartPolicy", "kind", "remove it; a container that exits is always restarted"),
    ("container_name hostname", "kind", "remove it; a service is reached by its own name"),
    ("nodeSelector affinity placement", "kind", "use `place: { labels: ... }` or `place: { hosts: ... }`"),
    ("constraints", "spread", "use `labels` or `hosts`"),
    ("failure_action", "on_failure", "use `on_failure: pause` or `on_failure: rollback`"),
    (
        "labels ingress route",
        "kind",
        "use `routes` to receive HTTP requests, and `place.labels` to select hosts",
    ),
    ("build", "kind", "only an `app` has `build`; build the image first, and name it in `image`"),
    (
        "pull_policy imagePullPolicy",
        "kind",
        "remove it; `muster apply` pins each image and pulls it if needed",
    ),
    ("logging profiles tty stdin_open", "kind", "remove it; Muster has no such setting"),
    ("extends", "kind", "share fields with an `x-` block and a merge key: `<<: *name`"),
    // Applications.
    ("healthcheck readinessProbe livenessProbe startupProbe", "probe", PROBE),
    ("test", "exec", "use `exec: { argv: [PROGRAM, ...] }`, without `CMD`"),
    (
        "retries start_period initialDelaySeconds failureThreshold",
        "every",
        "remove it; `update.deadline` is the time allowed for starting",
    ),
    ("env_file envFrom", "env", "list the variables under `env`; `muster import compose` does that for you"),
    ("stop_signal", "stop", "use `stop: { signal: SIGNAL }`"),
    ("stop_grace_period terminationGracePeriodSeconds", "stop", "use `stop: { timeout: DURATION }`"),
    ("published hostPort host_ip", "publish", "use `audience: public` and `publish: ADDRESS:PORT`"),
    ("configs", "files", "use `files: [{ path: PATH, content: TEXT }]`"),
    ("volumeMounts", "volumes", "use `volumes: [{ name: NAME, path: PATH }]`"),
    ("volumes_from", "volumes", "use `volumes: [{ name: NAME, path: PATH, from: SERVICE }]`"),
    (
        "cap_drop security_opt",
        "probe",
        "remove it; containers have no capabilities except those in `cap_add`",
    ),
    ("securityContext", "probe", "use `user`, `read_only` and `cap_add` directly in the service"),
    // Databases.
    ("version", "image", "select the version with `image`"),
    (
        "environment env",
        "users",
        "use this kind's own fields, such as `users`; Muster generates the passwords",
    ),
    ("volumes volumeMounts", "users", "remove it; this kind manages its own volumes"),
    ("ports expose", "users", "remove it; services connect through `uses`, and people with `muster tunnel`"),
    ("healthcheck", "users", "remove it; this kind has its own health checks"),
    ("password", "name", "remove it; Muster generates the password, and `muster conn` shows it"),
];

const RESERVED: &str = "remove it; each member reserves its full `resources.memory`";
const PROBE: &str = "use `probe` with `http: { port, path }`, `tcp: { port }` or `exec: { argv }`";

fn lists(names: &str, name: &str) -> bool {
    names.split(' ').any(|listed| listed == name)
}

/// What to write instead of the unknown field `written`, in a mapping that has the fields `known`.
#[must_use]
pub fn field_hint(written: &str, known: &[&str]) -> Option<String> {
    if written.contains('\u{a0}') {
        return Some("the name contains a non-breaking space (U+00A0); replace it by a space".to_owned());
    }
    let explained = EXPLAINED.iter().find(|(names, field, _)| lists(names, written) && known.contains(field));
    if let Some((.., hint)) = explained {
        return Some((*hint).to_owned());
    }
    let renamed = RENAMED.iter().find(|(names, field)| lists(names, written) && known.contains(field));
    let field = renamed.map(|(_, field)| *field).or_else(|| nearest(written, known.iter().copied()))?;
    Some(format!("did you mean `{field}`?"))
}

/// A hint if `written` is probably the required field `missing`, mistyped or under a foreign name.
#[must_use]
pub fn meant_for(written: &str, missing: &str) -> Option<String> {
    let renamed = RENAMED.iter().any(|(names, field)| *field == missing && lists(names, written));
    (renamed || nearest(written, [missing]).is_some()).then(|| format!("did you mean `{missing}`?"))
}

/// The error for a text that is a Compose file or a Kubernetes manifest.
#[must_use]
pub fn foreign_file(yaml: &str) -> Option<Diagnostic> {
    file(&crate::yaml::read(yaml).ok()?)
}

pub(crate) fn file(root: &Tree) -> Option<Diagnostic> {
    if root.get("muster").is_some() {
        return None;
    }
    let services = root.get("services");
    let any =
        |field: &str| services.iter().flat_map(|all| all.entries()).any(|(_, one)| one.get(field).is_some());
    let (at, message, help) = match root.get("apiVersion") {
        Some(at) => {
            (at, "this is a Kubernetes manifest, not a Muster spec", "start from the output of `muster init`")
        }
        None if !any("kind") && ["image", "build", "extends"].into_iter().any(any) => (
            services?,
            "this is a Compose file, not a Muster spec",
            "convert it with `muster import compose FILE > platform.yaml`",
        ),
        None => return None,
    };
    let (line, column) = (at.line.max(1), at.column.max(1));
    Some(Diagnostic { line, column, path: String::new(), message: message.to_owned(), help: help.to_owned() })
}
