//! The Python package `muster_postgres`: its files, its entry points, and the corrections that bring it to older members.

use muster_model::plan::{OnChange, Rendered};

use super::defaults_1;
use super::settings::Settings;
use crate::kind::correction::{Part, Severity};
use crate::kind::{Correction, parts};

const DIRECTORY: &str = "/muster/muster_postgres";
const LAUNCHER: &str = "/muster/launcher.py";

macro_rules! modules {
    ($($path:literal,)*) => { &[$(($path, include_str!(concat!("muster_postgres/", $path)))),*] };
}

/// Paths below [`DIRECTORY`], with their content. After a release, any change needs a [`Correction`].
const MODULES: &[(&str, &str)] = modules![
    "__init__.py",
    "converge/__init__.py",
    "converge/accounts.py",
    "converge/common.py",
    "converge/databases.py",
    "converge/extensions.py",
    "converge/main.py",
    "converge/roles.py",
    "launcher/__init__.py",
    "launcher/backlog.py",
    "launcher/first_start.py",
    "launcher/main.py",
    "launcher/quorum.py",
    "launcher/rewind.py",
    "replication/__init__.py",
    "replication/clone.py",
    "replication/guards.py",
    "replication/monitor.py",
    "replication/primary.py",
    "replication/progress.py",
    "replication/standby.py",
    "server.py",
];

/// Commands and `patroni.yml` name these paths, so they also work for members without the package.
const ENTRY_POINTS: [(&str, &str); 4] = [
    (LAUNCHER, "launcher.main"),
    ("/muster/converge.py", "converge.main"),
    ("/muster/replication/clone.py", "replication.clone"),
    ("/muster/replication/monitor.py", "replication.monitor"),
];

pub const LAUNCHER_CORRECTION: Correction = Correction {
    code: "postgres-launcher",
    summary: "Patroni replaces a lost synchronous standby at once, switches over faster, and closes two ways to lose commits",
    severity: Severity::DataLoss,
    is_in: |rendered| rendered.files.iter().any(|file| file.path == LAUNCHER),
    parts: &[Part::Command, Part::File(LAUNCHER)],
};

pub const RECOVERY_CORRECTION: Correction = Correction {
    code: "postgres-recovery",
    summary: "an overloaded primary recovers, a former one rejoins in seconds, an interrupted clone is repeated, and after a full outage asynchronous replicas wait for their primary",
    severity: Severity::DataLoss,
    is_in: |rendered| rendered.files.iter().any(|file| file.path.starts_with(DIRECTORY)),
    parts: &[
        Part::Directory(DIRECTORY),
        Part::File(LAUNCHER),
        Part::File("/muster/converge.py"),
        Part::File("/muster/converge_base.py"),
        Part::File("/muster/converge_common.py"),
        Part::File("/muster/converge_databases.py"),
        Part::File("/muster/converge_extensions.py"),
        Part::File("/muster/converge_roles.py"),
        Part::File("/muster/replication/clone.py"),
        Part::File("/muster/replication/guards.py"),
        Part::File("/muster/replication/monitor.py"),
        Part::File("/muster/replication/primary.py"),
        Part::File("/muster/replication/progress.py"),
        Part::File("/muster/replication/server.py"),
        Part::File("/muster/replication/standby.py"),
    ],
};

/// With this variable, each child of the postmaster gives up the container's OOM protection and takes the score 0.
const OOM_ADJUST: &str = "PG_OOM_ADJUST_FILE";

pub const PRIORITY_CORRECTION: Correction = Correction {
    code: "postgres-priorities",
    summary: "at the memory limit the kernel kills a backend instead of Patroni or the postmaster, base copies are rate-limited, the WAL is compressed, pg_cron has workers of its own, and subscriptions tolerate a busy publisher",
    severity: Severity::Normal,
    is_in: |rendered| rendered.env.contains_key(OOM_ADJUST),
    parts: &[
        Part::Env(OOM_ADJUST),
        Part::File("/muster/muster_postgres/converge/common.py"),
        Part::File("/muster/muster_postgres/converge/main.py"),
        Part::File("/muster/muster_postgres/replication/clone.py"),
        Part::File("/muster/muster_postgres/replication/guards.py"),
        Part::Text { path: "/muster/patroni.yml", old: "", new: WAL_COMPRESSION },
    ],
};

const QUORUM_MODULE: &str = "/muster/muster_postgres/launcher/quorum.py";

pub const QUORUM_CORRECTION: Correction = Correction {
    code: "postgres-quorum-commit",
    summary: "a commit waits for either of two standbys, so a lost or slow replica no longer pauses writes",
    severity: Severity::Normal,
    is_in: |rendered| rendered.files.iter().any(|file| file.path == QUORUM_MODULE),
    parts: &[Part::File(QUORUM_MODULE), Part::File("/muster/muster_postgres/launcher/main.py")],
};

/// A local parameter. Autovacuum writes whole pages to the WAL without waiting for the synchronous standby, and commits
/// then wait until all of that has been sent.
const WAL_COMPRESSION: &str = "\n    wal_compression: lz4";

/// The line for `patroni.yml`. An operator's own image may lack LZ4.
pub fn wal_compression(settings: &Settings) -> &'static str {
    let is_default = !settings.parameters.contains_key("wal_compression");
    let is_current = !defaults_1::lacks_replication_monitor(settings.defaults);
    if is_default && is_current && settings.engine.is_ours { WAL_COMPRESSION } else { "" }
}

/// Adds the files, and starts Patroni through the launcher.
pub fn add_to(rendered: &mut Rendered) {
    // Patroni and its configuration are the last two words; a shell may precede them.
    let program = rendered.command.len().saturating_sub(2);
    rendered.command.splice(program..program, ["/opt/patroni/bin/python", "-I", LAUNCHER].map(str::to_owned));
    rendered.env.insert(OOM_ADJUST.to_owned(), "/proc/self/oom_score_adj".to_owned());
    let modules = MODULES.iter().map(|(path, text)| (format!("{DIRECTORY}/{path}"), (*text).to_owned()));
    let entry_points = ENTRY_POINTS.map(|(path, module)| {
        let text = format!(
            "import sys\n\nif __name__ == \"__main__\":\n    sys.path.append(\"/muster\")\n    \
             from muster_postgres.{module} import main\n    sys.exit(main())\n"
        );
        (path.to_owned(), text)
    });
    rendered.files.extend(
        modules.chain(entry_points).map(|(path, text)| parts::file(&path, text, 0o444, OnChange::Restart)),
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::postgres_ha;
    use crate::kind::correction::withhold;

    #[test]
    fn a_member_of_0_3_keeps_exactly_its_own_scripts() {
        let current = postgres_ha(r#"{"kind":"postgres","defaults":2}"#).render(0);
        let mut released = current.clone();
        released.files.retain(|file| !file.path.ends_with(".py"));
        let names = "launcher converge converge_base converge_common converge_databases converge_extensions converge_roles";
        let replication = "clone guards monitor primary progress server standby"
            .split(' ')
            .map(|name| format!("replication/{name}"));
        for name in names.split(' ').map(str::to_owned).chain(replication) {
            released.files.push(parts::file(&format!("/muster/{name}.py"), name, 0o444, OnChange::None));
        }
        assert!(RECOVERY_CORRECTION.is_added(&released, &current));
        assert_eq!(withhold(&[&RECOVERY_CORRECTION], &current, &released), released);
    }
}
