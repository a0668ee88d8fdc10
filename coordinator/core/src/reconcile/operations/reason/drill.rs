//! Reasons of drills.

use muster_model::ids::{Name, OperationId};
use muster_model::reason::Reason;
use muster_model::view::HealthWord;

muster_model::reasons! {
    "drill-refused" fn refused(; cause) [DrillRefused] => "refused: {cause}";
    "drill-target-role-moved" fn target_moved() => "the target's role changed during the warm-up";
    "drill-no-writer-host" fn no_writer_host() => "no other host is available for the writer";
    "drill-writer-name-invalid" fn writer_name_invalid() => "cannot generate a name for the writer";
    /// Drops the signals of `status`, which no longer applies.
    "drill-timed-out" fn timed_out(status: &Reason) => "timed out: {status}";

    "drill-placing-writer" fn placing_writer(target: &str) => "placing the writer; the target is {target}";
    "drill-awaits-coordinators" fn awaiting_coordinators() => "waiting for the status of the coordinators";
    "drill-too-many-services" fn too_many_services(limit: usize) => "a drill measures at most {limit} other services";
    "drill-other-service" fn about_other(service: &Name, status: &Reason) => "{service}: {status}";
    "drill-not-measured" fn not_measured(service: &Name, status: &Reason) => "{service} is not measured: {status}";
    "drill-awaits-writer-placement" fn awaiting_placement() => "waiting for the writer to be placed";
    "drill-awaits-writer" fn awaiting_writer(writer_host: &Name) => "waiting for the writer on {writer_host}";
    "drill-writer-not-ready" fn writer_not_ready(writer_host: &Name, detail: &str) =>
        "waiting for the writer on {writer_host}: {detail}";
    "drill-warming-up" fn warming_up() => "writes are steady; warming up";
    "drill-awaits-steady-writes" fn awaiting_steady_writes() => "waiting for writes to be steady again";

    "drill-killing-container" fn killing_container(service: &Name, slot: u32) =>
        "killing the container of {service}/{slot}";
    "drill-killing-service" fn killing_service(service: &Name) => "killing all containers of {service}";
    "drill-freezing" fn freezing(service: &Name, slot: u32) => "freezing {service}/{slot}";
    "drill-killing-host" fn killing_host(host: &Name) => "killing all containers on {host} and partitioning it";
    "drill-partitioning" fn partitioning(host: &Name) => "partitioning {host} from the other hosts";
    "drill-partitioning-one-way" fn partitioning_one_way(host: &Name) => "dropping what the other hosts send to {host}";
    "drill-hanging" fn hanging(service: &Name, slot: u32) => "suspending the server process of {service}/{slot}";
    "drill-stalling-disk" fn stalling_disk(host: &Name) => "stalling the disk of {host}";
    "drill-dropping-packets" fn dropping_packets(host: &Name) => "dropping packets to {host}";
    "drill-stopping-docker" fn stopping_docker(host: &Name) => "stopping Docker on {host}";
    "drill-stopping-agent" fn stopping_agent(host: &Name) => "stopping the agent on {host}";
    "drill-killing-coordinator" fn killing_coordinator(host: &Name) => "killing the leading coordinator on {host}";
    /// The CLI passes the parameter `host` to the fault command.
    "drill-awaits-fault" fn awaiting_fault(host: &Name, operation: OperationId) [AwaitsFault] =>
        "power off host {host} now, then send `fault-done` to operation {operation}";
    "drill-awaits-agents" fn awaiting_agents() => "waiting for the agents to inject the fault";
    "drill-fault-failed" fn fault_failed(error: &str) => "the fault was not injected: {error}";
    "drill-fault-interrupted" fn fault_interrupted() => "the agent was interrupted while injecting the fault";

    "drill-observing" fn observing() => "fault injected; observing the service";
    "drill-observed-unhealthy" fn unhealthy(health: HealthWord, reasons: &str) => "{health}: {reasons}";
    "drill-healthy-too-early" fn too_early() => "healthy; waiting for the fault to end and for steady writes";
    "drill-awaits-host" fn awaiting_host(host: &str) => "waiting for the fault on {host} to end";
    "drill-fault-without-effect" fn fault_without_effect() =>
        "the daemon was not seen to stop and start; run `journalctl -u 'muster-drill-*'` on the host";
    "drill-verifying" fn verifying() => "healthy again; verifying the writes";
    "drill-verifying-unhealthy" fn verifying_unhealthy() => "did not become healthy in time; verifying the writes";
    "drill-awaits-verification" fn awaiting_verification() => "waiting for the writer to verify the writes";
    "drill-writer-gone" fn writer_gone() => "the writer no longer exists";
    "drill-result-unreadable" fn result_unreadable() => "cannot parse the writer's result";
    "drill-verification-failed" fn verification_failed(error: &str) =>
        "the writer could not verify the writes: {error}";
    "drill-verification-interrupted" fn verification_interrupted() =>
        "the writer's agent was interrupted while verifying the writes";

    "drill-removing-writer" fn removing_writer() => "removing the writer";
    "drill-passed" fn passed() => "passed";
    "drill-threshold-missed" fn threshold_missed() => "a threshold was missed";
}
