//! Makes the sessions of ordinary users read-only by default while a disk is running out.

use muster_model::ids::Name;
use muster_model::plan::Ask;

use super::Mariadb;
use crate::kind::restriction::{Limit, Restriction, SqlServer};

const SERVER: SqlServer = SqlServer {
    python: "python3",
    directory: "/run/mysqld/restriction",
    engine: include_str!("mariadb_restriction.py"),
};

impl Restriction for Mariadb {
    fn ask(&self, _service: &Name, limit: Option<Limit>) -> Ask {
        SERVER.ask(limit)
    }

    fn instructions(&self) -> &'static str {
        "sessions are read-only by default; to free space, run `SET SESSION TRANSACTION READ WRITE; DROP TABLE name`, or \
         TRUNCATE in its place"
    }

    fn command(&self, service: &Name) -> String {
        format!(
            "muster exec {service} -- mariadb --skip-ssl -S /run/mysqld/mysqld.sock -u mysql DATABASE -e 'DROP TABLE name'"
        )
    }
}
