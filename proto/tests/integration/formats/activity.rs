//! The requests of `muster top` for a database.

use muster_proto::control::{ActivityRequest, CancelStatementRequest};

use super::example::Example;

pub fn first() -> Vec<Example> {
    vec![
        Example::of(ActivityRequest { target: "db".into(), interval_ms: 2_000 }),
        Example::of(CancelStatementRequest {
            target: "db/1".into(),
            session: "7-a1b2".into(),
            terminate: true,
        }),
    ]
}
