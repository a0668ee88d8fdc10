//! The specs that `muster init` writes: a template, and the parts that are added to it.

use std::collections::BTreeSet;

use crate::args::{Part, Profile};

/// What a spec is to contain.
pub struct Choice<'a> {
    pub profile: Profile,
    /// Omits the key `services` and all services.
    pub empty: bool,
    /// The whole platform instead of the small template.
    pub full: bool,
    pub with: &'a [Part],
    /// The domain below which the routes' host names are.
    pub domain: &'a str,
    pub acme_email: Option<&'a str>,
}

const OBSERVABILITY: [Part; 6] =
    [Part::Prometheus, Part::Alertmanager, Part::NodeExporter, Part::Loki, Part::Tempo, Part::Grafana];

impl Choice<'_> {
    /// The spec, whose line `platform: PLATFORM` is still to be replaced.
    pub fn text(&self) -> String {
        if self.empty {
            return include_str!("parts/empty.yaml").to_owned();
        }
        let parts = self.parts();
        // Every template ends with the service `web`.
        let mut text = if self.full { self.full_template() } else { small_template(self.profile).to_owned() };
        let login = parts.contains(&Part::Keycloak);
        if parts.contains(&Part::Gateway) {
            text.push_str(&self.fill("    routes:\n      - host: www.DOMAIN\n        port: 8080\n"));
            if login {
                text.push_str("        # login: staff              # only for members of this group\n");
            }
        }
        for part in parts {
            text.push('\n');
            text.push_str(&self.fill(self.fragment(part)));
            if part == Part::S3 && login {
                text.push_str(
                    &self.fill(
                        "    routes:\n      - { host: s3-console.DOMAIN, port: 9001, login: admins }\n",
                    ),
                );
            }
        }
        text
    }

    /// Whether the spec has host names.
    pub fn has_routes(&self) -> bool {
        self.parts().contains(&Part::Gateway)
    }

    fn full_template(&self) -> String {
        let sized_for = match self.profile {
            Profile::Minimal => "{ hosts: 1, cpus: 4, memory: 8GB, disk: 50GB }",
            Profile::Standard => "{ hosts: 1, cpus: 8, memory: 16GB, disk: 100GB }",
            Profile::Ha => "{ hosts: 3, cpus: 8, memory: 16GB, disk: 100GB }",
        };
        let head = include_str!("parts/head.yaml")
            .replace("SIZED_FOR", &format!("sized_for: {sized_for}   # of each host"));
        head + &self.fill(include_str!("parts/web.yaml"))
    }

    fn parts(&self) -> BTreeSet<Part> {
        let mut parts = BTreeSet::new();
        if self.full {
            parts.insert(Part::Keycloak);
            if self.profile != Profile::Minimal {
                parts.extend([Part::Redis, Part::S3, Part::Observability]);
            }
            if self.profile == Profile::Ha {
                parts.extend([Part::Postgres, Part::Mariadb]);
            }
        }
        parts.extend(self.with);
        if parts.remove(&Part::Observability) {
            parts.extend(OBSERVABILITY);
        }
        for (alternative, usual) in [(Part::VictoriaLogs, Part::Loki), (Part::Jaeger, Part::Tempo)] {
            if parts.contains(&alternative) {
                parts.remove(&usual);
            }
        }
        if [Part::Keycloak, Part::Jenkins, Part::Grafana].iter().any(|part| parts.contains(part)) {
            parts.insert(Part::Gateway);
        }
        if parts.contains(&Part::Alertmanager) || parts.contains(&Part::NodeExporter) {
            parts.insert(Part::Prometheus);
        }
        // These small templates have it already.
        if !self.full && self.profile != Profile::Minimal {
            parts.remove(&Part::Postgres);
        }
        parts
    }

    fn fragment(&self, part: Part) -> &'static str {
        let sized = |single, ha| if self.profile == Profile::Ha { ha } else { single };
        match part {
            Part::Gateway => sized(include_str!("parts/gateway.yaml"), include_str!("parts/gateway-ha.yaml")),
            Part::Keycloak => {
                sized(include_str!("parts/keycloak.yaml"), include_str!("parts/keycloak-ha.yaml"))
            }
            Part::Jenkins => include_str!("parts/jenkins.yaml"),
            Part::Postgres => {
                sized(include_str!("parts/postgres.yaml"), include_str!("parts/postgres-ha.yaml"))
            }
            Part::Mariadb => sized(include_str!("parts/mariadb.yaml"), include_str!("parts/mariadb-ha.yaml")),
            Part::Redis => sized(include_str!("parts/redis.yaml"), include_str!("parts/redis-ha.yaml")),
            Part::S3 => sized(include_str!("parts/s3.yaml"), include_str!("parts/s3-ha.yaml")),
            Part::Prometheus => include_str!("parts/prometheus.yaml"),
            Part::Alertmanager => include_str!("parts/alertmanager.yaml"),
            Part::NodeExporter => include_str!("parts/node-exporter.yaml"),
            Part::Loki => include_str!("parts/loki.yaml"),
            Part::VictoriaLogs => include_str!("parts/victoria-logs.yaml"),
            Part::Tempo => include_str!("parts/tempo.yaml"),
            Part::Jaeger => include_str!("parts/jaeger.yaml"),
            Part::Grafana => include_str!("parts/grafana.yaml"),
            // It stands for other parts.
            Part::Observability => "",
        }
    }

    /// The address is inserted last, because it can contain upper-case letters.
    fn fill(&self, fragment: &str) -> String {
        let acme = match self.acme_email {
            Some(email) => format!("acme: {{ email: {} }}", serde_json::Value::from(email)),
            None => format!(
                "# acme: {{ email: ops@{} }}   # Let's Encrypt instead of the platform's CA",
                self.domain
            ),
        };
        let replicas = if self.profile == Profile::Ha { "2" } else { "1" };
        fragment.replace("REPLICAS", replicas).replace("DOMAIN", self.domain).replace("ACME", &acme)
    }
}

const fn small_template(profile: Profile) -> &'static str {
    match profile {
        Profile::Minimal => include_str!("minimal.yaml"),
        Profile::Standard => include_str!("standard.yaml"),
        Profile::Ha => include_str!("ha.yaml"),
    }
}
