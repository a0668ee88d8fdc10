//! Recognizes passwords that are written out in `env`. This is a heuristic, so it causes warnings and no errors.

use muster_model::spec::ServiceSpec;
use serde_json::Value;

use super::references::has_reference;

/// Words of a variable's name that indicate a secret.
const SECRET_WORDS: &str = "PASS PASSWD PASSWORD PASSPHRASE PW PWD DBPASS PGPASS SECRET SECRETS SALT PEPPER TOKEN KEY APIKEY CREDENTIALS";
/// Words that show that the variable only describes one.
const OTHER_WORDS: &str = "FILE PATH DIR URL URI ENDPOINT ID NAME PUBLIC PREFIX HEADER TYPE ALGORITHM METHOD LENGTH SIZE \
    TTL TIMEOUT LIFETIME EXPIRY EXPIRATION POLICY ENABLE ENABLED DISABLE DISABLED PROXY SORT PRIMARY";

/// The path and value of each such variable of an application and its jobs.
pub fn of(spec: &ServiceSpec) -> Vec<(String, String)> {
    let jobs = spec.settings.get("jobs").and_then(Value::as_object).into_iter().flatten();
    let of_jobs = jobs.map(|(job, settings)| (format!("jobs.{job}.env"), settings.get("env")));
    let mut found = Vec::new();
    for (path, env) in std::iter::once(("env".to_owned(), spec.settings.get("env"))).chain(of_jobs) {
        let variables = env.and_then(Value::as_object).into_iter().flatten();
        let texts = variables.filter_map(|(name, value)| Some((name, value.as_str()?)));
        let suspects = texts.filter(|(name, value)| contains_password(value) || is_secret(name, value));
        found.extend(suspects.map(|(name, value)| (format!("{path}.{name}"), value.to_owned())));
    }
    found
}

fn is_secret(name: &str, value: &str) -> bool {
    let name = name.to_ascii_uppercase();
    let has_any =
        |words: &str| name.split('_').any(|word| words.split_whitespace().any(|listed| listed == word));
    let is_switch = ["", "0", "1", "true", "false", "yes", "no", "on", "off", "none"]
        .iter()
        .any(|word| word.eq_ignore_ascii_case(value));
    let is_path = value.starts_with("file://") || value.starts_with('/') && !value.contains(['=', '+']);
    has_any(SECRET_WORDS) && !has_any(OTHER_WORDS) && !is_switch && !is_path && !has_reference(value)
}

/// `scheme://user:PASSWORD@host`, `user:PASSWORD@tcp(host)` or `password=PASSWORD`.
fn contains_password(value: &str) -> bool {
    // A reference becomes one character that cannot be mistaken for a delimiter.
    let mut pieces = value.split("${");
    let mut text = pieces.next().unwrap_or_default().to_ascii_lowercase();
    for piece in pieces {
        text.push('\0');
        text.push_str(&piece.split_once('}').map_or(piece, |(_, rest)| rest).to_ascii_lowercase());
    }
    let is_literal = |password: &str| !password.is_empty() && !password.contains('\0');
    let authorities = text.split("://").skip(1).filter_map(|rest| rest.split(['/', '?', ' ']).next());
    let logins = authorities.filter_map(|authority| authority.rsplit_once('@'));
    let mut logins = logins.chain(text.split_once("@tcp(")).filter_map(|(login, _)| login.split_once(':'));
    let parameters = ["password=", "pwd="].into_iter().flat_map(|key| text.split(key).skip(1));
    let mut parameters = parameters.filter_map(|rest| rest.split(['&', ';', ' ', ',']).next());
    logins.any(|(_, password)| is_literal(password)) || parameters.any(is_literal)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::golden::spec;

    fn is_found(name: &str, value: &str) -> bool {
        !super::of(&spec(&json!({ "kind": "app", "env": { name: value } }).to_string())).is_empty()
    }

    #[test]
    fn passwords_are_recognized_by_name_or_by_form() {
        for (name, value) in [
            ("DATABASE_URL", "postgres://app:hunter2@db/app"),
            ("REDIS_URL", "redis://:hunter2@${uses:cache.host}:6379"),
            ("DSN", "app:hunter2@tcp(db:3306)/app"),
            ("JDBC_URL", "jdbc:postgresql://db/app?user=app&password=hunter2"),
            ("CONNECTION", "Host=db;Password=hunter2;"),
            ("DB_PASS", "hunter2"),
            ("PAPERLESS_DBPASS", "hunter2"),
            ("SECRET_KEY_BASE", "0f0f"),
            ("N8N_ENCRYPTION_KEY", "0f0f"),
            ("auth_salt", "0f0f"),
        ] {
            assert!(is_found(name, value), "{name}");
        }
        for (name, value) in [
            ("DATABASE_URL", "postgres://app@db:5432/app"),
            ("DATABASE_URL", "postgres://${uses:db.user}:${uses:db.password}@db/app"),
            ("JDBC_URL", "jdbc:postgresql://db/app?password=${uses:db.password}&user=app"),
            ("PROFILE", "https://example.com:8443/@alice"),
            ("DB_PASS", "${secret:db}"),
            ("DB_PASS", ""),
            ("DB_PASSWORD_FILE", "secrets.txt"),
            ("TLS_KEY", "/run/secrets/key"),
            ("VAPID_PUBLIC_KEY", "0f0f"),
            ("TOKEN_TTL", "3600"),
            ("BYPASS", "everything"),
            ("ALLOW_PASSWORD_LOGIN", "true"),
        ] {
            assert!(!is_found(name, value), "{name}={value}");
        }
    }
}
