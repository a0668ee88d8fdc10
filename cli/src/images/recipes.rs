//! The Dockerfiles of Muster's own images, embedded from `deploy/images`.
//!
//! A directory can yield further images. The line `# variant: NAME IMAGE ARGUMENT=DEFAULT...` in its Dockerfile declares
//! one, whose Dockerfile is the same except for the image's name and these defaults. `tests/images/lib.sh` does likewise.
//!
//! A recipe extends another one's image if that is the default of a build argument with `PARENT` in its name.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Seek as _;
use std::path::Path;
use std::sync::LazyLock;

use anyhow::{Context as _, Result};
use muster_model::image::build::{BaseSource, BuildNeeds};
use muster_model::image::pin::native_architecture;
use muster_model::image::reference::Reference;
use muster_proto::control::ImageBuild;

use crate::exit::{Exit, Failure};
use crate::installed::Installation;

/// The recipe whose context also holds a binary of this installation.
pub const WRITER: &str = "writer";
const WRITER_BINARY: &str = "muster-writer";
const IMAGE_LINE: &str = "# image: ";
const VARIANT_LINE: &str = "# variant: ";

/// The build context of one image.
#[derive(Debug, Clone)]
pub struct Recipe {
    /// Its directory below `deploy/images`, or the name of a variant.
    pub name: &'static str,
    image: &'static str,
    /// A variant's defaults of build arguments, as `NAME=VALUE`.
    defaults: Vec<&'static str>,
    directory: &'static Directory,
}

#[derive(Debug)]
struct Directory {
    name: &'static str,
    dockerfile: &'static str,
    /// Paths and texts of the other files.
    files: &'static [(&'static str, &'static str)],
}

/// Every recipe.
pub static ALL: LazyLock<Vec<Recipe>> =
    LazyLock::new(|| DIRECTORIES.iter().flat_map(Directory::recipes).collect());

/// The backup recipes under the image names of Muster 0.2 and 0.3, which a platform uses until `muster update`. It
/// may still have to build one: for a new service, a major upgrade or a recovery.
static FORMER: LazyLock<Vec<Recipe>> = LazyLock::new(|| {
    let renamed = DIRECTORIES
        .iter()
        .filter(|it| ["backup", "backup-s3", "upgrade"].contains(&it.name))
        .flat_map(Directory::recipes);
    let former = |recipe: Recipe| {
        [":1", ":2"].map(|tag| Recipe { image: recipe.image.replacen(":3", tag, 1).leak(), ..recipe.clone() })
    };
    renamed.flat_map(former).collect()
});

static DIRECTORIES: &[Directory] = include!(concat!(env!("OUT_DIR"), "/recipes.rs"));

/// The recipe with this name or image name.
///
/// # Errors
/// There is none.
pub fn named(name: &str) -> Result<&'static Recipe> {
    ALL.iter().find(|recipe| recipe.name == name).or_else(|| of_image(name)).ok_or_else(|| {
        let known: Vec<&str> = ALL.iter().map(|recipe| recipe.name).collect();
        let hint = format!("the recipes are {}", known.join(", "));
        Failure::new(Exit::Usage, format!("Muster has no image recipe `{name}`")).hint(hint).into()
    })
}

/// The recipe that builds an image name of a spec.
#[must_use]
pub fn of_image(image: &str) -> Option<&'static Recipe> {
    let wanted = Reference::parse(image);
    ALL.iter().chain(&*FORMER).find(|recipe| {
        let built = Reference::parse(recipe.image());
        (wanted.own_name(), wanted.tag, wanted.suffix) == (built.own_name(), built.tag, None)
    })
}

/// The same recipes, each after those that it extends.
#[must_use]
pub fn parents_first<'a>(recipes: &[&'a Recipe]) -> Vec<&'a Recipe> {
    let mut ordered = recipes.to_vec();
    ordered.sort_by_cached_key(|recipe| recipe.missing_ancestors(&|_| false).len());
    ordered
}

impl Directory {
    fn recipes(&'static self) -> impl Iterator<Item = Recipe> {
        self.dockerfile.lines().filter_map(move |line| {
            if let Some(image) = line.strip_prefix(IMAGE_LINE) {
                return Some(Recipe { name: self.name, image, defaults: Vec::new(), directory: self });
            }
            let mut words = line.strip_prefix(VARIANT_LINE)?.split(' ');
            Some(Recipe {
                name: words.next()?,
                image: words.next()?,
                defaults: words.collect(),
                directory: self,
            })
        })
    }
}

impl Recipe {
    /// The text of its Dockerfile.
    #[must_use]
    pub fn dockerfile(&self) -> String {
        let default_for = |line: &str| {
            let (argument, _) = line.strip_prefix("ARG ")?.split_once('=')?;
            self.defaults.iter().find(|default| default.split('=').next() == Some(argument))
        };
        let adapted = |line: &str| match default_for(line) {
            Some(default) => format!("ARG {default}\n"),
            None if line.starts_with(IMAGE_LINE) => format!("{IMAGE_LINE}{}\n", self.image),
            None => format!("{line}\n"),
        };
        self.directory
            .dockerfile
            .lines()
            .filter(|line| !line.starts_with(VARIANT_LINE))
            .map(adapted)
            .collect()
    }

    /// The value of its label `muster.recipe`, which is raised for a change that existing platforms should rebuild for.
    #[must_use]
    pub fn revision(&self) -> Option<u32> {
        self.directory
            .dockerfile
            .lines()
            .find_map(|line| line.strip_prefix("LABEL muster.recipe=")?.parse().ok())
    }

    /// Whether only backup containers run its image.
    #[must_use]
    pub fn is_backup(&self) -> bool {
        self.directory.name.starts_with("backup")
    }

    /// The `name:tag` of the result.
    #[must_use]
    pub const fn image(&self) -> &'static str {
        self.image
    }

    /// The recipes whose images it extends, by build argument.
    #[must_use]
    pub fn parents(&self) -> Vec<(String, &'static Self)> {
        let parent = |line: &str| {
            let (argument, default) = line.strip_prefix("ARG ")?.split_once('=')?;
            let recipe = ALL.iter().find(|recipe| recipe.image == default && argument.contains("PARENT"))?;
            Some((argument.to_owned(), recipe))
        };
        self.dockerfile().lines().filter_map(parent).collect()
    }

    /// The recipes to build before this one, in order, on a Docker Engine that `has` some images already.
    #[must_use]
    pub fn missing_ancestors(&self, has: &dyn Fn(&str) -> bool) -> Vec<&'static Self> {
        let mut missing: Vec<&'static Self> = Vec::new();
        for (_, parent) in self.parents().into_iter().filter(|(_, parent)| !has(parent.image)) {
            for recipe in parent.missing_ancestors(has).into_iter().chain([parent]) {
                if missing.iter().all(|known| known.name != recipe.name) {
                    missing.push(recipe);
                }
            }
        }
        missing
    }

    /// The options for building it. Naming the parents tells the builder not to look for newer ones in a registry.
    #[must_use]
    pub fn options(&self, given: &ImageBuild) -> ImageBuild {
        let mut options = given.clone();
        options.arguments.extend(self.parents().into_iter().map(|(name, it)| (name, it.image.to_owned())));
        options
    }

    /// The memory and disk space of its build: the comments `# memory-mib:` and `# disk-mib:`, or the defaults.
    #[must_use]
    pub fn resources(&self) -> BuildNeeds {
        let stated = |key: &str| {
            self.directory.dockerfile.lines().find_map(|line| line.strip_prefix(key)?.parse().ok())
        };
        let default = BuildNeeds::default();
        BuildNeeds {
            memory_mib: stated("# memory-mib: ").unwrap_or(default.memory_mib),
            disk_mib: stated("# disk-mib: ").unwrap_or(default.disk_mib),
            ..default
        }
    }

    /// Its resources, and its base images: the values of the `_IMAGE` arguments that it uses.
    #[must_use]
    pub fn needs(&self, given: &ImageBuild, mirrors: &BTreeMap<String, Vec<String>>) -> BuildNeeds {
        let text = self.dockerfile();
        let base = |line: &str| {
            let (argument, default) = line.strip_prefix("ARG ")?.split_once('=')?;
            let image = given.arguments.get(argument).map_or(default, String::as_str);
            let is_base = argument.ends_with("_IMAGE") && text.contains(&format!("${{{argument}}}"));
            (is_base && Reference::parse(image).own_name().is_none())
                .then(|| (argument.to_owned(), BaseSource::all(image, mirrors)))
        };
        BuildNeeds { bases: text.lines().filter_map(base).collect(), ..self.resources() }
    }

    /// Whether it is made from Debian testing, and so is built only on request.
    #[must_use]
    pub fn is_preview(&self) -> bool {
        self.defaults.contains(&"BASE=${DEBIAN_TESTING_IMAGE}")
            || self.parents().iter().any(|(_, parent)| parent.is_preview())
    }

    /// The build context as a tar archive. The same recipe gives the same bytes, so Docker's layer cache applies.
    ///
    /// # Errors
    /// The writer's binary is not installed for `architecture`, or the temporary file cannot be written.
    pub fn context(&self, architecture: &str) -> Result<File> {
        let mut builder = tar::Builder::new(tempfile::tempfile().context("cannot create a temporary file")?);
        let mut append = |path: &str, data: &[u8]| {
            let mut header = tar::Header::new_gnu();
            header.set_size(data.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(0);
            builder.append_data(&mut header, path, data)
        };
        append("Dockerfile", self.dockerfile().as_bytes())?;
        for (path, text) in self.directory.files {
            append(path, text.as_bytes())?;
        }
        if self.name == WRITER {
            append(WRITER_BINARY, &Installation::locate()?.read(WRITER_BINARY, architecture)?)?;
        }
        let mut file = builder.into_inner()?;
        file.rewind()?;
        Ok(file)
    }

    /// Writes the build context to a directory that does not exist yet.
    ///
    /// # Errors
    /// The directory exists, or cannot be written.
    pub fn write_to(&self, directory: &Path) -> Result<()> {
        let context = self.context(native_architecture())?;
        let written =
            std::fs::create_dir(directory).and_then(|()| tar::Archive::new(context).unpack(directory));
        written.with_context(|| format!("cannot create {}", directory.display()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::PathBuf;

    use muster_model::image::extends_own_image;

    use super::*;

    fn files_below(directory: &Path) -> Vec<PathBuf> {
        let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
    }

    #[test]
    fn every_file_of_every_recipe_is_embedded() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/images");
        let on_disk = files_below(&root).into_iter().filter(|path| path.parent() != Some(&root));
        let is_cache = |path: &PathBuf| {
            let mut names = path.strip_prefix(&root).unwrap().iter().map(|name| name.to_string_lossy());
            names.any(|name| name == "__pycache__" || name.starts_with('.'))
        };
        let on_disk: BTreeSet<PathBuf> = on_disk.filter(|path| !is_cache(path)).collect();
        let embedded = DIRECTORIES.iter().flat_map(|directory| {
            let paths = directory.files.iter().map(|(path, _)| *path).chain(["Dockerfile"]);
            paths.map(|path| root.join(directory.name).join(path))
        });
        assert_eq!(embedded.collect::<BTreeSet<_>>(), on_disk);
    }

    #[test]
    fn a_recipe_is_found_by_the_image_that_specs_and_drills_name() {
        assert_eq!(of_image(muster_core::kinds::WRITER_IMAGE).unwrap().name, WRITER);
        assert_eq!(of_image("docker.io/muster/postgres:15").unwrap().name, "postgres");
        assert!(of_image("muster/postgres:14").is_none() && of_image("postgres:15").is_none());
        assert!(ALL.iter().all(|recipe| {
            recipe.image().starts_with(&format!("muster/{}:", recipe.directory.name.trim_end_matches("-s3")))
        }));
    }

    #[test]
    fn every_version_has_a_recipe() {
        let engines = [("postgres", ""), ("mariadb", ""), ("redis", "redis"), ("redis", "valkey")];
        for (kind, flavour) in engines {
            let spec =
                serde_json::from_value(serde_json::json!({ "kind": kind, "flavour": flavour })).unwrap();
            let kind = muster_core::kinds::kind(kind).unwrap().configurable().unwrap();
            for version in kind.versions(&spec).unwrap().all {
                assert_eq!(
                    of_image(version.image).map(Recipe::is_preview),
                    Some(version.preview),
                    "{version:?}"
                );
            }
        }
    }

    #[test]
    fn only_the_parents_that_are_missing_are_built_and_in_order() {
        let upgrade = of_image("muster/upgrade:3-postgres-17").unwrap();
        let missing = |present: &str| -> Vec<&str> {
            upgrade.missing_ancestors(&|image| image == present).iter().map(|recipe| recipe.name).collect()
        };
        assert_eq!(missing(""), ["postgres-17", "backup-postgres-17", "postgres"]);
        assert_eq!(missing("muster/backup:3-postgres-17"), ["postgres"]);
        for former in ["muster/upgrade:1-postgres-17", "muster/backup:2-postgres-17", "muster/backup:2-s3"] {
            assert_eq!(of_image(former).unwrap().image(), former);
        }
        let given = [upgrade, named("backup-postgres-17").unwrap(), named("postgres-17").unwrap()];
        let ordered: Vec<&str> = parents_first(&given).iter().map(|recipe| recipe.name).collect();
        assert_eq!(ordered, ["postgres-17", "backup-postgres-17", upgrade.name]);
    }

    #[test]
    fn no_image_of_muster_can_come_from_a_registry() {
        for recipe in ALL.iter() {
            let text = recipe.dockerfile();
            let own = text.lines().filter(|line| !line.starts_with('#') && line.contains("=muster/"));
            assert_eq!(own.count(), recipe.parents().len(), "{}", recipe.name);
            let options = recipe.options(&ImageBuild::default());
            assert_eq!(extends_own_image(options.arguments.values()), !recipe.parents().is_empty());
        }
    }

    #[test]
    fn a_build_needs_only_the_base_images_that_it_uses() {
        let arguments = [("GO_IMAGE".to_owned(), "r.example/go:1".to_owned())].into();
        let given = ImageBuild { arguments, ..ImageBuild::default() };
        for (name, base) in
            [("postgres", "debian:12-slim"), ("postgres-17", "debian:13-slim"), ("etcd", "r.example/go:1")]
        {
            let bases = named(name).unwrap().needs(&given, &BTreeMap::new()).bases;
            assert_eq!(bases.into_values().flatten().map(|it| it.image).collect::<Vec<_>>(), [base]);
        }
    }

    #[test]
    fn a_variant_differs_in_its_name_and_its_defaults() {
        let (old, new) =
            (named("postgres").unwrap().dockerfile(), named("postgres-17").unwrap().dockerfile());
        let changed: Vec<&str> =
            new.lines().zip(old.lines()).filter(|(a, b)| a != b).map(|(a, _)| a).collect();
        let expected = [
            "# image: muster/postgres:17",
            "ARG POSTGRES=17",
            "ARG BASE=${DEBIAN_13_IMAGE}",
            "ARG EXTRAS=yes",
        ];
        assert_eq!(changed, expected);
        for recipe in ALL.iter() {
            let text = recipe.dockerfile();
            assert!(
                recipe.defaults.iter().all(|default| text.contains(&format!("ARG {default}\n"))),
                "{text}"
            );
        }
    }

    #[test]
    fn an_existing_directory_is_not_overwritten() {
        let parent = tempfile::tempdir().unwrap();
        let (recipe, directory) = (named("minio").unwrap(), parent.path().join("minio"));
        recipe.write_to(&directory).unwrap();
        assert!(directory.join("member/main.go").is_file());
        assert!(recipe.write_to(&directory).is_err());
    }
}
