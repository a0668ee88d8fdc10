//! The fields that read, restore and dismiss kept data.

use muster_proto::agents::{KeptRead, ProgramRequest};
use muster_proto::control::{Caller, DismissDataRequest, KeptRequest, ReadDataRequest};

use super::example::Example;

pub fn first() -> Vec<Example> {
    let read = KeptRead { since: 9, unmounted: "data".into(), path: "data/log".into(), archive: true };
    let caller = Some(Caller { client: "c".into(), serial: 2 });
    vec![
        Example::of(ProgramRequest { kept: Some(read), ..ProgramRequest::default() }),
        Example::of(KeptRequest { into: "wiki/2".into(), allow_empty: true, ..KeptRequest::default() }),
        Example::of(ReadDataRequest {
            id: "3".into(),
            slot: "wiki/1".into(),
            path: "data".into(),
            archive: true,
        }),
        Example::of(DismissDataRequest { caller, service: "wiki".into() }),
    ]
}
