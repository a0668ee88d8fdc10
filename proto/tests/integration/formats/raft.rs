//! Examples of the messages between coordinators. Their payloads have separate fixtures.

use muster_proto::raft::*;

use super::example::Example;

pub fn first() -> Vec<Example> {
    let proposed = proposed().map(|outcome| Example::of(ProposeReply { outcome: Some(outcome) }));
    let read =
        read().map(|outcome| Example::of(ReadIndexReply { outcome: Some(outcome), ..Default::default() }));
    messages().into_iter().chain(proposed).chain(read).collect()
}

fn messages() -> Vec<Example> {
    vec![
        Example::of(HelloRequest {
            protocol_min: 1,
            protocol_max: 2,
            features: vec!["transfer".into()],
            platform: "platform-1".into(),
            node: 1,
            target: 2,
        }),
        Example::of(HelloReply { protocol: 1, features: vec!["transfer".into()], session: 77 }),
        Example::of(Message { session: 77, payload: "payload".into() }),
        Example::of(SnapshotChunk { session: 77, header: "header".into(), data: "state".into() }),
        Example::of(ProposeRequest { session: 77, payload: "entry".into(), wait_ms: 5_000 }),
        Example::of(ReadIndexRequest { session: 77, wait_ms: 5_000 }),
    ]
}

fn proposed() -> [propose_reply::Outcome; 6] {
    [
        propose_reply::Outcome::Applied(Applied { index: 1_234, reply: "done".into() }),
        propose_reply::Outcome::NotLeader(NotLeader { leader: 2 }),
        propose_reply::Outcome::Unknown(true),
        propose_reply::Outcome::DiskFull(true),
        propose_reply::Outcome::TooLarge(true),
        propose_reply::Outcome::Unreadable(true),
    ]
}

/// With the leader's contact to the members.
pub fn second() -> Vec<Example> {
    vec![Example::of(ReadIndexReply { silent_ms: [(3, 2_500)].into(), ..Default::default() })]
}

/// With what keeps the leader from committing.
pub fn third() -> Vec<Example> {
    vec![Example::of(ReadIndexReply { disk_full: true, backlog_ms: 9_000, ..Default::default() })]
}

fn read() -> [read_index_reply::Outcome; 3] {
    [
        read_index_reply::Outcome::Index(1_234),
        read_index_reply::Outcome::NotLeader(NotLeader { leader: 2 }),
        read_index_reply::Outcome::NoQuorum(true),
    ]
}
