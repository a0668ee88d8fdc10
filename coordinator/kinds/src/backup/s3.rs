//! The backup containers of an `s3` service. They reach its members over the network, as the root user.

use muster_model::ids::Name;
use muster_model::plan::{Limits, OnChange, Rendered, VolumeSpec};
use muster_model::spec::ServiceSpec;
use muster_state::model::backup::BACKUP_ROLE;
use serde_json::{Value, json};

use super::Subject;
use crate::kind::{Peer, parts};
use crate::s3::settings::{Bucket, Settings};
use crate::s3::{GATE_PORT, PORT, render};

const PASSWORD_FILE: &str = "/muster/secrets/root-password";

pub fn image(_spec: &ServiceSpec) -> String {
    "muster/backup:3-s3".to_owned()
}

/// None: objects are streamed.
pub const fn volumes(_spec: &ServiceSpec) -> Vec<VolumeSpec> {
    Vec::new()
}

pub const fn limits(_spec: &ServiceSpec, _role: &str) -> Limits {
    Limits { memory_bytes: 512 * parts::MIB, cpu_millis: 0, pids: 200, shm_bytes: 16 * parts::MIB }
}

pub fn network(spec: &ServiceSpec) -> Option<Name> {
    Some(Settings::of(spec).network.clone())
}

/// The members' plain port is open to a service's children, even with `tls: required`.
pub fn adjust(subject: &Subject<'_>, rendered: &mut Rendered) -> Value {
    let buckets = |has: fn(&Bucket) -> bool| -> Vec<String> {
        Settings::of(subject.spec).buckets.iter().filter(|it| has(it)).map(|it| it.name.clone()).collect()
    };
    let (versioned, public) = (buckets(|it| it.versioning), buckets(|it| it.public));
    if subject.role != BACKUP_ROLE && !subject.loads {
        return json!({ "versioned": versioned });
    }
    let password = format!("${{secret:{}}}", render::secret(subject.service, "root"));
    rendered.files.push(parts::file(PASSWORD_FILE, password, 0o400, OnChange::None));
    let member = |peer: &Peer| {
        let address = parts::address(peer, &Settings::of(subject.spec).network);
        json!({ "address": format!("{address}:{PORT}"), "ready": format!("http://{address}:{GATE_PORT}/ready") })
    };
    json!({
        "members": subject.peers.iter().map(member).collect::<Vec<_>>(),
        "user": render::ROOT,
        "password_file": PASSWORD_FILE,
        "own_bucket": render::BUCKET,
        "versioned": versioned,
        "public": public,
    })
}
