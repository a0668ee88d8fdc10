//! What a user may do beyond using its databases: role attributes and memberships.

use serde::Serialize;

use super::defaults_1;
use super::settings::{RESERVED, Target};
use crate::kind::accounts::is_identifier;
use crate::kind::settings::Fields;

const ROLES_MAX: usize = 32;
/// The predefined roles that a user may have, with the version that introduced each. The others read or write the
/// server's files or run programs, which is as good as being a superuser.
const PREDEFINED: [(&str, u32); 12] = [
    ("pg_checkpoint", 15),
    ("pg_create_subscription", 16),
    ("pg_maintain", 17),
    ("pg_monitor", 10),
    ("pg_read_all_data", 14),
    ("pg_read_all_settings", 10),
    ("pg_read_all_stats", 10),
    ("pg_signal_autovacuum_worker", 18),
    ("pg_signal_backend", 10),
    ("pg_stat_scan_tables", 10),
    ("pg_use_reserved_connections", 16),
    ("pg_write_all_data", 14),
];

/// The fields of an entry of `users`, beside its name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Role {
    /// It may create databases.
    pub createdb: bool,
    /// It may create roles, and administer those.
    pub createrole: bool,
    /// Row-level security does not apply to it.
    pub bypassrls: bool,
    /// It may use logical replication.
    pub replication: bool,
    /// The roles that it is a member of.
    pub roles: Vec<String>,
}

impl Role {
    /// Reads an entry of `users`.
    pub fn read(user: &mut Fields<'_>, target: &Target<'_>) -> Self {
        let mut flag = |key| user.get(key, "use true or false").unwrap_or(false);
        let role = Self {
            createdb: flag("createdb"),
            createrole: flag("createrole"),
            bypassrls: flag("bypassrls"),
            replication: flag("replication"),
            roles: read_roles(user, target),
        };
        defaults_1::refuse_fields(
            target.defaults,
            user,
            &["createdb", "createrole", "bypassrls", "replication", "roles"],
        );
        if role.createrole && target.is_before(16) {
            user.problem(
                "createrole",
                "before PostgreSQL 16, this attribute lets a user become a superuser",
                "list the roles that it needs under `roles:`, which creates them, or use `version: 17`",
            );
        }
        role
    }
}

fn read_roles(user: &mut Fields<'_>, target: &Target<'_>) -> Vec<String> {
    let help = "use a list of role names, for example [pg_monitor]";
    let roles: Vec<String> = user.get("roles", help).unwrap_or_default();
    if roles.len() > ROLES_MAX {
        user.problem("roles", format!("more than {ROLES_MAX} roles"), help);
        return Vec::new();
    }
    for (index, role) in roles.iter().enumerate() {
        let is_itself = user.peek("name").is_some_and(|name| name == role);
        let found = if roles[..index].contains(role) {
            Some(("this role is listed twice".to_owned(), "remove one of them".to_owned()))
        } else if is_itself {
            Some(("a user cannot be a member of itself".to_owned(), "remove it".to_owned()))
        } else {
            validate(role, target)
        };
        if let Some((message, help)) = found {
            user.problem(&format!("roles.{index}"), message, help);
        }
    }
    roles
}

fn validate(role: &str, target: &Target<'_>) -> Option<(String, String)> {
    if !is_identifier(role) {
        let help = "use at most 63 of a-z, 0-9 and `_`, and do not start with a digit";
        return Some(("invalid role name".to_owned(), help.to_owned()));
    }
    if let Some((_, since)) = PREDEFINED.iter().find(|(name, _)| *name == role) {
        let message = format!("`{role}` needs PostgreSQL {since} or later");
        return target.is_before(*since).then(|| (message, "remove it".to_owned()));
    }
    if role.starts_with("pg_") {
        let names = PREDEFINED.map(|(name, _)| name).join(", ");
        return Some((format!("`{role}` cannot be granted"), format!("use one of {names}")));
    }
    let is_reserved =
        RESERVED.users.contains(&role) || RESERVED.prefixes.iter().any(|prefix| role.starts_with(prefix));
    is_reserved.then(|| {
        (format!("`{role}` is reserved by the server or by Muster"), "choose another name".to_owned())
    })
}
