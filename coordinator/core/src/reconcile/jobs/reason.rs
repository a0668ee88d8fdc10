//! Why a job does not start.

use std::fmt::Display;

use muster_model::ids::Name;

muster_model::reasons! {
    "job-awaits-configuration" fn awaiting_configuration() => "waiting for its configuration to be generated";
    "job-awaits-secrets" fn awaiting_secrets(owner: &Name) => "waiting for its secrets; see `muster status {owner}`";
    "job-awaits-image" fn awaiting_image(image: &str, detail: impl Display) => "waiting for image {image}: {detail}";
    "run-not-an-app" fn not_an_app(service: &Name) => "`{service}` is not of kind `app`; use `muster exec {service}`";
    "run-no-such-slot" fn no_such_slot(app: &Name, slot: u32) => "there is no member in {app}/{slot}; `muster ps` lists them";
    "run-slot-shares-host" fn shares_host(app: &Name, slot: u32, host: &Name) =>
        "{app}/{slot} shares host {host} with another member, whose volumes could be mounted instead; use `muster exec {app}/{slot}`";
    "run-needs-upgrade" fn needs_upgrade() => "not all coordinators have been upgraded; see `muster upgrade`";
    "run-service-removed" fn removed(service: &Name) => "`{service}` is being removed";
    "run-data-unavailable" fn data_unavailable(service: &Name) =>
        "the data of `{service}` is being restored; see `muster status {service}`";
    "not-a-job" fn not_a_job(service: &Name, jobs: &str) => "`{service}` is not a job; {jobs}";
}
