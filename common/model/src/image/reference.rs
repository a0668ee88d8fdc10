//! Image names as a spec writes them: `[registry[:port]/]path[:tag][@sha256:digest]`.

/// The registry of names that do not state one.
pub const DOCKER_HUB: &str = "docker.io";
/// The namespace of Muster's own images. It belongs to somebody else on Docker Hub.
const OWN_NAMESPACE: &str = "muster/";

/// A parsed image name. The spec reader has validated its characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reference<'a> {
    /// The registry, if the name states one.
    pub registry: Option<&'a str>,
    /// The repository's path in the registry, as written.
    pub path: &'a str,
    /// The tag; `latest` if the name has none.
    pub tag: &'a str,
    /// What follows `@`: a manifest digest, or the recipe hash of a `muster.image` label.
    pub suffix: Option<&'a str>,
}

impl<'a> Reference<'a> {
    /// Splits a name into its parts.
    #[must_use]
    pub fn parse(image: &'a str) -> Self {
        let (name, suffix) = image.split_once('@').map_or((image, None), |(name, rest)| (name, Some(rest)));
        let (registry, rest) = match name.split_once('/') {
            Some((first, rest)) if first.contains(['.', ':']) || first == "localhost" => (Some(first), rest),
            _ => (None, name),
        };
        let (path, tag) = rest.split_once(':').unwrap_or((rest, "latest"));
        Self { registry, path, tag, suffix }
    }

    /// The manifest digest that the name states.
    #[must_use]
    pub fn digest(&self) -> Option<&'a str> {
        self.suffix.filter(|suffix| suffix.starts_with("sha256:"))
    }

    /// The registry that serves it.
    #[must_use]
    pub fn host(&self) -> &'a str {
        self.registry.map_or(DOCKER_HUB, canonical_registry)
    }

    /// The path below `muster/`, if this is one of Muster's own images.
    #[must_use]
    pub fn own_name(&self) -> Option<&'a str> {
        self.path.strip_prefix(OWN_NAMESPACE).filter(|_| self.host() == DOCKER_HUB)
    }

    /// Whether it is in [`super::DEPLOY_REGISTRY`].
    #[must_use]
    pub fn is_deployed(&self) -> bool {
        self.registry == Some(super::DEPLOY_REGISTRY)
    }

    /// Whether it is a tag under which new code can be published: not a name derived from content, nor one of Muster's own.
    #[must_use]
    pub fn is_movable(&self) -> bool {
        self.suffix.is_none() && !self.is_deployed() && self.own_name().is_none()
    }

    /// Registry and full path, such as `docker.io/library/nginx`.
    #[must_use]
    pub fn repository(&self) -> String {
        let official = self.host() == DOCKER_HUB && !self.path.contains('/');
        format!("{}/{}{}", self.host(), if official { "library/" } else { "" }, self.path)
    }
}

/// One spelling for Docker Hub's several host names.
#[must_use]
pub fn canonical_registry(host: &str) -> &str {
    match host {
        "index.docker.io" | "registry-1.docker.io" => DOCKER_HUB,
        other => other,
    }
}

/// Whether `text` is `host[:port]`, in a form that Docker takes for a registry.
#[must_use]
pub fn is_registry_host(text: &str) -> bool {
    let (host, port) = text.split_once(':').map_or((text, None), |(host, port)| (host, Some(port)));
    let label = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && label.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
    };
    text.len() <= 200
        && host.split('.').all(label)
        && port.is_none_or(|port| port.bytes().all(|b| b.is_ascii_digit()) && port.parse::<u16>().is_ok())
        && (host.contains('.') || port.is_some() || host == "localhost")
}

/// Whether `text` is a registry host, optionally followed by a path.
#[must_use]
pub fn is_registry_prefix(text: &str) -> bool {
    let mut parts = text.split('/');
    let edge = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_part = |part: &str| {
        part.starts_with(edge) && part.ends_with(edge) && part.chars().all(|c| edge(c) || "._-".contains(c))
    };
    text.len() <= 200 && parts.next().is_some_and(is_registry_host) && parts.all(is_part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_resolve_to_the_repository_that_docker_would_use() {
        for (name, repository, tag) in [
            ("nginx", "docker.io/library/nginx", "latest"),
            ("grafana/grafana:11", "docker.io/grafana/grafana", "11"),
            ("index.docker.io/nginx:1.27", "docker.io/library/nginx", "1.27"),
            ("registry:5000/app", "registry:5000/app", "latest"),
            ("localhost/team/app:1@sha256:00", "localhost/team/app", "1"),
        ] {
            let parsed = Reference::parse(name);
            assert_eq!((parsed.repository().as_str(), parsed.tag), (repository, tag), "{name}");
        }
        assert_eq!(Reference::parse("app@sha256:00").digest(), Some("sha256:00"));
        assert_eq!(Reference::parse("muster/postgres@1a2b").digest(), None);
    }

    #[test]
    fn own_images_are_recognised_in_every_spelling_of_docker_hub() {
        for name in
            ["muster/postgres:15", "docker.io/muster/postgres", "registry-1.docker.io/muster/postgres"]
        {
            assert_eq!(Reference::parse(name).own_name(), Some("postgres"), "{name}");
        }
        assert_eq!(Reference::parse("registry.example/muster/postgres:15").own_name(), None);
    }

    #[test]
    fn registries_are_hosts_and_not_urls() {
        assert!(is_registry_host("registry.example:5000") && is_registry_prefix("localhost/team/muster"));
        for wrong in ["", "registry", "https://registry.example", "a.b:port", "a.b:70000", "a.b/", "a.b/../c"]
        {
            assert!(!is_registry_prefix(wrong), "{wrong}");
        }
    }
}
