//! Turns an agent's crash hint into advice that names the fields of an application's spec.

use muster_model::observed::{CrashCause, CrashHint, MemberStatus};
use muster_state::model::observed::Observed;

/// Adds the advice to the detail of a member that is not ready.
#[must_use]
pub fn explained(mut seen: Observed, status: &MemberStatus) -> Observed {
    // A detail without a container means that the agent refuses to create one (`Member::is_missing`).
    let applies = !seen.ready && !status.container_hash.is_empty();
    if let Some(advice) = status.hint.as_ref().filter(|_| applies).and_then(advice) {
        seen.detail = if seen.detail.is_empty() { advice } else { format!("{}; {advice}", seen.detail) };
    }
    seen
}

/// What failed, and which field helps.
#[must_use]
pub fn advice(hint: &CrashHint) -> Option<String> {
    let subject = |otherwise| hint.path.as_deref().unwrap_or(otherwise);
    let (file, program) = (subject("a file"), subject("the program"));
    let grant = |capabilities: &str| match hint.root {
        true => format!("add `cap_add: [{capabilities}]`"),
        false => format!("set `user: root` and `cap_add: [{capabilities}]`"),
    };
    Some(match hint.cause {
        CrashCause::ReadOnlyRoot => format!(
            "cannot write {file} on the read-only root file system: set `read_only: false`, or add the \
             directory to `tmpfs` or `volumes`"
        ),
        CrashCause::ReadOnlyMount => {
            format!(
                "cannot write {file}: `files`, `secrets` and volumes with `read_only: true` are read-only"
            )
        }
        CrashCause::AccessDenied if hint.root => format!("no access to {file}: {}", grant("DAC_OVERRIDE")),
        CrashCause::AccessDenied => format!(
            "no access to {file}: set `user: image` or `user: root`, or add the directory to `tmpfs` or `volumes`"
        ),
        CrashCause::VolumeAccessDenied => format!(
            "no access to {file} in a volume: set `user` to its owner, or use a new volume with `nocopy: false`"
        ),
        CrashCause::FileAccessDenied => {
            format!("no access to {file}: set its `mode` to \"0444\" or \"0555\"")
        }
        CrashCause::Chown => format!("cannot change the owner of {file}: {}", grant("CHOWN")),
        CrashCause::Chmod => format!("cannot change the mode or times of {file}: {}", grant("FOWNER")),
        CrashCause::SwitchUser => format!("cannot switch to another user: {}", grant("SETUID, SETGID")),
        CrashCause::BindPort => {
            format!("{program} needs the right to bind low ports: add `cap_add: [NET_BIND_SERVICE]`")
        }
        CrashCause::Chroot => format!("cannot change the root directory: {}", grant("SYS_CHROOT")),
        CrashCause::NoExec => {
            format!(
                "cannot execute {file} on a tmpfs: set `read_only: false`, without a `tmpfs` entry for it"
            )
        }
        CrashCause::NotPid1 => "the image's init system must be PID 1: remove `init: true`".to_owned(),
        CrashCause::ProgramNotFound => {
            format!("{program} or its interpreter is not in the image: check `entrypoint` and `command`")
        }
        CrashCause::ProgramNotExecutable => {
            format!("cannot execute {program}: check `entrypoint`, `command` and `user`")
        }
        CrashCause::Launcher => "the launcher for the secrets in `env` failed: see `muster logs`".to_owned(),
        CrashCause::Other => return None,
    })
}

#[cfg(test)]
mod tests {
    use muster_model::observed::ContainerState;

    use super::*;
    use crate::golden::running;
    use crate::kind::parts::observed;

    #[test]
    fn the_advice_names_the_field_and_is_shown_only_while_the_member_is_not_ready() {
        let hint = CrashHint { cause: CrashCause::Chown, path: Some("/data".to_owned()), root: false };
        let status = MemberStatus {
            state: ContainerState::Stopped { code: Some(1) },
            container_hash: "hash".to_owned(),
            hint: Some(hint.clone()),
            ..running("web", 1, 1, &[])
        };
        assert_eq!(
            explained(observed(&status), &status).detail,
            "cannot change the owner of /data: set `user: root` and `cap_add: [CHOWN]`"
        );
        assert_eq!(explained(Observed { ready: true, ..observed(&status) }, &status).detail, "");
        assert!(advice(&CrashHint { root: true, ..hint }).unwrap().ends_with(": add `cap_add: [CHOWN]`"));
    }

    #[test]
    fn a_cause_of_a_newer_agent_is_ignored() {
        assert_eq!(advice(&serde_json::from_str(r#"{"cause":"later"}"#).unwrap()), None);
    }
}
