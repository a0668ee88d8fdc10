//! The temporary jobs of `muster deploy --rehearse`. They run in the network of the backup containers, which has no service
//! of the platform and no egress.

use std::collections::BTreeMap;

use muster_model::backup::Source;
use muster_model::ids::{Name, Revision};
use muster_model::image::query::Pin;
use muster_model::plan::Rendered;
use muster_model::spec::ServiceSpec;
use muster_state::model::host_mounts;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Job, NAME};
use crate::backup::NETWORK;
use crate::kind::{Kind as _, RenderContext, tls};

const KEY: &str = "rehearsal";

/// The section of such a job's spec. Only in state format 5.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Rehearsal {
    /// The number of the workers' orders.
    pub number: u64,
    /// The app's new image.
    pub pin: Pin,
    /// What the clone of each database service restores.
    pub sources: BTreeMap<Name, Source>,
}

impl Rehearsal {
    /// The port of a clone.
    pub const PORT: u16 = crate::postgres::PORT;

    /// Absent for any other service.
    #[must_use]
    pub fn of(spec: &ServiceSpec) -> Option<&Self> {
        let section = (spec.kind.as_str() == NAME).then(|| spec.settings.get(KEY))??;
        spec.settings.parsed(|| Self::deserialize(section).ok()).as_ref()
    }

    /// Turns the spec of a before-rollout job into that of its rehearsal.
    #[must_use]
    pub fn isolate(&self, mut job: ServiceSpec, revision: Revision) -> ServiceSpec {
        let settings = &mut job.settings;
        for key in ["volumes", "egress", host_mounts::KEY] {
            settings.remove(key);
        }
        if settings[NAME]["inherits_image"] == true {
            settings.insert("image".to_owned(), json!(self.pin.image));
        }
        settings[NAME]["before_rollout"] = false.into();
        settings[NAME]["one_off"] = json!(revision);
        settings.insert("networks".to_owned(), json!([NETWORK]));
        settings.insert(KEY.to_owned(), json!(self));
        job
    }
}

/// The files `write` and `read` list the addresses of proxies. Only a service's name leads to its clone.
pub(super) fn use_names(context: &RenderContext<'_>, rendered: &mut Rendered) {
    let Some(rehearsal) = Rehearsal::of(context.spec) else { return };
    for (name, user) in
        Job.logins(context.spec).iter().filter(|(name, _)| rehearsal.sources.contains_key(name))
    {
        let connection = context.uses.get(name).and_then(|used| {
            crate::kind(used.spec.kind.as_str())?.provider()?.connection_at(
                name,
                used.spec,
                user.as_deref(),
                None,
            )
        });
        let Some(url) = connection.as_ref().and_then(|it| it.part("url")) else { continue };
        let paths = ["write", "read"].map(|role| format!("/muster/{name}/{role}"));
        for file in rendered.files.iter_mut().filter(|file| paths.contains(&file.path)) {
            file.content = url.replace(tls::CA, tls::CA_FILE);
        }
    }
}
