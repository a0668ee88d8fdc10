//! `muster backup key`: what a restore without Muster needs.

use anyhow::Result;
use muster_model::ids::Name;
use serde::{Deserialize, Serialize};

use super::repository::query;
use crate::app::App;
use crate::exit::Exit;
use crate::output::{Table, Tone, clean};

#[derive(Deserialize, Serialize)]
struct Access {
    service: Name,
    key: String,
    endpoint: String,
    bucket: String,
    region: String,
    lineages: Vec<Location>,
}

#[derive(Deserialize, Serialize)]
struct Location {
    lineage: String,
    method: String,
    path: String,
}

pub async fn run(app: &App, service: &Name) -> Result<Exit> {
    let access: Access = query(app, &app.client()?, &["key".to_owned(), service.to_string()]).await?;
    if app.console.is_json() {
        return app.console.json(&access).map(|()| Exit::Ok);
    }
    let fields = [
        ("endpoint", &access.endpoint),
        ("bucket", &access.bucket),
        ("region", &access.region),
        ("key", &access.key),
    ];
    for (name, value) in fields {
        app.console.say(format!("{name:<9} {}", clean(value)))?;
    }
    let mut table = Table::new(&["LINEAGE", "METHOD", "PATH"]);
    for one in &access.lineages {
        table.row(Tone::Plain, [&one.lineage, &one.method, &one.path]);
    }
    if !table.is_empty() {
        app.console.say(format!("\n{}", table.render(app.console.paint).trim_end()))?;
    }
    app.console.note("docs/guides/restore-manually.md shows how to restore with these");
    Ok(Exit::Ok)
}
