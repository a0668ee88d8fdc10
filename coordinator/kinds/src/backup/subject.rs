//! The service that a backup container works for, and the module that knows its engine.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::plan::{Limits, Rendered, VolumeSpec};
use muster_model::spec::ServiceSpec;
use muster_state::model::backup::Method;
use muster_state::model::program;
use serde_json::Value;

use super::{mariadb, postgres, redis, s3, volumes};
use crate::app::settings::Settings as AppSettings;
use crate::kind::{Peer, RenderContext};

/// The database or app that a backup container is rendered for.
pub struct Subject<'a> {
    /// The backup container's own inputs.
    pub context: &'a RenderContext<'a>,
    /// `backup`, `verify`, `restore` or `platform`.
    pub role: &'a str,
    /// The database or app.
    pub service: &'a Name,
    /// Its spec; for an upgrade, at the new version.
    pub spec: &'a ServiceSpec,
    /// For an upgrade or its rehearsal: the spec at the old version.
    pub upgrade_from: Option<&'a ServiceSpec>,
    /// Its placed members.
    pub peers: &'a [Peer],
    /// The placed members of its child services, by role; empty for a worker that does not load.
    pub children: &'a BTreeMap<Name, Vec<Peer>>,
    /// The container writes restored data into the service, and needs its credentials.
    pub loads: bool,
}

/// How a service can be backed up; absent if it has no data, or its kind has no method.
#[must_use]
pub fn method(spec: &ServiceSpec) -> Option<Method> {
    match spec.kind.as_str() {
        "postgres" => Some(Method::Postgres),
        "mariadb" => Some(Method::Mariadb),
        "redis" => Some(Method::Redis),
        "s3" => Some(Method::S3),
        "app" | program::KIND => {
            // The slots of an app with one member per host change with the hosts, so no backup could be matched to one.
            let settings = AppSettings::of(spec);
            (settings.own_volumes().next().is_some() && !settings.host.per_host).then_some(Method::Volumes)
        }
        _ => None,
    }
}

/// The functions of one method's module.
pub(super) struct Engine {
    pub image: fn(&ServiceSpec) -> String,
    pub volumes: fn(&ServiceSpec) -> Vec<VolumeSpec>,
    pub limits: fn(&ServiceSpec, &str) -> Limits,
    pub network: fn(&ServiceSpec) -> Option<Name>,
    pub adjust: fn(&Subject<'_>, &mut Rendered) -> Value,
}

pub(super) fn engine(method: Method) -> Engine {
    macro_rules! of {
        ($module:ident) => {
            Engine {
                image: $module::image,
                volumes: $module::volumes,
                limits: $module::limits,
                network: $module::network,
                adjust: $module::adjust,
            }
        };
    }
    match method {
        Method::Postgres => of!(postgres),
        Method::Mariadb => of!(mariadb),
        Method::Redis => of!(redis),
        Method::S3 => of!(s3),
        Method::Volumes => of!(volumes),
    }
}
