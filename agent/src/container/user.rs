//! Resolves `USER[:GROUP]` against an image's `/etc/passwd` and `/etc/group`, by Docker's rules. Pure.

use muster_model::plan::UserIds;

/// The ids that Docker gives the container's process. An empty `spec` is root.
///
/// # Errors
/// A name is not in the image.
pub fn resolve(spec: &str, passwd: &str, group: &str) -> Result<UserIds, String> {
    let (user, wanted_group) = spec.split_once(':').unwrap_or((spec, ""));
    let user = if user.is_empty() { "0" } else { user };
    let mut ids = match (find(passwd, user), user.parse()) {
        (Some((uid, gid)), _) => UserIds { uid, gid: gid.unwrap_or_default() },
        (None, Ok(uid)) => UserIds { uid, gid: 0 },
        (None, Err(_)) => return Err(missing("user", user, "/etc/passwd")),
    };
    if !wanted_group.is_empty() {
        let gid = find(group, wanted_group).map(|(gid, _)| gid).or_else(|| wanted_group.parse().ok());
        ids.gid = gid.ok_or_else(|| missing("group", wanted_group, "/etc/group"))?;
    }
    Ok(ids)
}

/// `passwd` with an entry for `user`. The home directory is the one that Docker gives a user without an entry.
#[must_use]
pub fn with_entry(passwd: &str, UserIds { uid, gid }: UserIds) -> String {
    if find(passwd, &uid.to_string()).is_some() {
        return passwd.to_owned();
    }
    let separator = if passwd.is_empty() || passwd.ends_with('\n') { "" } else { "\n" };
    format!("{passwd}{separator}muster:x:{uid}:{gid}::/:/bin/sh\n")
}

/// Whether a container can change to other users, who then need access to its files and directories.
#[must_use]
pub fn can_switch(user: UserIds, capabilities: &[String]) -> bool {
    user.uid == 0 && capabilities.iter().any(|capability| capability == "SETUID")
}

/// The third and fourth field of the first entry with this id or, if `key` is not a number, this name.
fn find(table: &str, key: &str) -> Option<(u32, Option<u32>)> {
    let number = key.parse::<u32>().ok();
    table.lines().find_map(|line| {
        let mut fields = line.trim().split(':');
        let (name, id) = (fields.next()?, fields.nth(1)?.parse().ok()?);
        let matches = number.map_or(name == key, |number| number == id);
        matches.then(|| (id, fields.next().and_then(|field| field.parse().ok())))
    })
}

fn missing(what: &str, name: &str, file: &str) -> String {
    let name: String = name.escape_debug().take(64).collect();
    format!("{what} `{name}` is not in the image's {file}; set `user` to an existing name or a numeric ID")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str =
        "root:x:0:0::/root:/bin/sh\n# comment\n\nbroken\nnode:x:1000:1001::/home/node:/bin/sh\n";
    const GROUP: &str = "root:x:0:\nstaff:x:50:node\n";

    #[test]
    fn an_entry_is_added_only_for_an_unknown_id() {
        let user = UserIds { uid: 10_001, gid: 10_001 };
        for passwd in ["", PASSWD, PASSWD.trim_end()] {
            let extended = with_entry(passwd, user);
            assert!(extended.starts_with(passwd));
            assert_eq!(resolve("muster", &extended, ""), Ok(user));
            assert_eq!(with_entry(&extended, user), extended);
        }
    }

    #[test]
    fn names_and_numbers_resolve_as_in_docker() {
        for (spec, uid, gid) in [
            ("", 0, 0),
            ("node", 1000, 1001),
            ("1000", 1000, 1001),
            ("65534", 65_534, 0),
            ("node:staff", 1000, 50),
            ("node:7", 1000, 7),
            ("7:staff", 7, 50),
            (":staff", 0, 50),
        ] {
            assert_eq!(resolve(spec, PASSWD, GROUP), Ok(UserIds { uid, gid }), "{spec}");
        }
        assert_eq!(resolve("", "", ""), Ok(UserIds { uid: 0, gid: 0 }));
    }

    #[test]
    fn an_unknown_name_is_an_error_and_never_root() {
        assert!(resolve("www", PASSWD, GROUP).unwrap_err().starts_with("user `www` is not in"));
        assert!(resolve("node:www", PASSWD, GROUP).unwrap_err().starts_with("group `www` is not in"));
        assert!(resolve("broken", PASSWD, GROUP).is_err());
    }
}
