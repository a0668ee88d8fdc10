//! The catalog's manifests: their format, the built-in ones, and those that an operator supplies.

mod bundle;
mod manifest;
mod schema;

pub use bundle::{Bundle, FILE_LEN_MAX, MANIFEST_FILE, ManifestError, Supplied};
pub use manifest::{
    Collected, File, HttpReload, MANIFEST_FORMAT, Manifest, OnChange, Reload, Role, Secret, Tested,
};
pub use schema::{Format, Mistake, Schema, Type};

/// The maximum number of manifests that one spec lists.
pub const MANIFESTS_MAX: usize = 32;
/// The maximum number of bytes of all manifests of one spec.
pub const SUPPLIED_LEN_MAX: usize = 2 << 20;

/// The fields that every catalog service takes, whatever its manifest says.
pub const COMMON_FIELDS: [&str; 13] = [
    "kind",
    "image",
    "env",
    "resources",
    "place",
    "update",
    "survive",
    "replace_after",
    "auto_repair",
    "renamed_from",
    "routes",
    "standby",
    "backup",
];

type Files = &'static [(&'static str, &'static str)];

static BUILT_IN: &[(&str, Files)] = include!(concat!(env!("OUT_DIR"), "/catalog.rs"));

/// The names of the built-in manifests, in order.
pub fn built_in_names() -> impl Iterator<Item = &'static str> {
    BUILT_IN.iter().map(|(name, _)| *name)
}

/// The built-in manifest of this name, or what is wrong with it.
#[must_use]
pub fn built_in(name: &str) -> Option<Result<(Manifest, Bundle), ManifestError>> {
    let (_, files) = BUILT_IN.iter().find(|(known, _)| *known == name)?;
    Some(Bundle::collect(|path| {
        let found = files.iter().find(|(known, _)| *known == path);
        found.map(|(_, text)| (*text).to_owned()).ok_or_else(|| "no such file".to_owned())
    }))
}

/// The entries of a spec's `catalog`. There are none in a spec that cannot be read; its errors are reported later.
#[must_use]
pub fn listed(yaml: &str) -> Vec<String> {
    let Ok(mut root) = crate::yaml::read(yaml) else { return Vec::new() };
    let Some(list) = root.get_mut("catalog") else { return Vec::new() };
    match list.node.typed().map(str::to_owned) {
        Some(only) => vec![only],
        None => list.children().iter().filter_map(|entry| Some(entry.node.typed()?.to_owned())).collect(),
    }
}

/// The lines of a spec's `catalog`, whatever else is wrong with the spec.
#[must_use]
pub fn places(yaml: &str) -> crate::Places {
    let Ok(mut root) = crate::yaml::read(yaml) else { return crate::Places::default() };
    if let crate::tree::Node::Entries(entries) = &mut root.node {
        entries.retain(|(key, _)| key == "catalog");
    }
    root.into_value().map(|(_, places)| places).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_built_in_manifest_is_valid_and_has_the_name_of_its_folder() {
        assert!(built_in_names().any(|name| name == "keycloak"));
        for name in built_in_names() {
            let (manifest, _) = built_in(name).unwrap().unwrap_or_else(|error| panic!("{name}/{error}"));
            assert_eq!(manifest.name.as_str(), name);
        }
    }
}
