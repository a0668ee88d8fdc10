//! Recent results of tag lookups. Registries count a lookup as a pull, so one that can only cause a warning is not repeated.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use muster_core::images::Origin;
use muster_model::image::pin::Content;

/// The window of Docker Hub's rate limit.
const KEPT: Duration = Duration::from_secs(6 * 3600);
const TAGS_MAX: usize = 1_000;

/// By `repository:tag`: the content, and the monotonic time at which it expires.
#[derive(Clone, Default)]
pub struct TagCache(Arc<Mutex<BTreeMap<String, (Content, Duration)>>>);

impl TagCache {
    /// Stores the result of a lookup.
    pub fn store(&self, repository: &str, tag: &str, content: &Content, now: Duration) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.insert(format!("{repository}:{tag}"), (content.clone(), now + KEPT));
        all.retain(|_, (_, expires)| now < *expires);
        if all.len() > TAGS_MAX {
            all.pop_first();
        }
    }

    /// Replaces a lookup with its recent result, if there is one.
    #[must_use]
    pub fn recall(&self, origin: Origin, now: Duration) -> Origin {
        let Origin::Registry { repository, tag, .. } = &origin else { return origin };
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = all.get(&format!("{repository}:{tag}")).filter(|(_, expires)| now < *expires);
        recent.map_or(origin, |(content, _)| Origin::Known(content.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_replaces_the_lookup_of_its_tag_until_it_expires() {
        let (cache, repository) = (TagCache::default(), "registry.example/db");
        let lookup = |tag: &str| Origin::Registry {
            repository: repository.to_owned(),
            tag: tag.to_owned(),
            fallback: None,
        };
        let content = Content::Registry { repository: repository.to_owned(), digest: "sha256:01".to_owned() };
        cache.store(repository, "1", &content, Duration::ZERO);
        assert_eq!(cache.recall(lookup("1"), KEPT / 2), Origin::Known(content));
        assert_eq!(cache.recall(lookup("2"), KEPT / 2), lookup("2"));
        assert_eq!(cache.recall(lookup("1"), KEPT), lookup("1"));
    }
}
