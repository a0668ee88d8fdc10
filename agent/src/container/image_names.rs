//! Normalizes image references, because a spec may spell one differently than Docker lists it.

/// The reference as Docker lists it. One with a digest has no tag. `name@recipe` is a Muster label and is not changed.
#[must_use]
pub fn listed(image: &str) -> String {
    let (name, digest) = match image.split_once('@') {
        Some((name, digest)) if digest.starts_with("sha256:") => (name, Some(digest)),
        Some(_) => return image.to_owned(),
        None => (image, None),
    };
    let name =
        ["docker.io/", "index.docker.io/"].iter().find_map(|hub| name.strip_prefix(hub)).unwrap_or(name);
    let name = name.strip_prefix("library/").filter(|rest| !rest.contains('/')).unwrap_or(name);
    // A colon before the last slash is a registry's port.
    let (path, last) = name.rsplit_once('/').map_or(("", name), |(path, last)| (path, last));
    let (last, tag) = last.split_once(':').unwrap_or((last, "latest"));
    let slash = if path.is_empty() { "" } else { "/" };
    match digest {
        Some(digest) => format!("{path}{slash}{last}@{digest}"),
        None => format!("{path}{slash}{last}:{tag}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_normalized_as_docker_lists_them() {
        for (written, there) in [
            ("app:2", "app:2"),
            ("nginx", "nginx:latest"),
            ("docker.io/library/nginx:1.27", "nginx:1.27"),
            ("docker.io/grafana/grafana:11", "grafana/grafana:11"),
            ("registry:5000/team/app", "registry:5000/team/app:latest"),
            ("registry:5000/library/app:1", "registry:5000/library/app:1"),
            ("ghcr.io/team/app:1.2@sha256:00ff", "ghcr.io/team/app@sha256:00ff"),
            ("muster/postgres@1a2b", "muster/postgres@1a2b"),
        ] {
            assert_eq!(listed(written), there, "{written}");
        }
    }
}
