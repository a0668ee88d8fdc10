//! Arguments of `init`.

use clap::{Args, ValueEnum};
use muster_model::ids::Name;

/// Arguments of `init`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  muster init --profile standard > platform.yaml
  muster init --empty > platform.yaml
  muster init --profile minimal --with keycloak,redis --domain example.com > platform.yaml
  muster init --profile ha --full --domain example.com --acme-email ops@example.com > platform.yaml")]
pub struct InitArgs {
    /// The template
    #[arg(long, value_enum, required_unless_present = "empty")]
    pub profile: Option<Profile>,
    /// Write only the platform's name and settings, without services
    #[arg(long, conflicts_with_all = ["full", "with", "domain", "acme_email"])]
    pub empty: bool,
    /// Write the profile's whole platform instead of a small template
    #[arg(long)]
    pub full: bool,
    /// Add this part, and those that it needs; repeatable, or separated by commas
    #[arg(long, value_enum, value_name = "PART", value_delimiter = ',')]
    pub with: Vec<Part>,
    /// Domain of the routes' host names [default: example.com]
    #[arg(long, value_parser = domain)]
    pub domain: Option<String>,
    /// Get certificates from Let's Encrypt, with this contact address
    #[arg(long, value_name = "ADDRESS", value_parser = super::import::email, requires = "domain")]
    pub acme_email: Option<String>,
    /// Name of the platform [default: the context's]
    #[arg(long)]
    pub platform: Option<Name>,
}

/// How much a first spec holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Profile {
    /// One application; with --full, also a gateway and Keycloak
    Minimal,
    /// One PostgreSQL server and an application; with --full, `minimal` with Redis, S3 and monitoring
    Standard,
    /// A PostgreSQL cluster and an application; with --full, all engines and monitoring on three hosts
    Ha,
}

/// A service that can be added to a template, in the order in which they are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Part {
    #[value(alias = "traefik")]
    Gateway,
    Keycloak,
    Jenkins,
    #[value(alias = "postgresql")]
    Postgres,
    Mariadb,
    Redis,
    #[value(alias = "minio")]
    S3,
    Prometheus,
    Alertmanager,
    NodeExporter,
    Loki,
    /// Instead of Loki
    VictoriaLogs,
    Tempo,
    /// Instead of Tempo
    Jaeger,
    Grafana,
    /// Prometheus, Alertmanager, node exporter, Loki, Tempo and Grafana
    #[value(alias = "monitoring")]
    Observability,
}

fn domain(text: &str) -> Result<String, String> {
    let domain = text.trim_end_matches('.').to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    if domain.len() <= 200 && domain.split('.').all(is_label) && domain.parse::<std::net::IpAddr>().is_err() {
        Ok(domain)
    } else {
        Err("expected a DNS name such as example.com, without a scheme or a path".to_owned())
    }
}
