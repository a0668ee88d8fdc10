//! MariaDB's part of its backup containers. A sidecar reads its member's volume, and logs in to it to take the backup locks.

use muster_model::ids::Name;
use muster_model::plan::{Limits, Rendered, VolumeSpec};
use muster_model::spec::ServiceSpec;
use muster_state::model::backup::BACKUP_ROLE;
use serde_json::{Value, json};

use super::Subject;
use crate::kind::parts::{self, MIB};
use crate::mariadb::backup as member;

/// Seconds between uploads of the binary log.
const FLUSH_SECONDS: u32 = 60;

pub fn image(spec: &ServiceSpec) -> String {
    format!("muster/backup:3-mariadb-{}", member::version(spec))
}

pub fn volumes(_spec: &ServiceSpec) -> Vec<VolumeSpec> {
    vec![member::volume()]
}

/// A worker also runs a server, with a small buffer pool.
pub fn limits(_spec: &ServiceSpec, role: &str) -> Limits {
    let memory_mib = if role == BACKUP_ROLE { 384 } else { 512 };
    Limits { memory_bytes: memory_mib * MIB, cpu_millis: 0, pids: 300, shm_bytes: 16 * MIB }
}

pub fn network(spec: &ServiceSpec) -> Option<Name> {
    Some(member::network(spec))
}

pub fn adjust(subject: &Subject<'_>, rendered: &mut Rendered) -> Value {
    rendered.user = member::USER;
    let mut engine = member::engine(subject.spec);
    if subject.role == BACKUP_ROLE {
        let me = subject.context.me;
        let own = subject.peers.iter().find(|peer| peer.slot == me.slot && peer.host == me.host);
        let (login, password) = member::login(subject.service, subject.spec, own);
        rendered.files.push(password);
        engine["login"] = login;
        engine["flush_seconds"] = json!(FLUSH_SECONDS);
        engine["lock_seconds"] = json!(member::LOCK_SECONDS);
    } else {
        engine["variables"] = member::shared_variables(subject.spec).into();
        // A row that a member could write must fit. Only `limits` is reserved, so the worker still fits beside the member.
        let of_member = parts::limits(subject.spec, &rendered.limits).memory_bytes;
        rendered.limits.memory_bytes = rendered.limits.memory_bytes.max(of_member);
    }
    engine
}
