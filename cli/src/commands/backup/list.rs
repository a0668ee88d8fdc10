//! `muster backup ls` and `show`: the repository's content, joined with the results of verifications.

use anyhow::Result;
use muster_model::backup::{BackupError, BackupInfo, Source, Target};
use muster_model::ids::Name;
use muster_model::time::Timestamp;
use muster_model::view::labels::size;
use muster_model::view::{BackupView, PlatformView, Verification};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::repository::{configured, failure, query};
use crate::age::utc;
use crate::app::App;
use crate::client::{CALL_RETRY, Client};
use crate::exit::{self, Exit, Failure};
use crate::output::{Table, Tone, clean};
use crate::pages::backups::{lines, warnings};

/// What the repository has for a requested restore.
#[derive(Debug, Deserialize)]
pub struct Resolved {
    pub source: Source,
    /// The backup that the restore starts from.
    pub backup: BackupInfo,
    /// The instant that it reaches, or `None` for the end of the log archive.
    pub instant: Option<Timestamp>,
    /// The end of the log archive, if there is one.
    pub archived_to: Option<Timestamp>,
}

/// The output of `muster-backup list`.
#[derive(Deserialize, Serialize)]
pub struct Listing {
    lineages: Vec<Lineage>,
}

#[derive(Deserialize, Serialize)]
pub struct Lineage {
    service: Name,
    #[serde(rename = "lineage")]
    pub id: String,
    method: String,
    backups: Vec<Entry>,
    windows: Vec<Range>,
    error: Option<BackupError>,
}

#[derive(Deserialize, Serialize)]
pub struct Entry {
    #[serde(flatten)]
    info: BackupInfo,
    /// The latest result.
    #[serde(default)]
    verification: Option<Verification>,
}

#[derive(Deserialize, Serialize)]
struct Range {
    from: Timestamp,
    to: Timestamp,
}

pub fn backups_of<'a>(view: &'a PlatformView, service: &Name) -> Option<&'a BackupView> {
    view.services.iter().find(|one| one.name == *service)?.backup.as_deref()
}

impl Listing {
    /// What the repository has of one service, or of all.
    pub async fn read(
        app: &App,
        client: &Client,
        view: &PlatformView,
        service: Option<&Name>,
    ) -> Result<Self> {
        let argv: Vec<String> =
            std::iter::once("list".to_owned()).chain(service.map(Name::to_string)).collect();
        Ok(query::<Self>(app, client, &argv).await?.with_verifications(view))
    }

    /// The newest backup of each service, which the coordinators know without the repository.
    fn remembered(view: &PlatformView, service: Option<&Name>) -> Self {
        let wanted = view.services.iter().filter(|one| service.is_none_or(|service| one.name == *service));
        let lineages = wanted.filter_map(|one| {
            let backups = one.backup.as_ref()?;
            let (info, window) = (backups.last.clone()?, backups.window.filter(|window| window.continuous));
            Some(Lineage {
                service: one.name.clone(),
                id: info.lineage.clone(),
                method: info.engine.clone(),
                backups: vec![Entry { info, verification: None }],
                windows: window
                    .into_iter()
                    .map(|window| Range { from: window.from, to: window.to })
                    .collect(),
                error: None,
            })
        });
        Self { lineages: lineages.collect() }.with_verifications(view)
    }

    /// The repository's content or, with the error that kept it from being read, what the coordinators remember.
    async fn read_or_remember(
        app: &App,
        service: Option<&Name>,
    ) -> Result<(PlatformView, Self, Option<anyhow::Error>)> {
        let client = app.client()?;
        let view = client.status(CALL_RETRY).await?;
        configured(&view)?;
        match Self::read(app, &client, &view, service).await {
            Ok(listing) => Ok((view, listing, None)),
            Err(error) => {
                let listing = Self::remembered(&view, service);
                if listing.lineages.is_empty() {
                    return Err(error);
                }
                let why = exit::describe(&error);
                app.console.note(format!(
                    "warning: showing only the newest backups, as recorded by the coordinators: {why}"
                ));
                Ok((view, listing, Some(error)))
            }
        }
    }

    fn with_verifications(mut self, view: &PlatformView) -> Self {
        for lineage in &mut self.lineages {
            let results =
                backups_of(view, &lineage.service).map(|it| it.verifications.as_slice()).unwrap_or_default();
            let last = backups_of(view, &lineage.service).and_then(|it| it.last.as_ref());
            for entry in &mut lineage.backups {
                if let Some(last) = last.filter(|last| last.lineage == lineage.id && last.id == entry.info.id)
                {
                    entry.info.warnings.clone_from(&last.warnings);
                }
                entry.verification =
                    results.iter().rfind(|it| it.is_of(&lineage.id, &entry.info.id)).cloned();
            }
        }
        self
    }

    /// The backup with this id, in the newest lineage that has one.
    pub fn find(&self, service: &Name, id: &str) -> Result<(&Lineage, &Entry)> {
        let mut all = self
            .lineages
            .iter()
            .flat_map(|lineage| lineage.backups.iter().map(move |entry| (lineage, entry)));
        all.rfind(|(_, entry)| entry.info.id == id).ok_or_else(|| {
            let failure = Failure::new(Exit::Error, format!("`{service}` has no backup `{}`", clean(id)));
            failure
                .code("backup-not-found")
                .hint(format!("`muster backup ls {service}` lists its backups"))
                .into()
        })
    }

    /// The newest state of a lineage: the end of its log archive, or else its last backup.
    pub fn end_of(&self, service: &Name, id: &str) -> Result<Resolved> {
        let lineage = self.lineages.iter().find(|lineage| lineage.id == id);
        if let Some(error) = lineage.and_then(|lineage| lineage.error.as_ref()) {
            return Err(failure(Exit::Error, "", error).into());
        }
        let Some(Entry { info, .. }) = lineage.and_then(|lineage| lineage.backups.last()) else {
            let failure =
                Failure::new(Exit::Error, format!("`{service}` has no backup in lineage `{}`", clean(id)));
            return Err(failure
                .code("backup-not-found")
                .hint(format!("`muster backup ls {service}` lists its lineages"))
                .into());
        };
        let archived_to = lineage.and_then(|lineage| lineage.windows.last()).map(|window| window.to);
        let (backup, target, instant) = match archived_to {
            Some(_) => (None, Target::Latest, None),
            None => (Some(info.id.clone()), Target::Backup, Some(info.finished)),
        };
        let source = Source { service: service.clone(), lineage: id.to_owned(), backup, target };
        Ok(Resolved { source, backup: info.clone(), instant, archived_to })
    }

    fn print(&self, app: &App) -> Result<()> {
        let mut table = Table::new(&[
            "SERVICE",
            "ID",
            "TYPE",
            "FINISHED (UTC)",
            "SIZE",
            "UPLOADED",
            "VERIFIED",
            "LINEAGE",
        ]);
        for lineage in &self.lineages {
            for Entry { info, verification } in &lineage.backups {
                let has_failed = verification.as_ref().is_some_and(|it| it.error.is_some());
                let verified =
                    verification.as_ref().map(|it| if has_failed { "failed".to_owned() } else { utc(it.at) });
                table.row(
                    if has_failed { Tone::Bad } else { Tone::Plain },
                    [
                        lineage.service.to_string(),
                        info.id.clone(),
                        info.kind.clone(),
                        utc(info.finished),
                        size(info.bytes),
                        size(info.stored_bytes),
                        verified.unwrap_or_default(),
                        lineage.id.clone(),
                    ],
                );
            }
            if let Some(error) = &lineage.error {
                let (service, id, why) = (&lineage.service, clean(&lineage.id), clean(&error.message));
                app.console.note(format!("warning: lineage {id} of {service} cannot be read: {why}"));
            }
        }
        if table.is_empty() {
            return app.console.say("No backups yet: `muster backup run` takes them.");
        }
        app.console.say(table.render(app.console.paint).trim_end())?;
        let windows = self.lineages.iter().flat_map(|lineage| {
            let service = &lineage.service;
            let windows = lineage.windows.iter();
            windows.map(move |it| {
                format!("\n{service} can be restored to any time from {} to {} UTC", utc(it.from), utc(it.to))
            })
        });
        let windows: String = windows.collect();
        if windows.is_empty() { Ok(()) } else { app.console.say(windows) }
    }
}

pub async fn ls(app: &App, service: Option<&Name>) -> Result<Exit> {
    let (_, listing, error) = Listing::read_or_remember(app, service).await?;
    match app.console.is_json() {
        true => app.console.json(&json!({ "lineages": listing.lineages, "complete": error.is_none() }))?,
        false => listing.print(app)?,
    }
    Ok(Exit::Ok)
}

pub async fn show(app: &App, service: &Name, id: Option<&str>) -> Result<Exit> {
    let (view, listing, error) = Listing::read_or_remember(app, Some(service)).await?;
    if let Some(id) = id {
        // Without the repository, it is not known that the backup does not exist.
        let (lineage, entry) = listing.find(service, id).map_err(|missing| error.unwrap_or(missing))?;
        match app.console.is_json() {
            true => app.console.json(&json!({ "service": service, "backup": entry }))?,
            false => app.console.say(details(lineage, entry))?,
        }
        return Ok(Exit::Ok);
    }
    let status = backups_of(&view, service);
    if app.console.is_json() {
        let complete = error.is_none();
        app.console.json(&json!({ "service": service, "status": status, "lineages": listing.lineages, "complete": complete }))?;
        return Ok(Exit::Ok);
    }
    if let Some(status) = status {
        app.console.say(format!("{}\n", lines(status, view.at, app.console.paint).join("\n")))?;
    }
    listing.print(app).map(|()| Exit::Ok)
}

fn details(lineage: &Lineage, Entry { info, verification }: &Entry) -> String {
    let verified = match verification {
        None => format!("no; run `muster backup verify {} --backup {}`", lineage.service, info.id),
        Some(Verification { at, error: Some(error), .. }) => {
            format!("failed at {} UTC: {}", utc(*at), error.message)
        }
        Some(passed) => format!("{} UTC, in {}", utc(passed.at), passed.duration_ms),
    };
    let fields = [
        ("backup", format!("{} of {}", info.id, lineage.service)),
        ("type", info.kind.clone()),
        ("engine", format!("{} {}", info.engine, info.version)),
        ("lineage", lineage.id.clone()),
        ("started", format!("{} UTC", utc(info.started))),
        ("finished", format!("{} UTC, after {}", utc(info.finished), info.finished.since(info.started))),
        ("size", format!("{}, {} uploaded", size(info.bytes), size(info.stored_bytes))),
        ("verified", verified),
    ];
    let checks = verification.iter().flat_map(|it| &it.checks).map(|check| ("", check.clone()));
    let rows = fields
        .into_iter()
        .chain(checks)
        .map(|(name, value)| format!("{name:<9} {}", clean(value.trim_end())));
    rows.chain(warnings(Some(info), verification.as_ref())).collect::<Vec<_>>().join("\n")
}
