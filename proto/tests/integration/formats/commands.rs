//! The fields of `muster run`, `top` and merged logs, for operators and for agents.

use muster_proto::agents::{LogRequest, ProgramRequest};
use muster_proto::control::{ExecBegin, LogData, LogSelection, RunTarget};

use super::example::Example;

pub fn first() -> Vec<Example> {
    let run = Some(RunTarget { service: "web".into(), no_entrypoint: true });
    vec![
        Example::of(ExecBegin { run, ..ExecBegin::default() }),
        Example::of(LogSelection { live_member: 17, after_ns: 9, ..LogSelection::default() }),
        Example::of(LogData { timestamps: true, ..LogData::default() }),
        Example::of(LogRequest { timestamps: true, after_ns: 9, usage: true, ..LogRequest::default() }),
        Example::of(ProgramRequest { main: true, ..ProgramRequest::default() }),
    ]
}
