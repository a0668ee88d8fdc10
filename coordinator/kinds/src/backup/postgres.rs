//! The backup containers of PostgreSQL: pgBackRest beside the server's own binaries.

use muster_model::ids::Name;
use muster_model::network::Audience;
use muster_model::plan::{Limits, Rendered, VolumeSpec};
use muster_model::spec::ServiceSpec;
use muster_state::model::backup::{BACKUP_ROLE, REHEARSAL_ROLE, RESTORE_ROLE};
use serde_json::Value;

use super::Subject;
use super::render::secret_file;
use crate::kind::parts::{self, MIB};
use crate::kind::tls;
use crate::postgres::{PORT, USER, backup};

const SIDECAR: Limits = Limits { memory_bytes: 256 * MIB, cpu_millis: 0, pids: 200, shm_bytes: MIB };
/// A worker also runs a server.
const WORKER: Limits = Limits { memory_bytes: 512 * MIB, cpu_millis: 0, pids: 200, shm_bytes: 64 * MIB };

pub fn image(spec: &ServiceSpec) -> String {
    format!("muster/backup:3-postgres-{}", backup::image_version(spec))
}

pub fn volumes(_spec: &ServiceSpec) -> Vec<VolumeSpec> {
    vec![VolumeSpec { name: parts::known_name("data"), path: "/data".to_owned(), may_be_empty: true }]
}

pub fn limits(_spec: &ServiceSpec, role: &str) -> Limits {
    if role == BACKUP_ROLE { SIDECAR } else { WORKER }
}

/// It reaches the server through a socket in the volume.
pub fn network(_spec: &ServiceSpec) -> Option<Name> {
    None
}

/// The socket has peer authentication. A restored member sets its own passwords, except the one that Patroni needs before
/// it promotes the server.
pub fn adjust(subject: &Subject<'_>, rendered: &mut Rendered) -> Value {
    rendered.user = USER;
    let mut engine = backup::engine(subject.spec);
    if subject.role == RESTORE_ROLE {
        let secret = format!("{}/replication", subject.service);
        rendered.files.push(secret_file("/muster/secrets/replication", &secret));
        engine["replication_secret"] = "replication".into();
    }
    if subject.role == REHEARSAL_ROLE {
        rendered.ports.push(parts::port(PORT, Audience::Network));
        engine["client_parameters"] = backup::client_parameters(subject.spec).into();
        if subject.peers.iter().any(|peer| peer.tls) {
            rendered.files.push(secret_file(tls::FILE, &tls::secret(subject.service)));
        }
    }
    engine
}
