//! The kinds of service: one folder each, and one line in [`ALL`]. The interface that they implement is in [`mod@kind`].

mod app;
pub mod backup;
pub mod catalog;
mod etcd;
#[cfg(test)]
mod examples;
pub mod exporter;
pub mod gateway;
#[cfg(any(test, feature = "test-support"))]
pub mod golden;
mod haproxy;
#[cfg(test)]
mod injection;
mod job;
pub mod kind;
mod mariadb;
mod nats;
mod pgbouncer;
mod postgres;
mod redis;
mod s3;
pub mod tracing;
mod writer;

pub use app::{
    AppVolume, UserSource, command as app_command, empty_references, interim_logins, mounted_paths,
    one_off_job, user_source, volumes as app_volumes,
};
pub use job::EXIT as JOB_EXIT;
pub use job::rehearsal::Rehearsal;
pub use kind::prerequisites::{schedule_problem, timezone_problem};
pub use redis::lacks_automatic_failover;
pub use writer::IMAGE as WRITER_IMAGE;

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;

use crate::kind::{Child, Kind};

/// Every kind, by name.
pub static ALL: [&dyn Kind; 19] = [
    &app::App,
    &backup::Backup,
    &catalog::Catalog,
    &etcd::Etcd,
    &exporter::Exporter,
    &gateway::Gateway,
    &haproxy::Haproxy,
    &job::Job,
    &mariadb::Mariadb,
    &mariadb::arbitrator::Arbitrator,
    &mariadb::router::MAXSCALE,
    &mariadb::router::PROXYSQL,
    &nats::Nats,
    &pgbouncer::Pgbouncer,
    &postgres::Postgres,
    &redis::Redis,
    &s3::S3,
    &s3::copy::Copier,
    &writer::Writer,
];

/// The child services that a spec implies: those of its kind, and the backup sidecar. Each gets the accepted corrections
/// of its own kind, so that the others do not give it a new revision.
#[must_use]
pub fn children(name: &Name, spec: &ServiceSpec) -> Vec<Child> {
    let own = kind(spec.kind.as_str()).map(|kind| kind.children(name, spec));
    let inherit = |mut child: Child| {
        let accepted = corrections(&child.spec).iter().filter_map(|it| spec.corrections.get(it.code));
        child.spec.corrections = accepted.cloned().collect();
        child
    };
    own.into_iter().flatten().chain(backup::sidecar(name, spec)).map(inherit).collect()
}

/// See [`Kind::corrections`].
#[must_use]
pub fn corrections(spec: &ServiceSpec) -> &'static [kind::Correction] {
    kind(spec.kind.as_str()).map(|kind| kind.corrections(spec)).unwrap_or_default()
}

/// The kind of this name.
#[must_use]
pub fn kind(name: &str) -> Option<&'static dyn Kind> {
    ALL.iter().find(|kind| kind.name() == name).copied()
}
