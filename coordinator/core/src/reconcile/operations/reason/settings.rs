//! Reasons of the settings check, and of what follows it.

use muster_model::ids::{Name, Revision};

muster_model::reasons! {
    "settings-checking" fn checking(host: &Name) => "checking the settings with a temporary server on {host}";
    "settings-check-awaits-host" fn awaiting_host() => "waiting for a host on which the settings can be checked";
    "settings-check-restarted" fn check_restarted() => "the check was interrupted or the spec changed; starting again";
    "settings-check-failed" fn check_failed(host: &str, error: &str) => "cannot check the settings on {host}: {error}";
    "settings-rejected" fn rejected(message: &str) =>
        "the server rejects the settings, and no member was changed: {message}";
    "settings-exceed-memory" fn exceed_memory() =>
        "the server runs out of memory when it starts with these settings, and no member was changed: lower them, \
         or raise `resources.memory`";
    "settings-accepted" fn accepted(revision: Revision) => "the server accepts the settings of revision {revision}";
    "settings-released" fn released(revision: Revision) => "applying the settings of revision {revision}";
    "settings-confirming" fn confirming() => "waiting for the servers to load the settings";
    "settings-not-loaded" fn not_loaded(member: &str, error: &str) => "{member} cannot load the settings: {error}";
    "settings-need-restart" fn need_restart() => "the settings take effect with the restarts that follow";
    "settings-taken-back" fn taken_back(member: &str, revision: Revision) =>
        "the server of {member} does not start with the new settings; rolling back to revision {revision} so that no \
         other member starts with them";
    "restart-superseded" fn restart_superseded() => "the spec changed, so this restart is no longer awaited";
}
