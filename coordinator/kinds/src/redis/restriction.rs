//! Refuses the commands that add data while a disk is running out. The users' ACL is changed in memory only.

use muster_model::ids::Name;
use muster_model::plan::{Ask, RESTRICTION_FAILED};

use super::Redis;
use crate::kind::restriction::{Limit, Restriction};

impl Restriction for Redis {
    fn ask(&self, _service: &Name, limit: Option<Limit>) -> Ask {
        let script = include_str!("restrict.sh").replace("@FAILED@", &RESTRICTION_FAILED.to_string());
        let verb = if limit.is_some() { "restrict" } else { "lift" };
        Ask::Exec { argv: ["/bin/sh", "-c", &script, "sh", verb].map(str::to_owned).to_vec() }
    }

    fn instructions(&self) -> &'static str {
        "scripts and commands that add data fail with NOPERM; to free space, delete keys, and the append-only file is then rewritten"
    }

    fn command(&self, service: &Name) -> String {
        format!("muster conn {service}")
    }
}
