//! What is known about common images, since the import cannot look into them.

use muster_model::image::reference::Reference;

#[derive(Debug, Clone, Copy)]
pub struct Known {
    /// Endings of the repository's path.
    names: &'static [&'static str],
    /// The port on which it listens by default, or 0.
    pub port: u16,
    pub memory_mib: u64,
    /// It never runs as root, and needs no capability.
    pub unprivileged: bool,
    /// It does not support MariaDB in place of MySQL.
    pub needs_mysql: bool,
    /// A directory of user data that the image declares as a volume.
    pub volume: Option<&'static str>,
    /// Built-in values of variables that name other services.
    pub defaults: &'static [(&'static str, &'static str)],
    /// Variables that it needs behind a proxy. `HOST` stands for the public name.
    pub public: &'static [(&'static str, &'static str)],
    /// Secrets without which it does not start.
    pub secrets: &'static [&'static str],
}

const UNKNOWN: Known = Known {
    names: &[],
    port: 0,
    memory_mib: 512,
    unprivileged: false,
    needs_mysql: false,
    volume: None,
    defaults: &[],
    public: &[],
    secrets: &[],
};

const fn server(names: &'static [&'static str], port: u16, memory_mib: u64) -> Known {
    Known { names, port, memory_mib, ..UNKNOWN }
}

const MASTODON: &[(&str, &str)] = &[("DB_HOST", "db"), ("REDIS_HOST", "redis")];

const IMAGES: &[Known] = &[
    Known {
        volume: Some("/var/www/html"),
        defaults: &[("WORDPRESS_DB_HOST", "mysql")],
        ..server(&["library/wordpress"], 80, 512)
    },
    Known {
        volume: Some("/var/www/html"),
        public: &[("NEXTCLOUD_TRUSTED_DOMAINS", "HOST"), ("OVERWRITEPROTOCOL", "https")],
        ..server(&["library/nextcloud"], 80, 1024)
    },
    Known {
        needs_mysql: true,
        volume: Some("/var/lib/ghost/content"),
        public: &[("url", "https://HOST")],
        ..server(&["library/ghost"], 2368, 768)
    },
    Known {
        volume: Some("/data"),
        public: &[("GITEA__server__ROOT_URL", "https://HOST/")],
        ..server(&["gitea/gitea", "docker.gitea.com/gitea"], 3000, 512)
    },
    Known { public: &[("PAPERLESS_URL", "https://HOST")], ..server(&["paperless-ngx"], 8000, 1536) },
    Known {
        unprivileged: true,
        public: &[("N8N_HOST", "HOST"), ("WEBHOOK_URL", "https://HOST/"), ("N8N_PROXY_HOPS", "1")],
        ..server(&["n8nio/n8n"], 5678, 768)
    },
    Known { unprivileged: true, ..server(&["n8nio/runners"], 0, 384) },
    Known { unprivileged: true, ..server(&["umami"], 3000, 768) },
    Known {
        unprivileged: true,
        public: &[("BASE_URL", "https://HOST")],
        ..server(&["miniflux/miniflux"], 8080, 256)
    },
    Known {
        volume: Some("/data"),
        public: &[("DOMAIN", "https://HOST")],
        ..server(&["vaultwarden/server"], 80, 256)
    },
    Known {
        defaults: &[
            ("DB_HOSTNAME", "database"),
            ("REDIS_HOSTNAME", "redis"),
            ("IMMICH_MACHINE_LEARNING_URL", "http://immich-machine-learning:3003"),
        ],
        ..server(&["immich-server"], 2283, 2048)
    },
    server(&["immich-machine-learning"], 3003, 2048),
    Known {
        unprivileged: true,
        defaults: MASTODON,
        public: &[("LOCAL_DOMAIN", "HOST")],
        secrets: &[
            "SECRET_KEY_BASE",
            "OTP_SECRET",
            "ACTIVE_RECORD_ENCRYPTION_DETERMINISTIC_KEY",
            "ACTIVE_RECORD_ENCRYPTION_KEY_DERIVATION_SALT",
            "ACTIVE_RECORD_ENCRYPTION_PRIMARY_KEY",
        ],
        ..server(&["mastodon/mastodon", "tootsuite/mastodon"], 3000, 1024)
    },
    Known { unprivileged: true, defaults: MASTODON, ..server(&["mastodon-streaming"], 4000, 256) },
    Known {
        unprivileged: true,
        defaults: &[
            ("DATABASE_URL", "postgres://postgres:postgres@plausible_db:5432/plausible_db"),
            ("CLICKHOUSE_DATABASE_URL", "http://plausible_events_db:8123/plausible_events_db"),
        ],
        public: &[("BASE_URL", "https://HOST")],
        ..server(&["plausible/community-edition", "plausible/analytics"], 8000, 1024)
    },
    server(&["goauthentik/server"], 9000, 1024),
    Known {
        public: &[
            ("KC_HOSTNAME", "https://HOST"),
            ("KC_PROXY_HEADERS", "xforwarded"),
            ("KC_HTTP_ENABLED", "true"),
        ],
        ..server(&["keycloak/keycloak"], 8080, 1536)
    },
    Known { public: &[("GF_SERVER_ROOT_URL", "https://HOST/")], ..server(&["grafana/grafana"], 3000, 512) },
    server(&["prom/prometheus"], 9090, 1024),
    server(&["mediawiki", "drupal", "joomla", "matomo", "phpmyadmin", "pgadmin4"], 80, 512),
    server(&["uptime-kuma"], 3001, 512),
    Known { defaults: &[("ADMINER_DEFAULT_SERVER", "db")], ..server(&["adminer"], 8080, 256) },
    server(&["nginx", "httpd", "caddy", "traefik/whoami"], 80, 256),
    server(&["nginx-unprivileged"], 8080, 256),
    server(&["library/php"], 9000, 512),
    server(&["jenkins/jenkins"], 8080, 2048),
    server(&["metabase"], 3000, 2048),
    server(&["gitlab-ce", "gitlab-ee"], 80, 4096),
    server(&["sonarqube"], 9000, 3072),
    server(&["postgres", "postgis", "pgvector", "pgvecto-rs", "timescaledb", "timescaledb-ha"], 5432, 1024),
    server(&["mysql", "mariadb", "mysql-server"], 3306, 1024),
    server(&["redis", "valkey", "redis-stack", "redis-stack-server", "keydb"], 6379, 256),
    server(&["mongo", "mongodb"], 27017, 1024),
    server(&["clickhouse-server", "library/clickhouse"], 8123, 2048),
    server(&["elasticsearch", "opensearch"], 9200, 2048),
    server(&["kibana"], 5601, 1024),
    server(&["mssql/server", "azure-sql-edge"], 1433, 2560),
    server(&["kafka", "cp-kafka"], 9092, 1536),
    server(&["rabbitmq"], 5672, 512),
    server(&["memcached"], 11211, 128),
    server(&["influxdb"], 8086, 1024),
    server(&["meilisearch"], 7700, 1024),
    server(&["minio"], 9000, 1024),
    server(&["nats"], 4222, 256),
    server(&["grafana/loki"], 3100, 512),
    server(&["gotenberg"], 3000, 1024),
    server(&["tika"], 9998, 1024),
    server(&["mailhog", "mailpit"], 1025, 128),
    server(&["smtp", "postfix"], 25, 128),
];

/// Whether the image's repository ends in one of `names`.
pub fn is_one_of(image: &str, names: &[&str]) -> bool {
    let repository = format!("/{}", Reference::parse(image).repository());
    names.iter().any(|name| repository.strip_suffix(name).is_some_and(|rest| rest.ends_with('/')))
}

pub fn of(image: &str) -> Known {
    let mut known = *IMAGES.iter().find(|known| is_one_of(image, known.names)).unwrap_or(&UNKNOWN);
    let tag = Reference::parse(image).tag;
    if tag.contains("fpm") {
        known.port = 9000;
    }
    if tag.contains("rootless") {
        known.volume = None;
    }
    known
}

/// The variables with which an application logs in to the server that one variable names.
pub struct Login {
    /// Empty if the host variable identifies the application.
    images: &'static [&'static str],
    host: &'static str,
    pub user: &'static str,
    pub password: &'static str,
    /// Empty if the server has no databases.
    pub database: &'static str,
}

const fn login(
    images: &'static [&'static str],
    [host, user, password, database]: [&'static str; 4],
) -> Login {
    Login { images, host, user, password, database }
}

const LOGINS: &[Login] = &[
    login(&[], ["WORDPRESS_DB_HOST", "WORDPRESS_DB_USER", "WORDPRESS_DB_PASSWORD", "WORDPRESS_DB_NAME"]),
    login(&[], ["PAPERLESS_DBHOST", "PAPERLESS_DBUSER", "PAPERLESS_DBPASS", "PAPERLESS_DBNAME"]),
    login(
        &[],
        ["DB_POSTGRESDB_HOST", "DB_POSTGRESDB_USER", "DB_POSTGRESDB_PASSWORD", "DB_POSTGRESDB_DATABASE"],
    ),
    login(&[], ["QUEUE_BULL_REDIS_HOST", "QUEUE_BULL_REDIS_USERNAME", "QUEUE_BULL_REDIS_PASSWORD", ""]),
    login(&[], ["AUTHENTIK_REDIS__HOST", "AUTHENTIK_REDIS__USERNAME", "AUTHENTIK_REDIS__PASSWORD", ""]),
    login(
        &[],
        [
            "AUTHENTIK_POSTGRESQL__HOST",
            "AUTHENTIK_POSTGRESQL__USER",
            "AUTHENTIK_POSTGRESQL__PASSWORD",
            "AUTHENTIK_POSTGRESQL__NAME",
        ],
    ),
    login(
        &[],
        [
            "GITEA__database__HOST",
            "GITEA__database__USER",
            "GITEA__database__PASSWD",
            "GITEA__database__NAME",
        ],
    ),
    login(&[], ["PGHOST", "PGUSER", "PGPASSWORD", "PGDATABASE"]),
    login(&["nextcloud"], ["REDIS_HOST", "REDIS_HOST_USER", "REDIS_HOST_PASSWORD", ""]),
    login(&["immich-server"], ["REDIS_HOSTNAME", "REDIS_USERNAME", "REDIS_PASSWORD", ""]),
    login(&["immich-server"], ["DB_HOSTNAME", "DB_USERNAME", "DB_PASSWORD", "DB_DATABASE_NAME"]),
    login(&["mastodon", "mastodon-streaming"], ["REDIS_HOST", "REDIS_USER", "REDIS_PASSWORD", ""]),
    login(&["mastodon", "mastodon-streaming"], ["DB_HOST", "DB_USER", "DB_PASS", "DB_NAME"]),
];

pub fn login_of(image: &str, host_variable: &str) -> Option<&'static Login> {
    LOGINS.iter().find(|login| {
        login.host == host_variable && (login.images.is_empty() || is_one_of(image, login.images))
    })
}
