//! What the name of a variable, option or key says about its value.

use crate::import::model::Engine;

/// The words of a name in upper case: `tinybird__adminToken` has TINYBIRD, ADMIN and TOKEN.
pub fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    for (c, before) in name.chars().zip(std::iter::once(' ').chain(name.chars())) {
        if c.is_ascii_uppercase() && before.is_ascii_lowercase() {
            spaced.push(' ');
        }
        spaced.push(if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { ' ' });
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}

pub fn has_word(name: &str, wanted: &[&str]) -> bool {
    words(name).iter().any(|word| wanted.contains(&word.as_str()))
}

/// The name in upper case, without separators.
fn squeezed(name: &str) -> String {
    words(name).concat()
}

const HOST_ENDINGS: [&str; 17] = [
    "URLHOST",
    "HOSTNAME",
    "HOSTS",
    "HOST",
    "SERVERS",
    "SERVER",
    "ADDRESS",
    "ADDR",
    "ENDPOINT",
    "SEEDS",
    "NODES",
    "UPSTREAM",
    "URL",
    "URI",
    "DSN",
    "CONNECTIONSTRING",
    "PROXYPASS",
];

pub fn is_host(name: &str) -> bool {
    name == "-h" || stem(name).is_some()
}

/// What precedes the word for a host: DB for `DB_HOST`.
pub fn stem(name: &str) -> Option<String> {
    let name = squeezed(name);
    HOST_ENDINGS.iter().find_map(|ending| name.strip_suffix(ending)).map(str::to_owned)
}

/// A part of a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    User,
    Password,
    Database,
    Port,
}

/// The role of a variable that starts with `stem`. A final `_FILE` is ignored.
pub fn role(name: &str, stem: &str) -> Option<Role> {
    let name = squeezed(name);
    let rest = name.strip_prefix(stem)?;
    match rest.strip_suffix("FILE").unwrap_or(rest) {
        "USER" | "USERNAME" | "LOGIN" | "UID" | "ACCESSKEY" | "ACCESSKEYID" | "ROOTUSER" => Some(Role::User),
        "PASSWORD" | "PASS" | "PASSWD" | "PWD" | "PW" | "HOSTPASSWORD" | "USERPASSWORD" | "USERPASS"
        | "AUTH" | "SECRETKEY" | "SECRETACCESSKEY" | "ACCESSKEYSECRET" | "ROOTPASSWORD" => {
            Some(Role::Password)
        }
        "NAME" | "DB" | "DATABASE" | "DBNAME" | "DATABASENAME" | "URLDATABASE" => Some(Role::Database),
        "PORT" | "HOSTPORT" | "URLPORT" => Some(Role::Port),
        _ => None,
    }
}

/// The stems with which applications commonly name the login of an engine.
pub const fn stems(engine: Engine) -> &'static [&'static str] {
    match engine {
        Engine::Postgres => &["POSTGRES", "POSTGRESQL", "PG", "DB", "DATABASE", "SQL"],
        Engine::Mariadb => &["MYSQL", "MARIADB", "DB", "DATABASE", "SQL"],
        Engine::Redis => &["REDIS", "VALKEY"],
        Engine::S3 => &["MINIO", "S3", "AWS"],
        Engine::Nats => &["NATS"],
    }
}

/// Whether a name mentions the engine or a database.
pub fn mentions(name: &str, engine: Engine) -> bool {
    has_word(name, stems(engine))
        || engine.is_sql() && has_word(name, &["DBPASS", "DBPASSWORD", "DBPASSWD", "DATASOURCE", "JDBC"])
        || stems(engine).iter().any(|stem| role(name, stem).is_some())
}

pub fn is_password(name: &str) -> bool {
    let name = squeezed(name);
    ["PASSWORD", "PASSWD", "PASS", "PWD", "PW"].iter().any(|ending| name.ends_with(ending))
}

/// Whether a name can stand for the password of a login to the engine. Only an object store calls that a key.
pub fn is_login_secret(name: &str, engine: Engine) -> bool {
    const OTHER: [&str; 16] = [
        "ENCRYPTION",
        "ENCRYPT",
        "CIPHER",
        "SIGNING",
        "JWT",
        "SSL",
        "TLS",
        "KEYSTORE",
        "TRUSTSTORE",
        "SMTP",
        "MAIL",
        "LDAP",
        "UI",
        "CLICKHOUSE",
        "MONGO",
        "INFLUX",
    ];
    if engine == Engine::S3 && squeezed(name).ends_with("SECRETACCESSKEY") {
        return true;
    }
    let fits = is_password(name)
        || engine == Engine::S3 && squeezed(name).contains("SECRET")
        || engine == Engine::Redis && squeezed(name).ends_with("AUTH");
    fits && !has_word(name, &OTHER)
        && (mentions(name, engine) || !has_word(name, &["ADMIN", "GUEST", "SUPERUSER"]))
}

/// Whether the value of such a name is a secret.
pub fn is_secret(name: &str) -> bool {
    const ENDINGS: [&str; 14] = [
        "PASSWORD",
        "PASSWD",
        "SECRET",
        "TOKEN",
        "PRIVATEKEY",
        "APIKEY",
        "ACCESSKEY",
        "SECRETKEY",
        "PASSPHRASE",
        "KEYBASE",
        "PASSWORDHASH",
        "DBPASS",
        "REQUIREPASS",
        "MASTERAUTH",
    ];
    const LAST: [&str; 14] = [
        "PASS",
        "PW",
        "PWD",
        "KEY",
        "KEYS",
        "SALT",
        "PEPPER",
        "PSK",
        "SECRETS",
        "TOKENS",
        "PASSWORDS",
        "CREDENTIALS",
        "SEED",
        "COOKIE",
    ];
    const HARMLESS: [&str; 15] = [
        "MAX",
        "PUBLIC",
        "PUB",
        "PUBLISHABLE",
        "SITE",
        "PROXY",
        "FASTCGI",
        "UWSGI",
        "GRPC",
        "CACHE",
        "SORT",
        "ROUTING",
        "PARTITION",
        "AUTHORIZED",
        "FOREIGN",
    ];
    let mut words = words(name);
    while words.pop_if(|last| last.chars().all(|c| c.is_ascii_digit())).is_some() {}
    let (squeezed, last) = (words.concat(), words.last().map_or("", String::as_str));
    ENDINGS.iter().any(|ending| squeezed.ends_with(ending))
        || LAST.contains(&last)
            && !["PWD", "server_tokens"].contains(&name)
            && !words.iter().rev().nth(1).is_some_and(|word| HARMLESS.contains(&word.as_str()))
        || squeezed.contains("WEBHOOKURL") && has_word(name, &["SLACK", "DISCORD", "TEAMS"])
        || ["PW", "PASS"].iter().any(|ending| last.len() > 5 && last.ends_with(ending))
            && !["BYPASS", "COMPASS", "PROXYPASS"].contains(&last)
}

/// Whether a variable holds a secret: by its name, or by a word in its name and a value that looks random.
pub fn holds_secret(name: &str, value: &str) -> bool {
    let has = |test: fn(&char) -> bool| value.chars().any(|c| test(&c));
    let is_random = value.len() >= 12
        && has(char::is_ascii_digit)
        && has(char::is_ascii_alphabetic)
        && !value.contains([' ', ':', '\0'])
        && !value.starts_with(['/', '.']);
    let is_about = has_word(name, &["FILE", "PATH", "ID", "NAME", "PUBLIC", "URL", "HOST"]);
    is_secret(name)
        || is_random
            && !is_about
            && has_word(name, &["PASSWORD", "PASS", "SECRET", "TOKEN", "KEY", "AUTH", "SALT"])
}

pub fn is_boolean(value: &str) -> bool {
    ["true", "false", "yes", "no"].contains(&value.to_ascii_lowercase().as_str())
}

/// Whether Muster refuses a literal value, other than a boolean, for a variable of this name.
pub fn must_be_secret(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    ["PASSWORD", "PASSWD", "SECRET", "TOKEN", "PRIVATE_KEY", "API_KEY", "ACCESS_KEY", "SECRET_KEY"]
        .iter()
        .any(|ending| name.ends_with(ending))
}

/// Whether a secret of this name is issued by a third party or has a format of its own, so that a random value is useless.
pub fn is_foreign(name: &str) -> bool {
    const WORDS: [&str; 40] = [
        "SMTP",
        "MAIL",
        "EMAIL",
        "MAILER",
        "IMAP",
        "OAUTH",
        "OAUTH2",
        "OIDC",
        "SAML",
        "CLIENT",
        "AWS",
        "S3",
        "AZURE",
        "GOOGLE",
        "GITHUB",
        "GITLAB",
        "CLOUDFLARE",
        "CF",
        "STRIPE",
        "SENDGRID",
        "MAILGUN",
        "TWILIO",
        "SLACK",
        "DISCORD",
        "TELEGRAM",
        "OPENAI",
        "SENTRY",
        "MAXMIND",
        "MAPBOX",
        "RECAPTCHA",
        "LICENSE",
        "HASH",
        "PRIVATE",
        "VAPID",
        "TUNNEL",
        "WIREGUARD",
        "SSH",
        "BOT",
        "API",
        "HTPASSWD",
    ];
    has_word(name, &WORDS)
}

/// Whether an empty value of this name may be a gap to fill. Otherwise it turns a feature off.
pub fn is_mandatory(name: &str) -> bool {
    !is_foreign(name)
        && !has_word(name, &["TOKEN", "REDIS", "LDAP", "PROXY", "TLS", "SSL"])
        && !has_word(name, &["EMPTY", "RANDOM"])
}

/// Whether a value is only a placeholder. `project_words` are the names of its services, users and databases.
pub fn is_placeholder(value: &str, project_words: &[String]) -> bool {
    const PHRASES: [&str; 13] = [
        "CHANGEME",
        "CHANGETHIS",
        "CHANGEIT",
        "REPLACEME",
        "REPLACETHIS",
        "REPLACEWITH",
        "PLACEHOLDER",
        "EXAMPLE",
        "XXXX",
        "PLEASECHANGE",
        "INSECURE",
        "RANDOMSTRING",
        "NOTSECURE",
    ];
    const FIRST_WORDS: [&str; 7] = ["CHANGE", "REPLACE", "YOUR", "INSERT", "CHOOSE", "GENERATE", "TODO"];
    const COMMON: [&str; 24] = [
        "PASSWORD", "PASSWD", "PASS", "PW", "SECRET", "KEY", "TOKEN", "ADMIN", "ROOT", "TEST", "USER",
        "GUEST", "DEFAULT", "DEV", "DEMO", "MY", "SOME", "SUPER", "DB", "DATABASE", "MINIO", "FOO", "BAR",
        "XXX",
    ];
    let (words, squeezed) = (words(value), squeezed(value));
    if PHRASES.iter().any(|phrase| squeezed.contains(phrase))
        || words.first().is_some_and(|first| FIRST_WORDS.contains(&first.as_str()))
        || value.starts_with('<') && value.ends_with('>')
    {
        return true;
    }
    // It consists only of such words, and perhaps a count: `mysecretpassword`, `test123`.
    let mut rest = squeezed.as_str();
    while !"1234567890".starts_with(rest) {
        let known = COMMON.iter().copied().chain(project_words.iter().map(String::as_str));
        match known.filter(|word| !word.is_empty() && rest.starts_with(word)).map(str::len).max() {
            Some(length) => rest = &rest[length..],
            None => return false,
        }
    }
    !squeezed.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_told_from_settings_by_name() {
        for name in [
            "DB_PASS",
            "SECRET_KEY_BASE",
            "N8N_ENCRYPTION_KEY",
            "a__adminToken",
            "--requirepass",
            "AUTH_SALT",
            "API_KEY_2",
        ] {
            assert!(is_secret(name), "{name}");
        }
        for name in [
            "DB_PASSWORD_FILE",
            "KEYCLOAK_ADMIN",
            "JWT_PUBLIC_KEY",
            "proxy_pass",
            "TOKEN_TTL",
            "PWD",
            "BYPASS",
        ] {
            assert!(!is_secret(name), "{name}");
        }
    }

    #[test]
    fn only_obvious_examples_are_placeholders() {
        let is = |value| is_placeholder(value, &["SHOP".to_owned()]);
        for value in [
            "change-me",
            "changeEncryptionKey",
            "<token>",
            "mysecretpassword",
            "test123",
            "shop",
            "shop_password",
            "123456",
        ] {
            assert!(is(value), "{value}");
        }
        for value in ["secret-91xQ", "hunter2", "password8841", "shopping", "$%&/"] {
            assert!(!is(value), "{value}");
        }
    }
}
