//! The `VOLUME` paths of an image that a container does not mount. Docker gives each a volume that lasts as long as the container.

use crate::ids::Name;

/// The paths of `declared` that are not in `mounted`, as Docker normalizes them. A mount of a parent directory does not count,
/// because Docker's volume hides that part of it.
#[must_use]
pub fn unmounted(declared: &[String], mounted: &[String]) -> Vec<String> {
    let normalize = |path: &String| {
        let parts = path.split('/').filter(|part| !matches!(*part, "" | "."));
        parts.flat_map(|part| ["/", part]).collect::<String>()
    };
    declared.iter().map(normalize).filter(|path| !mounted.contains(path)).collect()
}

/// The warning about one of them.
#[must_use]
pub fn warning(app: &Name, path: &str) -> String {
    format!(
        "{app}: its image has `VOLUME {path}`, which the spec does not mount; each new container starts without the files \
         written there, which go to kept data (`muster data ls`); add the path to `volumes`, or to `tmpfs` if they are disposable"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mount_at_the_same_path_covers_a_volume() {
        let declared = ["/data/", "/srv//files", "/data/cache", "logs"].map(str::to_owned);
        let mounted = ["/data", "/srv/files"].map(str::to_owned);
        assert_eq!(unmounted(&declared, &mounted), ["/data/cache", "/logs"]);
    }
}
