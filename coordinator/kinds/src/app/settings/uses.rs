//! The services that an application uses.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};

use super::{Use, mapping};
use crate::kind::settings::Fields;

pub fn read_uses(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>, networks: &[Name]) -> Vec<Use> {
    let mut seen = BTreeSet::new();
    let expand = |service: &serde_json::Value| Ok(mapping([("service", service.clone())]));
    fields.short_list(
        "uses",
        16,
        "write a list of service names, or of {service, user, database}",
        expand,
        |entry| {
            let service: Name = entry.required("service", "write the name of a service in this spec")?;
            let user: Option<String> = entry.get("user", "write the name of one of the service's users");
            // A claim is merged into the used service before validation, and is checked there.
            let database: Option<String> =
                entry.get("database", "write the name of the database to create for this user");
            let user = user.or(database);
            if let Some(platform) = platform {
                match platform.services.get(&service) {
                    None => entry.problem(
                        "service",
                        format!("service `{service}` is not defined"),
                        "name a service in this spec",
                    ),
                    Some(used) => validate_use(entry, &service, used, user.as_deref(), networks),
                }
            }
            if !seen.insert(service.clone()) {
                entry.problem("service", format!("`{service}` is listed twice"), "remove one of them");
            }
            Some(Use { service, user })
        },
    )
}

fn validate_use(
    fields: &mut Fields<'_>,
    name: &Name,
    used: &ServiceSpec,
    user: Option<&str>,
    networks: &[Name],
) {
    let Some(kind) = crate::kind(used.kind.as_str()) else { return };
    // A kind with users has endpoints even before its members are placed. Another application has none.
    let knows = |user| !kind.endpoints(name, used, &[], &BTreeMap::new(), user).is_empty();
    if !knows(user) && (user.is_some() || knows(None)) {
        fields.problem(
            "user",
            format!("`{name}` has no such user"),
            format!("add it to services.{name}.users"),
        );
    }
    // The directory of its connection strings would collide with the file `/muster/names`.
    if name.as_str() == "names" && knows(None) {
        let help = "give that service another name";
        fields.problem("service", "`/muster/names` is reserved by Muster", help);
    }
    let reachable = kind.layout(name, used).networks;
    if !reachable.iter().any(|network| networks.contains(network)) {
        let list: Vec<&str> = reachable.iter().map(Name::as_str).collect();
        fields.problem(
            "service",
            format!("`{name}` is in none of this service's networks"),
            format!("add {} to `networks:`", list.join(" or ")),
        );
    }
}
