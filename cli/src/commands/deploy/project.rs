//! Reads the builds of a spec file. Its other fields are ignored, so an app's repository can hold an excerpt.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Result;
use muster_model::ids::Name;
use muster_model::spec::BuildSpec;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::exit::{Exit, Failure};
use crate::output::Paint;
use crate::spec_file::{SpecFile, diagnostics};

const USUAL_FILES: [&str; 4] = ["platform.yaml", "platform.yml", "muster.yaml", "muster.yml"];
/// Encloses the name of a variable that is not set. CI need not have those of other fields.
const UNSET: &str = "__unset__";

#[derive(Deserialize, JsonSchema)]
pub struct Project {
    pub platform: Name,
    #[serde(default)]
    pub services: BTreeMap<Name, Service>,
    /// That of the file.
    #[serde(skip)]
    pub directory: PathBuf,
}

#[derive(Deserialize, JsonSchema)]
pub struct Service {
    pub build: Option<BuildSpec>,
    pub image: Option<String>,
}

impl Project {
    /// Reads this file, or the usual one in the working directory.
    pub fn find(path: Option<&str>, paint: Paint) -> Result<Self> {
        let path = path
            .or_else(|| USUAL_FILES.into_iter().find(|name| Path::new(name).exists()))
            .ok_or_else(|| {
                Failure::new(Exit::Usage, "this directory has no platform.yaml or muster.yaml")
                    .hint("name the spec file with --file")
            })?;
        let lookup = |name: &str| {
            let value = std::env::var(name).ok().filter(|value| !value.contains(['\n', '\r']));
            Some(value.unwrap_or_else(|| format!("{UNSET}{name}{UNSET}")))
        };
        Self::of(&SpecFile::read_with(path, paint, lookup)?, path, paint)
    }

    pub fn of(file: &SpecFile, path: &str, paint: Paint) -> Result<Self> {
        let invalid = |found: Vec<_>| Failure::invalid_file(diagnostics::render(file, &found, paint));
        let (project, _) = muster_spec::parse_document::<Self>(&file.filled).map_err(invalid)?;
        Ok(Self { directory: std::path::absolute(Path::new(path))?.with_file_name(""), ..project })
    }

    /// The builds of these apps, or of all.
    pub fn builds(&self, apps: &[Name]) -> Result<BTreeMap<&Name, &BuildSpec>> {
        let mut all: BTreeMap<_, _> =
            self.services.iter().filter_map(|(name, it)| Some((name, it.build.as_ref()?))).collect();
        let unknown = apps.iter().find(|app| !all.contains_key(app));
        if unknown.is_some() || all.is_empty() {
            let near = unknown
                .and_then(|app| muster_spec::nearest(app.as_str(), all.keys().map(|name| name.as_str())));
            let hint = near.map_or_else(
                || "add `build: .` to the app, and run `muster apply`".to_owned(),
                |near| format!("did you mean `{near}`?"),
            );
            let app = unknown.map(|app| format!(" `{app}`")).unwrap_or_default();
            return Err(Failure::new(Exit::Error, format!("the file has no app{app} with `build`"))
                .hint(hint)
                .into());
        }
        all.retain(|name, _| apps.is_empty() || apps.contains(name));
        for (name, BuildSpec { context, dockerfile, target, args, options }) in &all {
            let mut texts =
                context.iter().chain(dockerfile).chain(target).chain(args.values()).chain(options);
            if let Some(variable) = texts.find_map(|text| text.split(UNSET).nth(1)) {
                let message =
                    format!("services.{name}.build: variable {variable} is not set to a single line");
                return Err(Failure::new(Exit::Error, message)
                    .hint("set it in the environment, or write the value")
                    .into());
            }
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_selected_builds_must_be_complete() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let yaml = "platform: shop\nservices:\n  db: { kind: postgres, replicas: ${MUSTER_NONE} }\n  web: { build: . }\n  \
                    api: { build: { args: { PYTHON: 3.10 } } }\n  cron: { build: { target: ${MUSTER_NONE} } }\n";
        std::fs::write(&file, yaml).unwrap();
        let project = Project::find(file.path().to_str(), Paint::new(false)).unwrap();
        let [web, api, db] = ["web", "api", "db"].map(|name| Name::new(name).unwrap());
        let builds = project.builds(&[web.clone(), api.clone()]).unwrap();
        assert_eq!(
            (builds[&web].context.as_deref(), builds[&api].args["PYTHON"].as_str()),
            (Some("."), "3.10")
        );
        assert!(project.builds(&[]).unwrap_err().to_string().contains("cron.build: variable MUSTER_NONE"));
        assert!(project.builds(&[db]).unwrap_err().to_string().contains("no app `db`"));
    }
}
