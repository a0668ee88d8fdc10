//! The kinds of service: one folder each, and one line in [`ALL`]. The interface that they implement is in [`crate::kind`].

mod app;
pub mod catalog;
mod etcd;
#[cfg(test)]
mod examples;
pub(crate) mod exporter;
pub mod gateway;
#[cfg(test)]
pub(crate) mod golden;
mod haproxy;
#[cfg(test)]
mod injection;
mod job;
mod mariadb;
mod nats;
mod pgbouncer;
mod postgres;
mod redis;
mod s3;
pub mod tracing;
mod writer;

pub use job::EXIT as JOB_EXIT;
pub use writer::IMAGE as WRITER_IMAGE;

use crate::kind::Kind;

/// Every kind, by name.
pub static ALL: [&dyn Kind; 18] = [
    &app::App,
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

/// The kind of this name.
#[must_use]
pub fn kind(name: &str) -> Option<&'static dyn Kind> {
    ALL.iter().find(|kind| kind.name() == name).copied()
}
