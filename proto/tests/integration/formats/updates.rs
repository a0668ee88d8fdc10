//! The requests of `muster update`, `muster patch` and `muster doctor`.

use muster_proto::control::{Caller, DoctorRequest, OwnImagesRequest, TakeUpdatesRequest};

use super::example::Example;

pub fn first() -> Vec<Example> {
    let caller = Some(Caller { client: "c".into(), serial: 2 });
    vec![
        Example::of(TakeUpdatesRequest {
            caller,
            updates: vec!["db/defaults-2".into()],
            pins: "{}".into(),
            dry_run: true,
        }),
        Example::of(OwnImagesRequest { service: "db".into() }),
        Example::of(DoctorRequest {}),
    ]
}
