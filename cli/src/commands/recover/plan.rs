//! Decides what a recovery does, from the repository's content and the operator's options.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use muster_model::backup::{BackupError, ExportedSecret, HexSecret, PlatformExport, RecoveryOrigin, Source};
use muster_model::ids::Name;
use muster_model::image::pin::Content;
use muster_model::image::reference::Reference;
use muster_model::spec::{
    BACKUP_ACCESS_KEY, BACKUP_PASSPHRASE, BACKUP_SECRET_KEY, BackupSpec, DECLARED_SECRET_PREFIX, Repository,
};
use muster_model::time::Timestamp;
use serde::Serialize;
use serde_json::Value;

use super::repository::{Found, Point};
use crate::exit::{Exit, Failure};
use crate::output::clean;
use crate::setup::settings::Settings;

/// The backup method of app volumes, which are restored after the databases that the apps use.
pub const VOLUMES: &str = "volumes";

/// What happens to the data of one service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "data")]
pub enum Data {
    /// It is restored to this time.
    Restore { source: Source, time: Timestamp },
    /// It starts empty, for this reason.
    Empty { reason: &'static str },
    /// The operator must decide.
    Unusable { error: BackupError },
}

/// A recovery, before anything is changed.
pub struct Recovery {
    /// The snapshot, with the repository and the keys that the operator gave.
    pub export: PlatformExport,
    pub origin: RecoveryOrigin,
    /// For each service that has a backup method.
    pub data: BTreeMap<Name, Data>,
    /// The repository has another address than the snapshot's spec says.
    pub is_moved: bool,
    /// The fingerprints of the images that the repository holds.
    images: BTreeSet<String>,
}

impl Recovery {
    pub fn new(
        found: Found,
        (given, secrets): (BackupSpec, [HexSecret; 3]),
        empty: &[Name],
        read_only: bool,
    ) -> Result<Self> {
        let Found { snapshot, ancestors, mut export, points, images } = found;
        if let Some(unknown) = empty.iter().find(|name| !points.contains_key(*name)) {
            let message = format!("--empty: the snapshot has no service `{unknown}` with data");
            return Err(Failure::new(Exit::Usage, message).into());
        }
        let decide = |(name, point): (Name, Point)| {
            let is_backed_up = export.spec.services.get(&name).is_some_and(|spec| spec.is_backed_up());
            let data = match point {
                _ if empty.contains(&name) => Data::Empty { reason: "--empty" },
                _ if !is_backed_up => Data::Empty { reason: "backup: false" },
                Point::Found { source, time } => Data::Restore { source, time },
                Point::None => Data::Empty { reason: "no backup in the repository" },
                Point::Unusable(error) => Data::Unusable { error },
            };
            (name, data)
        };
        let data = points.into_iter().map(decide).collect();
        let read_only = read_only.then(|| given.repository.clone());
        let is_moved = use_repository(&mut export, given);
        for (name, value) in
            [BACKUP_ACCESS_KEY, BACKUP_SECRET_KEY, BACKUP_PASSPHRASE].into_iter().zip(secrets)
        {
            let secret = ExportedSecret { value, details: Value::Null };
            export.secrets.insert(format!("{DECLARED_SECRET_PREFIX}{name}"), secret);
        }
        Ok(Self {
            export,
            origin: RecoveryOrigin { ancestors, snapshot, read_only, drill: false },
            data,
            is_moved,
            images,
        })
    }

    /// Refuses to start a service empty only because its backups cannot be used.
    pub fn require_usable(&self) -> Result<()> {
        for (name, data) in &self.data {
            if let Data::Unusable { error } = data {
                let message = format!("{name}: {}; nothing was changed", clean(&error.message));
                let hint = format!(
                    "choose another time with --at, or pass --empty {name} and restore it later with `muster restore {name} --lineage ID`"
                );
                return Err(Failure::new(Exit::Refused, message).code(clean(&error.code)).hint(hint).into());
            }
        }
        Ok(())
    }

    /// The services that are restored.
    pub fn restored(&self) -> BTreeSet<Name> {
        let restored = self.data.iter().filter(|(_, data)| matches!(data, Data::Restore { .. }));
        restored.map(|(name, _)| name.clone()).collect()
    }

    /// Whether the repository holds this image.
    pub fn has_image(&self, content: &Content) -> bool {
        content.id().is_some_and(|id| self.images.contains(id))
    }

    /// The images that were only on the lost hosts.
    pub fn pushed_images(&self) -> BTreeSet<String> {
        let pushed = self.export.pins.values().filter(|pin| {
            let name = Reference::parse(&pin.image);
            matches!(pin.content, Content::Local { .. })
                && !self.has_image(&pin.content)
                && name.own_name().is_none()
                && (name.registry.is_none() || name.is_deployed())
        });
        pushed.map(|pin| pin.image.clone()).collect()
    }

    /// The lost platform's settings, for the new hosts if they fit.
    pub fn settings(&self) -> Settings {
        let spec = &self.export.spec;
        let networks = spec.networks.iter().map(|(name, network)| (name.to_string(), network.subnet));
        Settings { timings: spec.detection, mesh: spec.mesh.clone(), networks: networks.collect() }
    }
}

/// Points the spec and the lineages to the repository that was read. Returns whether its address differs.
fn use_repository(export: &mut PlatformExport, given: BackupSpec) -> bool {
    let Some(stored) = &mut export.spec.backup else { return false };
    let is_moved = Repository::parse(&stored.repository) != Repository::parse(&given.repository);
    if !is_moved {
        stored.region = given.region.or_else(|| stored.region.take());
        stored.ca = given.ca.or_else(|| stored.ca.take());
        return false;
    }
    let lineages = export.backups.values_mut().filter_map(|row| row.get_mut("lineages")?.as_array_mut());
    for address in lineages.flatten().filter_map(|lineage| lineage.get_mut("repository")) {
        if *address == stored.repository {
            *address = given.repository.clone().into();
        }
    }
    (stored.repository, stored.region, stored.ca) = (given.repository, given.region, given.ca);
    true
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const OLD: &str = "https://old.example.com/backups";

    fn recovery(repository: &str, empty: &[&str]) -> Result<Recovery> {
        let source =
            json!({ "service": "db", "lineage": "20260301T030000Z", "backup": null, "target": "latest" });
        let point = json!({ "found": { "source": source, "time": 5 } });
        let service = |backup: bool| json!({ "kind": "postgres", "backup": backup });
        let services = json!({ "db": service(true), "scratch": service(false), "hurt": service(true) });
        let local = json!(Content::Local { fingerprint: "f".to_owned(), architecture: "amd64".to_owned() });
        let found = json!({
            "snapshot": "abcd1234", "ancestors": ["p1"],
            "points": { "db": point, "scratch": point, "hurt": { "unusable": { "code": "backup-damaged" } } },
            "export": {
                "format": 1, "version": "0.2.0", "id": "p1", "ancestors": [], "at": 9, "yaml": "", "hosts": {},
                "spec": { "muster": 1, "platform": "shop", "backup": { "repository": OLD }, "services": services },
                "pins": {
                    "web": { "image": "shop/web:3", "content": local },
                    "db": { "image": "muster/postgres:17", "content": local },
                },
                "methods": {}, "secrets": {}, "backups": { "db": { "lineages": [{ "repository": OLD }] } },
            },
        });
        let given = serde_json::from_value(json!({ "repository": repository })).unwrap();
        let empty: Vec<Name> = empty.iter().map(|name| Name::new(*name).unwrap()).collect();
        Recovery::new(serde_json::from_value(found).unwrap(), (given, Default::default()), &empty, false)
    }

    #[test]
    fn unusable_backups_need_a_decision_and_an_opted_out_service_gets_no_stale_data() {
        assert!(recovery(OLD, &[]).unwrap().require_usable().is_err());
        assert!(recovery(OLD, &["typo"]).is_err());
        let recovery = recovery(OLD, &["hurt"]).unwrap();
        recovery.require_usable().unwrap();
        assert_eq!(recovery.restored(), BTreeSet::from([Name::new("db").unwrap()]));
        assert_eq!(recovery.pushed_images(), BTreeSet::from(["shop/web:3".to_owned()]));
    }

    #[test]
    fn a_copy_of_the_repository_replaces_the_original_in_the_spec_and_the_lineages() {
        assert!(!recovery("https://OLD.example.com:443/backups/", &[]).unwrap().is_moved);
        let copy = "https://new.example.com/copy";
        let Recovery { export, is_moved, .. } = recovery(copy, &[]).unwrap();
        assert!(is_moved);
        assert_eq!(export.spec.backup.unwrap().repository, copy);
        assert_eq!(export.backups["db"]["lineages"][0]["repository"], copy);
    }
}
