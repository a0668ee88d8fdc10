//! Tests of `hints`, with error lines in the forms that common programs print.

use muster_model::observed::CrashCause::*;
use muster_model::plan::{FileSpec, OnChange};
use muster_runtime::secret::Secret;

use super::*;
use crate::fixtures;

fn hint(rendered: &Rendered, root: bool, log: &str) -> Option<(CrashCause, String)> {
    let secrets = SecretMap::from([
        ("a".to_owned(), Secret::new(b"hunter2\n".to_vec())),
        ("b".to_owned(), Secret::new(b"/k3Yb64 rest".to_vec())),
    ]);
    let hint = of_log(Crash { rendered, root, code: 1 }, log, &secrets)?;
    Some((hint.cause, hint.path.unwrap_or_default()))
}

#[test]
fn common_errors_give_their_cause_and_path() {
    for (line, cause, path) in [
        (
            r#"nginx: [emerg] mkdir() "/var/cache/nginx/a" failed (30: Read-only file system)"#,
            ReadOnlyRoot,
            "/var/cache/nginx/a",
        ),
        (
            "/entrypoint.sh: 88: cannot create /etc/php/a.ini: Read-only file system",
            ReadOnlyRoot,
            "/etc/php/a.ini",
        ),
        ("/entrypoint.sh: line 3: a.ini: Read-only file system", ReadOnlyRoot, ""),
        ("Error: EROFS: read-only file system, mkdir '/home/node/.cache'", ReadOnlyRoot, "/home/node/.cache"),
        ("OSError: [Errno 30] Read-only file system: '/app/db'", ReadOnlyRoot, "/app/db"),
        ("mkdir: cannot create directory ‘/srv/a’: Permission denied", AccessDenied, "/srv/a"),
        (
            "fopen(/srv/a): Failed to open stream: Permission denied in /app/index.php on line 3",
            AccessDenied,
            "/srv/a",
        ),
        ("tar: index.php: Cannot open: Permission denied", AccessDenied, ""),
        (
            r#"nginx: [emerg] chown("/var/cache/a", 101) failed (1: Operation not permitted)"#,
            Chown,
            "/var/cache/a",
        ),
        ("chmod: changing permissions of '/srv': Operation not permitted", Chmod, "/srv"),
        ("2026/01/02 03:04:05 [emerg] 8#8: setgid(33) failed (1: Operation not permitted)", SwitchUser, ""),
        ("su-exec: setgroups: Operation not permitted", SwitchUser, ""),
        (r#"error: failed switching to "app": operation not permitted"#, SwitchUser, ""),
        (r#"chroot("/var/empty"): Operation not permitted"#, Chroot, "/var/empty"),
        ("listen tcp :80: bind: permission denied", BindPort, ""),
        ("exec /usr/bin/caddy: operation not permitted", BindPort, "/usr/bin/caddy"),
        ("/libexec/stage0: 80: exec: /run/s6/bin/init: Permission denied", NoExec, "/run/s6/bin/init"),
        ("Error: /tmp/lib.so: failed to map segment from shared object", NoExec, "/tmp/lib.so"),
        (
            "muster-launcher: cannot execute /app: No such file or directory (os error 2)",
            ProgramNotFound,
            "/app",
        ),
        ("[FATAL tini (7)] exec /app failed: Permission denied", ProgramNotExecutable, "/app"),
        (
            "muster-launcher: cannot read /.muster/env: Permission denied (os error 13)",
            Launcher,
            "/.muster/env",
        ),
    ] {
        let log = format!("cp: /earlier: Permission denied\n{line}\nexiting\n");
        assert_eq!(hint(&fixtures::rendered(), false, &log), Some((cause, path.to_owned())), "{line}");
    }
}

#[test]
fn unrelated_errors_give_no_hint() {
    for line in
        ["ERROR: permission denied for table orders", "ping: Operation not permitted", "panic: /a", ""]
    {
        assert_eq!(hint(&fixtures::rendered(), false, line), None, "{line}");
    }
}

#[test]
fn a_setting_that_is_already_made_is_not_suggested() {
    let mut rendered = fixtures::rendered();
    rendered.options.writable_root = true;
    rendered.capabilities = vec!["CHOWN".to_owned(), "DAC_OVERRIDE".to_owned()];
    let chown = "chown: /srv: Operation not permitted";
    for line in [chown, "touch: /a: Read-only file system", "exec: /run/a: Permission denied"] {
        assert_eq!(hint(&rendered, true, line), None, "{line}");
    }
    assert!(hint(&rendered, false, chown).is_some(), "the capability has no effect without root");
}

#[test]
fn mounts_have_causes_of_their_own() {
    let mut rendered = fixtures::rendered();
    rendered.volumes.push(fixtures::data_volume());
    let path = "/etc/app.conf".to_owned();
    rendered.files.push(FileSpec { path, content: String::new(), mode: 0o400, on_change: OnChange::Restart });
    for (line, cause) in [
        ("sed: /etc/app.conf: Read-only file system", ReadOnlyMount),
        ("cat: /etc/app.conf: Permission denied", FileAccessDenied),
        ("touch: /data/a: Permission denied", VolumeAccessDenied),
        ("touch: /database: Permission denied", AccessDenied),
    ] {
        assert_eq!(hint(&rendered, false, line).unwrap().0, cause, "{line}");
    }
}

#[test]
fn no_secret_is_reported_as_a_path() {
    for subject in
        ["/srv/hunter2/a", "/k3Yb64", "postgres://app:pw@db/shop", "//app:pw@db", "/a?token=b", "/a\x1b[2J"]
    {
        let line = format!("open {subject}: read-only file system");
        assert_eq!(
            hint(&fixtures::rendered(), false, &line),
            Some((ReadOnlyRoot, String::new())),
            "{subject}"
        );
    }
}

#[test]
fn only_start_errors_about_the_program_give_a_hint() {
    let cause = |message: &str| of_start_error(message, false).map(|hint| hint.cause);
    assert_eq!(cause(r#"init: exec: "app": executable file not found in $PATH"#), Some(ProgramNotFound));
    assert_eq!(cause(r#"init: exec: "/app": permission denied"#), Some(ProgramNotExecutable));
    assert_eq!(cause("error mounting /a: no such file or directory"), None);
}
