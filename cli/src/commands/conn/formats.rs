//! The machine-readable forms of a connection.

use muster_model::connection::ConnectionView;

use crate::args::ConnFormat;
use crate::exit::{Exit, Failure};

/// The variables that each kind's usual clients read, and their parts.
const VARIABLES: &[(&str, &[(&str, &str)])] = &[
    (
        "postgres",
        &[
            ("DATABASE_URL", "url"),
            ("PGHOST", "host"),
            ("PGPORT", "port"),
            ("PGUSER", "user"),
            ("PGPASSWORD", "password"),
            ("PGDATABASE", "database"),
            ("PGSSLMODE", "sslmode"),
            ("PGSSLROOTCERT", "ca"),
        ],
    ),
    (
        "mariadb",
        &[
            ("DATABASE_URL", "url"),
            ("MYSQL_HOST", "host"),
            ("MYSQL_TCP_PORT", "port"),
            ("MYSQL_USER", "user"),
            ("MYSQL_PWD", "password"),
            ("MYSQL_DATABASE", "database"),
            ("MYSQL_SSL_CA", "ca"),
        ],
    ),
    (
        "redis",
        &[
            ("REDIS_URL", "url"),
            ("REDIS_TLS_URL", "tls-url"),
            ("REDIS_HOST", "host"),
            ("REDIS_PORT", "port"),
            ("REDIS_USERNAME", "user"),
            ("REDIS_PASSWORD", "password"),
            ("REDIS_CA", "ca"),
        ],
    ),
    (
        "s3",
        &[
            ("AWS_ENDPOINT_URL", "endpoint"),
            ("AWS_ACCESS_KEY_ID", "access-key"),
            ("AWS_SECRET_ACCESS_KEY", "secret-key"),
            ("AWS_REGION", "region"),
            ("AWS_DEFAULT_REGION", "region"),
            ("AWS_CA_BUNDLE", "ca"),
            ("S3_BUCKET", "bucket"),
        ],
    ),
    ("nats", &[("NATS_URL", "url"), ("NATS_USER", "user"), ("NATS_PASSWORD", "password")]),
];

/// The connection in this form, without a final newline.
pub fn render(kind: &str, connection: &ConnectionView, format: ConnFormat) -> anyhow::Result<String> {
    let no_jdbc =
        |_| Failure::new(Exit::Error, format!("a {kind} service has no JDBC URL")).hint("use --format url");
    Ok(match format {
        ConnFormat::Url => part(connection, "url")?.to_owned(),
        ConnFormat::Jdbc => part(connection, "jdbc-url").map_err(no_jdbc)?.to_owned(),
        ConnFormat::Json => serde_json::to_string_pretty(&connection.parts)?,
        ConnFormat::Env => {
            let variables =
                VARIABLES.iter().filter(|(of, _)| *of == kind).flat_map(|(_, variables)| *variables);
            let line = |(name, part): &(&str, &str)| {
                Some(format!("{name}={}", quoted(connection.parts.get(*part)?)))
            };
            variables.filter_map(line).collect::<Vec<_>>().join("\n")
        }
    })
}

/// The value of one part.
pub fn part<'a>(connection: &'a ConnectionView, name: &str) -> Result<&'a str, Failure> {
    connection.parts.get(name).map(String::as_str).ok_or_else(|| {
        let known: Vec<&str> = connection.parts.keys().map(String::as_str).collect();
        Failure::new(Exit::Error, format!("this connection has no part `{name}`"))
            .hint(format!("use one of {}", known.join(", ")))
    })
}

/// Single quotes, and only where needed: shells and dotenv libraries both read those literally.
fn quoted(value: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-/:@%+,".contains(c);
    if value.chars().all(plain) { value.to_owned() } else { format!("'{}'", value.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection(parts: &[(&str, &str)]) -> ConnectionView {
        let parts = parts.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        ConnectionView { parts: parts.collect(), notes: Vec::new() }
    }

    #[test]
    fn a_shell_reads_the_variables_back_unchanged() {
        let (url, ca) =
            ("postgresql://a:b@db:5432/a?sslmode=verify-full&sslrootcert=x", "/it's a/$HOME `id` \"~\\.pem");
        let lines =
            render("postgres", &connection(&[("url", url), ("ca", ca), ("port", "5432")]), ConnFormat::Env);
        let script =
            format!("{}\nprintf '%s\\n' \"$DATABASE_URL\" \"$PGSSLROOTCERT\" \"$PGPORT\"", lines.unwrap());
        let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), format!("{url}\n{ca}\n5432\n"));
    }

    #[test]
    fn a_missing_part_is_an_error() {
        let redis = connection(&[("url", "redis://cache")]);
        assert_eq!(render("redis", &redis, ConnFormat::Url).unwrap(), "redis://cache");
        assert!(render("redis", &redis, ConnFormat::Jdbc).is_err());
        assert!(part(&redis, "bucket").is_err());
    }
}
