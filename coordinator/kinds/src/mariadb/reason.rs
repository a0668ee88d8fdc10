//! Typed reasons of the `mariadb` kind. `member` names a slot and its host, as [`crate::kind::parts::title`] does.

use muster_model::ids::Name;
use muster_model::reason::Reason;

// Health.
muster_model::reasons! {
    "mariadb-creating" fn creating() => "creating the database";
    "mariadb-no-writer" fn no_writer() => "no member accepts writes";
    "mariadb-several-writers" fn several_writers() => "more than one member reports that it is the writer";
    "mariadb-members-at-quorum" fn members_at_quorum(synced: usize, members: usize) =>
        "{synced} of {members} members are synced: one more failure stops writes";
    "mariadb-votes-at-quorum" fn votes_at_quorum(present: usize, votes: usize) =>
        "{present} of {votes} votes are present: one more failure stops writes";
    "mariadb-different-clusters" fn different_clusters(uuids: &str) => "members belong to different clusters: {uuids}";
    "mariadb-unexpected-cluster" fn unexpected_cluster(uuid: &str, recorded: &str) =>
        "the cluster UUID is {uuid}, but {recorded} was recorded";
    "mariadb-split-brain" fn split_brain(member: &str, ready: usize) =>
        "split brain: {ready} members are ready, but {member} does not see all of them, so they accept writes \
         independently; keep the partition that clients write to, save the data that only the other one has, then \
         quarantine its volumes on their hosts; see docs/troubleshooting/full-outage.md";
    "mariadb-lagging" fn lagging(member: &str) => "{member} is lagging: replicated writes are queued";
    "mariadb-not-in-writers-view" fn not_in_writers_view(member: &str) =>
        "{member} reports that it is synced, but the writer does not see it";
    "mariadb-connections-exhausted" fn connections_exhausted(member: &str, limit: &str) =>
        "all {limit} connections of {member} are in use, and new clients get error 1040; reduce the clients' pools, or \
         raise `parameters.max_connections` and `resources.memory`";
    "mariadb-flow-control" fn flow_control() =>
        "flow control pauses writes for more than half of the time, because a member applies them too slowly; check its \
         disk, large transactions and tables without a primary key, or raise `parameters.wsrep_slave_threads`";
    "mariadb-unknown-collations" fn unknown_collations(databases: &str) =>
        "the server does not have the character set or collation of {databases}; correct it in `databases`";
    "mariadb-proxies-not-ready" fn proxies_not_ready(proxy: &Name, ready: usize, members: usize) =>
        "{ready} of {members} members of {proxy} are ready";
}

// Starting, stopping and replacing members.
muster_model::reasons! {
    "mariadb-awaits-creation" fn awaits_creation(service: &Name, slot: u32) =>
        "waiting for {service}/{slot} to create the database";
    "mariadb-awaits-join" fn awaits_join(member: &str) => "waiting for {member} to join the cluster";
    "mariadb-state-transfer" fn state_transfer(member: &str) => "{member} is sending or receiving a state transfer";
    "mariadb-partial-view" fn partial_view(member: &str) => "{member} does not see all members";
    "mariadb-arbitrator-not-ready" fn arbitrator_not_ready(service: &Name) =>
        "the arbitrator of {service} is not ready, so its third vote is missing";
    "mariadb-arbitrator-needed" fn arbitrator_needed(slot: u32) =>
        "the database member in slot {slot} is not synced, so the other one needs the arbitrator's vote for quorum";
    "mariadb-no-other-writer" fn no_other_writer(service: &Name) =>
        "no other member of {service} accepts writes; see `muster op ls`";
}

// Requests that are rejected.
muster_model::reasons! {
    "mariadb-single-not-scalable" fn single_not_scalable() =>
        "a service with `mode: single` cannot be scaled; set `mode: ha` in the spec and apply it";
    "mariadb-router-selects-writer" fn router_selects_writer(router: &str) =>
        "router {router} selects the writer itself and does not support a switchover";
    "mariadb-router-cannot-rotate" fn router_cannot_rotate(router: &str) =>
        "router {router} reads its passwords only when it is created";
    "mariadb-already-writer" fn already_writer(member: &str) => "{member} is already the writer";
    "mariadb-not-a-candidate" fn not_a_candidate(service: &Name, slot: u32) =>
        "{service}/{slot} is not a synced replica";
    "mariadb-no-candidate" fn no_candidate(service: &Name) => "{service} has no synced replica to switch to";
}

// Procedures. `positions` lists the cluster UUID and seqno of every volume that was read.
muster_model::reasons! {
    "mariadb-unknown-procedure" fn unknown_procedure(procedure: &str) =>
        "this version does not support the procedure {procedure}";
    "mariadb-cluster-recorded" fn cluster_recorded() => "recorded the cluster UUID and the synced members";
    "mariadb-cluster-recovered" fn cluster_recovered() => "the cluster recovered without a bootstrap";
    "mariadb-reading-position" fn reading_position(member: &str) => "reading the Galera position of {member}";
    "mariadb-marking-bootstrap" fn marking_bootstrap(member: &str, position: &str) =>
        "marking {member} to bootstrap the cluster from {position}";
    "mariadb-mark-failed" fn mark_failed(member: &str, error: &str) =>
        "cannot mark {member} to bootstrap the cluster: {error}";
    "mariadb-bootstrap-failed" fn bootstrap_failed(; cause) => "the cluster bootstrap failed: {cause}";
    "mariadb-bootstrapped" fn bootstrapped() => "the cluster is bootstrapped; the other members are synced or joining";
    "mariadb-mixed-volumes" fn mixed_volumes(positions: &str) => "the volumes belong to different clusters: {positions}";
    "mariadb-foreign-volumes" fn foreign_volumes(positions: &str) =>
        "the volumes do not belong to the recorded cluster: {positions}";
    "mariadb-no-position" fn no_position(positions: &str) => "no volume has a position to bootstrap from: {positions}";
    "mariadb-volumes-excluded" fn volumes_excluded(excluded: &str, slot: u32, host: &Name, seqno: i64, positions: &str) =>
        "the bootstrap would exclude {excluded}, and lose any writes that exist only there; of the remaining volumes, \
         slot {slot} on {host} is the most advanced, at seqno {seqno} ({positions})";
}

// Growth from `mode: single`.
muster_model::reasons! {
    "mariadb-checking-tables" fn checking_tables(member: &str) => "checking that Galera can replicate the tables of {member}";
    "mariadb-tables-not-replicated" fn tables_not_replicated(service: &Name, tables: &str) =>
        "{service} has tables that Galera does not replicate, because they are not InnoDB: {tables}";
    "mariadb-tables-without-key" fn tables_without_key(service: &Name, tables: &str) =>
        "{service} has tables without a primary key, which Galera replicates slowly and whose rows can differ between \
         members after a DELETE: {tables}";
    "mariadb-converting" fn converting(member: &str) => "preparing the data of {member} for Galera";
    "mariadb-growth-step-failed" fn growth_step_failed(step: &Reason, error: &str) => "{step}: {error}";
}
