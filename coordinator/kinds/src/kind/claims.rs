//! Reads the claims that were copied into a provider's settings; see [`muster_state::model::claims`].

use muster_state::model::claims::{Claim, KEY};

use super::settings::Fields;

/// Calls `grant` for each of at most `most` claims. Its problems belong in the fields `user` and `database`.
pub fn read(fields: &mut Fields<'_>, most: usize, mut grant: impl FnMut(&mut Fields<'_>, Claim)) {
    // Operators do not write this setting, so schemas and hints do not list it.
    if !fields.has(KEY) {
        return;
    }
    let help = "remove it, and write `database` in the `uses` of the app";
    fields.list(KEY, most, help, |entry| {
        let claim =
            Claim { user: entry.required("user", help)?, database: entry.required("database", help)? };
        grant(entry, claim);
        Some(())
    });
}

/// Reports a claim whose user already connects to another database or bucket.
pub fn leads_elsewhere(entry: &mut Fields<'_>, claim: &Claim, other: &str) {
    entry.problem(
        "user",
        format!("user `{}` already connects to `{other}`, and a user has one connection string", claim.user),
        format!("use another user for `{}`", claim.database),
    );
}
