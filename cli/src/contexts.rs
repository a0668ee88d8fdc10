//! Stores contexts, and selects the one to use.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use muster_model::ids::Name;
use muster_runtime::state_dir::{self, PRIVATE};

use crate::exit::{Exit, Failure};

/// The administrator's context on the first coordinator.
const ADMIN_CONTEXT: &str = "/var/lib/muster/coordinator/admin.context.json";

/// The directory of contexts.
#[derive(Debug, Clone)]
pub struct Contexts {
    dir: PathBuf,
}

impl Contexts {
    /// `$XDG_CONFIG_HOME/muster`, or `~/.config/muster`.
    ///
    /// # Errors
    /// There is no home directory.
    pub fn of_user() -> Result<Self> {
        let set = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let config = set("XDG_CONFIG_HOME").or_else(|| Some(set("HOME")?.join(".config")));
        let config = config.context(
            "neither HOME nor XDG_CONFIG_HOME is set: set HOME, or pass a context file's path as --context",
        )?;
        Ok(Self::in_dir(&config.join("muster")))
    }

    #[must_use]
    pub fn in_dir(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    fn store_dir(&self) -> PathBuf {
        self.dir.join("contexts")
    }

    /// Where the context of this name is, or would be.
    #[must_use]
    pub fn path(&self, name: &Name) -> PathBuf {
        self.store_dir().join(format!("{name}.json"))
    }

    /// Creates the directory, accessible only to its owner.
    ///
    /// # Errors
    /// It cannot be created, or other users can access it.
    pub fn prepare(&self) -> Result<()> {
        Ok(state_dir::create_private_dir(&self.store_dir())?)
    }

    /// Names of stored contexts, sorted.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn names(&self) -> Result<Vec<Name>> {
        let dir = self.store_dir();
        let entries = match fs::read_dir(&dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error).with_context(|| dir.display().to_string()),
        };
        let mut names = Vec::new();
        for entry in entries {
            let file = entry?.file_name();
            let stem = file.to_str().and_then(|file| file.strip_suffix(".json"));
            names.extend(stem.and_then(|stem| Name::new(stem).ok()));
        }
        names.sort();
        Ok(names)
    }

    /// The current context, if one is selected and still exists.
    #[must_use]
    pub fn current(&self) -> Option<Name> {
        let text = fs::read_to_string(self.dir.join("current")).ok()?;
        Name::new(text.trim()).ok().filter(|name| self.path(name).exists())
    }

    /// Makes a context the current one.
    ///
    /// # Errors
    /// It does not exist, or the selection cannot be written.
    pub fn set_current(&self, name: &Name) -> Result<()> {
        if !self.path(name).exists() {
            return Err(self.unknown(name.as_str()));
        }
        Ok(state_dir::write_atomic(&self.dir.join("current"), name.as_str().as_bytes(), PRIVATE)?)
    }

    /// The file of the context that `--context` names, or else of the default context.
    ///
    /// # Errors
    /// It does not exist, or there is no default.
    pub fn resolve(&self, wanted: Option<&str>) -> Result<PathBuf> {
        if let Some(wanted) = wanted.filter(|wanted| !wanted.is_empty()) {
            if wanted.contains(['/', '.']) {
                return Ok(PathBuf::from(wanted));
            }
            let path = Name::new(wanted).ok().map(|name| self.path(&name)).filter(|path| path.exists());
            return path
                .or_else(|| Some(PathBuf::from(wanted)).filter(|path| path.exists()))
                .ok_or_else(|| self.unknown(wanted));
        }
        if let Some(name) = self.current() {
            return Ok(self.path(&name));
        }
        let names = self.names()?;
        if let [only] = names.as_slice() {
            return Ok(self.path(only));
        }
        let local = PathBuf::from(ADMIN_CONTEXT);
        if names.is_empty() && local.exists() {
            return Ok(local);
        }
        let (message, hint) = if names.is_empty() {
            (
                "no context is configured, so there is no platform to connect to",
                "`muster platform create` creates a platform; `muster context import FILE` stores the context of an \
                 existing one. If it is lost, root on a coordinator can issue a new one: \
                 `muster-coordinator admin issue --name NAME --out FILE`",
            )
        } else {
            (
                "several contexts are stored, but none is selected",
                "list them with `muster context ls`, and select one with `muster context use NAME`",
            )
        };
        Err(Failure::new(Exit::Error, message).code("no-context").hint(hint).into())
    }

    fn unknown(&self, name: &str) -> anyhow::Error {
        let known: Vec<String> = self.names().unwrap_or_default().iter().map(ToString::to_string).collect();
        let hint = match muster_spec::nearest(name, known.iter().map(String::as_str)) {
            Some(near) => format!("did you mean `{near}`?"),
            None if known.is_empty() => "import one with `muster context import FILE`".to_owned(),
            None => format!("stored contexts: {}", known.join(", ")),
        };
        Failure::new(Exit::Error, format!("no context `{name}`")).code("no-context").hint(hint).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_context_is_the_current_or_the_only_one() {
        let dir = tempfile::tempdir().unwrap();
        let contexts = Contexts::in_dir(dir.path());
        let name = |text| Name::new(text).unwrap();
        assert!(contexts.resolve(Some("shop")).is_err());
        contexts.prepare().unwrap();
        fs::write(contexts.path(&name("shop")), "{}").unwrap();
        assert_eq!(contexts.resolve(None).unwrap(), contexts.path(&name("shop")));
        fs::write(contexts.path(&name("test")), "{}").unwrap();
        assert!(contexts.resolve(None).is_err());
        contexts.set_current(&name("test")).unwrap();
        assert_eq!(contexts.resolve(None).unwrap(), contexts.path(&name("test")));
        assert_eq!(contexts.resolve(Some("shop")).unwrap(), contexts.path(&name("shop")));
        assert_eq!(contexts.resolve(Some("./x.json")).unwrap(), PathBuf::from("./x.json"));
        assert!(contexts.set_current(&name("gone")).is_err());
    }
}
