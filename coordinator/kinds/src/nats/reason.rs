//! Reasons of the `nats` kind.

muster_model::reasons! {
    "nats-removing-peer" fn removing_peer(id: &str) => "removing replaced server {id} from the JetStream cluster";
    "nats-peer-removed" fn peer_removed(id: &str) => "server {id} was removed from the JetStream cluster";
    "nats-peer-removal-failed" fn peer_removal_failed(id: &str, error: &str) =>
        "server {id} must be removed from the JetStream cluster manually: {error}";
    "nats-peer-not-specified" fn peer_not_specified() => "the procedure does not specify a server to remove";
    "nats-no-ready-member" fn no_ready_member() => "waiting for a member to become ready";
}
