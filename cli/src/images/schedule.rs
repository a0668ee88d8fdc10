//! Decides which builds can run at the same time, and on which hosts.

use std::cmp::Reverse;

use muster_model::ids::Name;

use super::recipes::{self, Recipe};

/// A host that can build.
pub struct Site {
    pub host: Name,
    /// Its available memory.
    pub free_mib: u32,
    /// The names of its images.
    pub images: Vec<String>,
}

impl Site {
    /// The recipes that it has to build before this one.
    #[must_use]
    pub fn lacks(&self, recipe: &Recipe) -> Vec<&'static Recipe> {
        recipe.missing_ancestors(&|image| self.images.iter().any(|own| own == image))
    }
}

/// Groups the recipes that share an ancestor, parents first. The groups are independent, and the largest builds come first.
#[must_use]
pub fn families<'a>(recipes: &[&'a Recipe]) -> Vec<Vec<&'a Recipe>> {
    let lineage = |recipe: &Recipe| -> Vec<&'static str> {
        recipe.missing_ancestors(&|_| false).iter().map(|it| it.name).chain([recipe.name]).collect()
    };
    let mut families: Vec<Vec<&Recipe>> = Vec::new();
    for recipe in recipes::parents_first(recipes) {
        let own = lineage(recipe);
        let related = families.extract_if(.., |family| {
            family.iter().flat_map(|other| lineage(other)).any(|name| own.contains(&name))
        });
        let merged = related.flatten().chain([recipe]).collect();
        families.push(merged);
    }
    families.sort_by_cached_key(|family| Reverse(family.iter().map(|it| it.resources().disk_mib).max()));
    families
}

/// The recipes for each site. A family goes to a host with enough memory: preferably one that has its parents, then the one
/// with the fewest builds, then the one with the most free memory.
#[must_use]
pub fn assign<'a>(recipes: &[&'a Recipe], sites: &[Site]) -> Vec<Vec<&'a Recipe>> {
    let mut queues: Vec<Vec<&Recipe>> = vec![Vec::new(); sites.len()];
    for family in families(recipes) {
        let best = sites.iter().zip(&mut queues).max_by_key(|(site, queue)| {
            let parents: Vec<&Recipe> = family.iter().flat_map(|recipe| site.lacks(recipe)).collect();
            let fits =
                family.iter().chain(&parents).all(|it| it.resources().limit_mib(site.free_mib).is_some());
            (fits.then_some(Reverse((parents.len(), queue.len()))), site.free_mib)
        });
        if let Some((_, queue)) = best {
            queue.extend(family);
        }
    }
    queues
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assigned(names: &[&str], hosts: &[(u32, &str)]) -> Vec<String> {
        let recipes: Vec<&Recipe> = names.iter().map(|name| recipes::named(name).unwrap()).collect();
        let site = |&(free_mib, image): &(u32, &str)| Site {
            host: Name::new("h").unwrap(),
            free_mib,
            images: vec![image.to_owned()],
        };
        let queues = assign(&recipes, &hosts.iter().map(site).collect::<Vec<_>>());
        queues.iter().map(|queue| queue.iter().map(|it| it.name).collect::<Vec<_>>().join(" ")).collect()
    }

    #[test]
    fn independent_images_go_to_different_hosts_and_children_follow_their_parents() {
        let names = ["backup-postgres-17", "haproxy-3", "etcd", "postgres-17"];
        let queues = assigned(&names, &[(1200, ""), (1600, ""), (1400, "")]);
        assert_eq!(queues, ["haproxy-3", "etcd", "postgres-17 backup-postgres-17"]);
        assert_eq!(assigned(&names[..1], &[(800, "muster/postgres:17"), (8000, "")]), [names[0], ""]);
    }

    #[test]
    fn a_host_without_enough_memory_gets_no_build() {
        assert_eq!(assigned(&["haproxy-3", "etcd"], &[(300, ""), (1600, "")]), ["", "etcd haproxy-3"]);
    }

    #[test]
    fn an_image_with_two_parents_joins_their_families() {
        let queues = assigned(&["upgrade", "postgres", "postgres-17"], &[(4000, ""), (3000, "")]);
        assert_eq!(queues, ["postgres postgres-17 upgrade", ""]);
    }
}
