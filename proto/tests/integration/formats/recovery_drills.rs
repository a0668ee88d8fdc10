//! The messages of recovery drills.

use muster_proto::control::{Caller, RecoveryDrillReport};

use super::Example;

pub fn first() -> Vec<Example> {
    vec![Example::of(RecoveryDrillReport {
        caller: Some(Caller::default()),
        platform_id: "f00d".into(),
        snapshot: "abcd1234".into(),
        duration_ms: 90_000,
        failure: "the data of db cannot be restored".into(),
    })]
}
