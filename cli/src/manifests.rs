//! Reads the manifests that a spec lists under `catalog`.

use std::path::Path;

use muster_model::view::Diagnostic;
use muster_spec::catalog::{self, Bundle, MANIFESTS_MAX, Manifest, SUPPLIED_LEN_MAX, Supplied};

use crate::args::ScopeArgs;
use crate::exit::Failure;
use crate::output::Paint;
use crate::spec_file::{SpecFile, diagnostics};

/// One of an operator's manifests.
pub struct Listed {
    /// Its entry in `catalog`.
    pub entry: String,
    /// The manifest.
    pub manifest: Manifest,
    /// Its text and files.
    pub bundle: Bundle,
}

/// The manifests of the spec at `path`. Those of standard input are relative to the working directory.
///
/// # Errors
/// A manifest cannot be read or is invalid.
pub fn read(file: &SpecFile, path: &str, paint: Paint) -> Result<Vec<Listed>, Failure> {
    let (mut all, mut wrong) = (Vec::new(), Vec::new());
    for (index, entry) in catalog::listed(&file.filled).into_iter().take(MANIFESTS_MAX).enumerate() {
        match Bundle::read(&Path::new(path).with_file_name(&entry)) {
            Ok((manifest, bundle)) => all.push(Listed { entry, manifest, bundle }),
            Err(error) => {
                let error = error.at(&entry);
                wrong.push(at(file, &format!("catalog.{index}"), error.to_string(), &error.help));
            }
        }
    }
    if wrong.is_empty() {
        Ok(all)
    } else {
        Err(Failure::invalid_file(diagnostics::render(file, &wrong, paint)))
    }
}

fn at(file: &SpecFile, field: &str, message: String, help: &str) -> Diagnostic {
    catalog::places(&file.filled).diagnostic(field, message, help)
}

/// Reads a spec together with its manifests.
///
/// # Errors
/// As for [`SpecFile::read`] and [`read`], or the manifests are too large.
pub fn read_spec(path: &str, scope: &ScopeArgs, paint: Paint) -> anyhow::Result<SpecFile> {
    let mut file = SpecFile::read(path, paint)?;
    let manifests =
        read(&file, path, paint)?.into_iter().map(|listed| (listed.entry, listed.bundle)).collect();
    let supplied = Supplied {
        manifests,
        upgrade: scope.upgrade_catalog,
        upgrade_backups: scope.upgrade_backups,
        upgrade_members: scope.upgrade_members,
        phase: scope.phase,
    };
    if supplied != Supplied::default() {
        file.catalog = serde_json::to_vec(&supplied)?;
    }
    if file.catalog.len() > SUPPLIED_LEN_MAX {
        let message = "the manifests are larger than 2 MiB together".to_owned();
        let wrong = [at(&file, "catalog", message, "move large files into images")];
        return Err(Failure::invalid_file(diagnostics::render(&file, &wrong, paint)).into());
    }
    Ok(file)
}
