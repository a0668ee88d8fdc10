//! The statuses and results of restores and recalls.

use muster_model::ids::{Name, Slot};

muster_model::reasons! {
    "swap-worker-pending" fn worker_pending(worker: &str) => "creating {worker}";
    "swap-worker-unplaced" fn worker_unplaced(why: &str) => "cannot place the restore container: {why}";
    "swap-worker-silent" fn worker_silent(worker: &Slot, host: &str, detail: &str) =>
        "waiting for {worker} on {host}: {detail}";
    "swap-worker-moved" fn worker_moved(worker: &Slot, host: &str) =>
        "host {host} is down; {worker} starts again on another host";
    "swap-progress" fn progress(phase: &str) => "{phase}";
    "swap-progress-percent" fn progress_percent(phase: &str, percent: u8) => "{phase} ({percent}%)";
    "swap-worker-failed" fn worker_failed(code: &str, message: &str, hint: &str) => "{message} ({code}); {hint}";
    "swap-staging" fn staging() => "restoring into new volumes";
    "swap-staged" fn staged(backup: &str) => "backup {backup} is restored and checked";
    "swap-no-capacity" fn no_capacity(service: &Name, why: &str) => "{service} cannot be created again: {why}";
    "swap-stopping" fn stopping(members: &str) => "stopping {members}";
    "swap-unconfirmed" fn unconfirmed(service: &Name, hosts: &str) [NeedsConfirmation] =>
        "members of {service} may still be running on {hosts}, which cannot be reached";
    "swap-stop-resumed" fn stop_resumed() => "stopping the service";
    "swap-data-kept" fn data_kept(set: u64) => "the previous data is kept as set {set}";
    "swap-nothing-kept" fn nothing_kept() => "there is no previous data to keep";
    "swap-removing" fn removing(members: &str) => "waiting for members to be removed: {members}";
    "swap-starting" fn starting(service: &Name) => "starting {service}";
    "swap-awaiting-member" fn awaiting_member(member: &Slot, host: &str, detail: &str) =>
        "waiting for {member} on {host}: {detail}";
    "swap-awaiting-service" fn awaiting_service(service: &Name, detail: &str) => "waiting for {service}: {detail}";
    "swap-loading" fn loading(service: &Name) => "loading the data into {service}";
    "swap-done" fn done(service: &Name) => "{service} is running with the restored data";
    "swap-done-dormant" fn done_dormant(service: &Name) => "the data of {service} is in place; it is used when {service} starts";
    "swap-done-kept" fn done_and_kept(set: u64; cause) =>
        "{cause}; the previous data is kept: `muster data restore {set}` brings it back, `muster data rm {set}` deletes it";
    "swap-unchanged" fn unchanged(; cause) => "{cause}; no data was changed";
    "swap-abandoned" fn abandoned(service: &Name; cause) => "{cause}; {service} was removed again";
    "swap-way-back" fn way_back(set: u64; cause) => "{cause}; to bring the previous data back, run `muster data restore {set}`";
    "swap-volume-lost" fn volume_lost(member: &Slot, host: &str, detail: &str) =>
        "the data of {member} is missing on {host}: {detail}";
    "swap-partial" fn partial(service: &Name; cause) =>
        "{cause}; {service} has incomplete data and is not backed up: run `muster restore {service}` again, or accept \
         the present data with `muster restore {service} --empty`";
    "swap-incomplete" fn incomplete(service: &Name; cause) =>
        "{cause}; {service} may lack some or all of its data: see `muster status {service}`, or restore it again";
}
