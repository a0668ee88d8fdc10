//! Reasons of the steps that the procedures of all kinds share.

muster_model::reasons! {
    "procedure-started" fn started(procedure: &str, why: &str) => "{procedure}: {why}";
    "procedure-unsupported" fn unsupported(procedure: &str) =>
        "this version of Muster does not support the procedure `{procedure}`";
    "procedure-needs-operator" fn needs_operator(; cause) => "needs an operator: {cause}";
    "procedure-preempted" fn preempted(urgent: &str, why: &str) =>
        "interrupted by the urgent procedure `{urgent}`: {why}; it restarts automatically afterwards";
    "procedure-rotation-preempted" fn rotation_preempted(urgent: &str, why: &str) =>
        "interrupted by the urgent procedure `{urgent}`: {why}; run `muster secret rotate` again afterwards";
    "procedure-stopping-members" fn stopping() => "stopping members";
    "procedure-awaits-stop" fn awaiting_stop() => "waiting for the members to stop";
    "procedure-starting-members" fn starting() => "starting members";
    "procedure-awaits-start" fn awaiting_start() => "waiting for the members to start";
    "procedure-retiring-members" fn retiring() => "retiring the lost members";
    "procedure-updating-member" fn updating() => "updating a member to the latest revision";
    "procedure-awaits-revision" fn awaiting_revision() => "waiting for a newer revision of a member";
    "procedure-recorded" fn recorded(key: &str, value: &str) => "recorded {key} = {value}";
    "procedure-already-recorded" fn already_recorded(key: &str) => "{key} is already recorded";
    "procedure-secrets-changed" fn secrets_changed(secrets: &str) => "changed {secrets}";
    "procedure-secrets-retained" fn secrets_retained(secrets: &str) => "kept the current value of {secrets} for its apps";
    "procedure-awaits-app" fn awaiting_app(service: &str) =>
        "waiting for the update of {service}, so that it keeps a valid login; see `muster status {service}`";
    "procedure-awaits-primary" fn awaiting_primary() => "waiting for a member that can change users";
    "procedure-old-secrets-deleted" fn old_secrets_deleted() => "deleted the previous secret values";
}
