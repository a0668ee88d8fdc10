//! The backup containers of an app or a catalog service: restic, with each volume under `/volumes`.

use muster_model::ids::Name;
use muster_model::plan::{Limits, Rendered, UserIds, VolumeSpec};
use muster_model::spec::ServiceSpec;
use muster_state::model::backup::Method;
use serde_json::{Value, json};

use super::settings::layout;
use super::{Subject, method};
use crate::app::settings::Settings;
use crate::kind::parts;

/// What root needs to read the files of any user, and to restore their owners and modes.
const CAPABILITIES: [&str; 4] = ["CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID"];

pub fn image(_spec: &ServiceSpec) -> String {
    "muster/backup:3".to_owned()
}

/// The app's own volumes. One that it mounts from another service is backed up with that service.
pub fn volumes(spec: &ServiceSpec) -> Vec<VolumeSpec> {
    let mounted =
        |name: &Name| VolumeSpec { name: name.clone(), path: format!("/volumes/{name}"), may_be_empty: true };
    Settings::of(spec).own_volumes().map(|volume| mounted(&volume.name)).collect()
}

/// Whether an app has every slot and volume that it has with the spec `other`. Always true of a database.
#[must_use]
pub fn has_volumes_of(name: &Name, spec: &ServiceSpec, other: &ServiceSpec) -> bool {
    if method(other) != Some(Method::Volumes) {
        return true;
    }
    let slots = |spec| layout(name, spec).map(|layout| layout.slots);
    let own = volumes(spec);
    slots(spec) >= slots(other) && volumes(other).iter().all(|volume| own.contains(volume))
}

pub const fn limits(_spec: &ServiceSpec, _role: &str) -> Limits {
    Limits { memory_bytes: 512 * parts::MIB, cpu_millis: 0, pids: 200, shm_bytes: 16 * parts::MIB }
}

pub const fn network(_spec: &ServiceSpec) -> Option<Name> {
    None
}

pub fn adjust(subject: &Subject<'_>, rendered: &mut Rendered) -> Value {
    rendered.user = UserIds { uid: 0, gid: 0 };
    rendered.capabilities = CAPABILITIES.map(str::to_owned).to_vec();
    let user = &Settings::of(subject.spec).user;
    json!({
        "live": subject.spec.backup_overrides().is_some_and(|own| own.live),
        "user": user.in_image().is_none().then(|| user.ids()),
    })
}
