//! Selects the manifest of each service: one that the spec supplies, the one that the service is pinned to, or a built-in one.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::sync::{Arc, LazyLock, OnceLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::ZlibDecoder;
use flate2::write::ZlibEncoder;
use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Diagnostic;
use muster_spec::Places;
use muster_spec::catalog::{
    self, Bundle, MANIFEST_FILE, MANIFESTS_MAX, Manifest, ManifestError, SUPPLIED_LEN_MAX, Supplied,
};
use muster_state::model::program;
use serde_json::{Value, json};

use super::templates;

/// A valid manifest with its files.
#[derive(Debug)]
pub struct Entry {
    /// The manifest.
    pub manifest: Manifest,
    /// Its text, and that of its files.
    pub bundle: Bundle,
    /// Its entry in the spec's `catalog`; absent for a built-in one.
    pub origin: Option<String>,
    /// See [`program::Program::digest`].
    pub digest: String,
    /// See [`program::Program::manifest`].
    pub packed: String,
    /// The JSON schema of its settings, with `image` and `env`.
    pub schema: Arc<Value>,
}

/// An entry, or the first error in its manifest.
pub type Loaded = Result<Arc<Entry>, ManifestError>;

impl Entry {
    fn new((manifest, bundle): (Manifest, Bundle), origin: Option<String>, packed: Option<String>) -> Self {
        let mut schema = manifest.schema.to_json();
        schema["properties"]["image"] =
            json!({ "type": "string", "description": "Replaces the manifest's image." });
        schema["properties"]["env"] =
            json!({ "type": "object", "additionalProperties": { "type": "string" } });
        let packed = packed.unwrap_or_else(|| pack(&bundle).unwrap_or_default());
        Self { digest: bundle.digest(), manifest, bundle, origin, packed, schema: Arc::new(schema) }
    }

    /// Also checks what the manifest's format leaves open: its name, and the syntax of its templates.
    fn checked(opened: (Manifest, Bundle), origin: Option<String>) -> Loaded {
        let entry = Self::new(opened, origin, None);
        let name = &entry.manifest.name;
        if crate::kind(name.as_str()).is_some() {
            let message = format!("`{name}` is one of Muster's own kinds");
            return Err(entry.manifest.places.diagnostic("name", message, "choose another name").into());
        }
        templates::check_syntax(&entry)?;
        Ok(Arc::new(entry))
    }

    /// Where operators find it.
    #[must_use]
    pub fn location(&self) -> String {
        self.origin.clone().unwrap_or_else(|| self.manifest.name.to_string())
    }
}

fn pack(bundle: &Bundle) -> std::io::Result<String> {
    let mut packed = ZlibEncoder::new(Vec::new(), Compression::default());
    packed.write_all(&serde_json::to_vec(bundle)?)?;
    Ok(STANDARD.encode(packed.finish()?))
}

fn unpack(packed: &str) -> Option<Bundle> {
    let (bytes, mut json) = (STANDARD.decode(packed).ok()?, Vec::new());
    ZlibDecoder::new(bytes.as_slice()).take(2 * SUPPLIED_LEN_MAX as u64).read_to_end(&mut json).ok()?;
    serde_json::from_slice(&json).ok()
}

/// The built-in manifest of this name. Each is read when it is first needed.
#[must_use]
pub fn built_in(name: &str) -> Option<Loaded> {
    static ALL: LazyLock<BTreeMap<&str, OnceLock<Option<Loaded>>>> =
        LazyLock::new(|| catalog::built_in_names().map(|name| (name, OnceLock::new())).collect());
    let load = || {
        let loaded = catalog::built_in(name)?.and_then(|opened| Entry::checked(opened, None));
        Some(loaded.map_err(|error| error.at(name)))
    };
    ALL.get(name)?.get_or_init(load).clone()
}

/// The manifest that a revision stores. It is unpacked once.
#[must_use]
pub fn pinned(spec: &ServiceSpec) -> Option<Loaded> {
    let program = program::of(spec)?;
    let load = || -> Loaded {
        let bundle = unpack(&program.manifest).ok_or_else(|| ManifestError {
            file: MANIFEST_FILE.to_owned(),
            line: 1,
            message: "the stored manifest cannot be read".to_owned(),
            help: "apply the spec with `--upgrade-catalog`".to_owned(),
        })?;
        Ok(Arc::new(Entry::new(bundle.open()?, program.origin.clone(), Some(program.manifest.clone()))))
    };
    Some(spec.settings.parsed(load).clone())
}

/// The manifests that one spec can use.
pub struct Library<'a> {
    present: Option<&'a PlatformSpec>,
    supplied: BTreeMap<&'a str, Loaded>,
    upgrade: bool,
    keeps_all_pins: bool,
    /// A service that gets the built-in manifest in any case.
    unpinned: Option<&'a str>,
}

impl<'a> Library<'a> {
    /// For a spec that comes with `supplied`, and would replace `present`.
    #[must_use]
    pub fn new(present: Option<&'a PlatformSpec>, supplied: Option<&'a Supplied>) -> Self {
        let load = |(path, bundle): (&'a String, &Bundle)| {
            let loaded = bundle.open().and_then(|opened| Entry::checked(opened, Some(path.clone())));
            (path.as_str(), loaded.map_err(|error| error.at(path)))
        };
        Self {
            present,
            supplied: supplied.iter().flat_map(|all| &all.manifests).take(MANIFESTS_MAX).map(load).collect(),
            upgrade: supplied.is_some_and(|supplied| supplied.upgrade),
            keeps_all_pins: false,
            unpinned: None,
        }
    }

    /// For reading the file of an earlier apply again, whose manifests exist only as pins.
    #[must_use]
    pub fn of_pins(present: &'a PlatformSpec) -> Self {
        Self { keeps_all_pins: true, ..Self::new(Some(present), None) }
    }

    /// Gives one service the built-in manifest of this version.
    #[must_use]
    pub fn unpin(self, service: &'a str) -> Self {
        Self { unpinned: Some(service), ..self }
    }

    /// Keeps the supplied manifests that the spec lists, and returns the errors in that list. If the caller may not
    /// apply, only manifests that are in use are accepted: their templates run in the coordinator.
    pub fn restrict(&mut self, listed: &[String], places: &Places, read_only: bool) -> Vec<Diagnostic> {
        if listed.len() > MANIFESTS_MAX {
            return vec![places.diagnostic(
                "catalog",
                format!("more than {MANIFESTS_MAX} manifests"),
                "remove some",
            )];
        }
        self.supplied.retain(|path, _| listed.iter().any(|entry| entry == path));
        let mut names = BTreeMap::new();
        let mut problem = |path: &String| match self.supplied.get(path.as_str()) {
            None if self.keeps_all_pins => None,
            None => Some((
                "the manifest was not sent with the spec".to_owned(),
                "use `muster plan` or `muster apply`".into(),
            )),
            Some(Err(error)) => Some((error.to_string(), error.help.clone())),
            Some(Ok(entry)) if read_only && !self.is_in_use(entry) => Some((
                "only an admin can plan a new or changed manifest".to_owned(),
                "use an admin's context".into(),
            )),
            Some(Ok(entry)) => names.insert(entry.manifest.name.clone(), path.clone()).map(|other| {
                (
                    format!("`{other}` also has the name `{}`", entry.manifest.name),
                    "remove one of them".into(),
                )
            }),
        };
        let at = |(index, path)| {
            problem(path).map(|(message, help)| places.diagnostic(&format!("catalog.{index}"), message, help))
        };
        listed.iter().enumerate().filter_map(at).collect()
    }

    fn is_in_use(&self, entry: &Entry) -> bool {
        let services = self.present.into_iter().flat_map(|present| present.services.values());
        services.filter_map(pinned).flatten().any(|pinned| pinned.bundle == entry.bundle)
    }

    /// The manifest for a service of this name and kind; `None` if the kind names no manifest.
    #[must_use]
    pub fn entry(&self, service: &str, kind: &str) -> Option<Loaded> {
        let spec = self.present.and_then(|present| present.services.get(&Name::new(service).ok()?));
        let pin =
            spec.and_then(|spec| Some((spec, program::of(spec).filter(|it| it.name.as_str() == kind)?)));
        let supplied = self.supplied.values().flatten().find(|entry| entry.manifest.name.as_str() == kind);
        let is_pinned = |origin: &Option<String>| self.keeps_all_pins || origin.is_none() && !self.upgrade;
        let newest = match (supplied, pin) {
            (Some(entry), _) => Some(Ok(Arc::clone(entry))),
            (None, Some((spec, program))) if is_pinned(&program.origin) && self.unpinned != Some(service) => {
                return pinned(spec);
            }
            (None, _) => built_in(kind),
        };
        match (newest, pin) {
            // Another version of Muster may compress the same text differently.
            (Some(Ok(entry)), Some((spec, old)))
                if entry.digest == old.digest && entry.origin == old.origin =>
            {
                pinned(spec)
            }
            (None, Some((spec, old))) if old.origin.is_none() => pinned(spec),
            (newest, _) => newest,
        }
    }
}
