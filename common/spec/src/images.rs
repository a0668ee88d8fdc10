//! The rules for a spec's `images` section.

use muster_model::image::reference::{DOCKER_HUB, canonical_registry, is_registry_host, is_registry_prefix};
use muster_model::spec::ImageSettings;
use muster_model::view::Diagnostic;

use crate::places::Places;

/// The maximum number of registries with mirrors, and of mirrors of one.
const REGISTRIES_MAX: usize = 16;
const MIRRORS_MAX: usize = 4;
const PREFIX_HELP: &str =
    "use host[:port][/path] in lower case and without https://, such as registry.example/team";

pub(crate) fn check(images: &ImageSettings, places: &Places) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    let mut refuse = |path: &str, message: String, help: &str| {
        found.push(places.diagnostic(&format!("images.{path}"), message, help));
    };
    if let Some(registry) = images.registry.as_ref().filter(|registry| !is_registry_prefix(registry)) {
        refuse("registry", format!("`{registry}` is not a valid registry"), PREFIX_HELP);
    }
    let on_hub = images.registry.as_ref().and_then(|registry| registry.split_once('/'));
    if on_hub.is_some_and(|(host, path)| canonical_registry(host) == DOCKER_HUB && path == "muster") {
        let message = "`muster` on Docker Hub does not belong to this project".to_owned();
        refuse("registry", message, "use the registry that `muster image build --push` pushed to");
    }
    if images.mirrors.len() > REGISTRIES_MAX
        || images.mirrors.values().any(|mirrors| mirrors.len() > MIRRORS_MAX)
    {
        let message = format!(
            "too many mirrors; the limit is {REGISTRIES_MAX} registries with {MIRRORS_MAX} mirrors each"
        );
        refuse("mirrors", message, "remove some mirrors");
    }
    for (registry, mirrors) in images.mirrors.iter().take(REGISTRIES_MAX) {
        if !is_registry_host(registry) {
            refuse(
                "mirrors",
                format!("`{registry}` is not a valid registry"),
                "use its host name, such as docker.io",
            );
        }
        for mirror in mirrors.iter().take(MIRRORS_MAX).filter(|mirror| !is_registry_prefix(mirror)) {
            refuse("mirrors", format!("`{mirror}` is not a valid registry"), PREFIX_HELP);
        }
    }
    if let Err(message) = muster_model::image::check_build_arguments(&images.build_args) {
        refuse("build_args", message, "use NAME: value, such as DEBIAN_MIRROR: http://mirror.example/debian");
    }
    found
}

#[cfg(test)]
mod tests {
    fn errors(images: &str) -> Vec<(u64, String)> {
        let found =
            crate::parse(&format!("muster: 1\nplatform: p\nimages:\n{images}")).err().unwrap_or_default();
        found.into_iter().map(|one| (one.line, one.message)).collect()
    }

    #[test]
    fn registries_mirrors_and_build_arguments_are_checked() {
        let good = "  registry: r.example:5000/muster\n  mirrors: {docker.io: [m.example/hub]}\n  build_args: {GOPROXY: direct}\n";
        assert_eq!(errors(good), []);
        assert_eq!(
            errors("  registry: https://r.example\n"),
            [(4, "`https://r.example` is not a valid registry".to_owned())]
        );
        for wrong in
            ["  registry: docker.io/muster\n", "  mirrors: {hub: [m.example]}\n", "  build_args: {a b: c}\n"]
        {
            assert_eq!(errors(wrong).len(), 1, "{wrong}");
        }
    }
}
