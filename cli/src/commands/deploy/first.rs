//! Builds the first image of new apps during `muster apply`.

use std::collections::BTreeMap;

use anyhow::Result;
use muster_model::image::pin::Content;
use muster_model::image::query::{ImagePlan, Pin};
use muster_model::spec::{FIRST_TAG, Span, deployed_image};
use muster_model::time::Millis;
use muster_model::view::{HostView, Liveness};

use super::image;
use super::project::Project;
use crate::client::{CALL_RETRY, Client};
use crate::console::Console;
use crate::spec_file::SpecFile;

const UPLOAD: Span = Span(Millis::seconds(1_800));

/// Adds a pin for each. As in Compose, an app that also names an `image` is built only if that is not found.
pub async fn build(
    client: &Client,
    console: &Console,
    file: &SpecFile,
    path: &str,
    images: &mut ImagePlan,
) -> Result<()> {
    let Ok(parsed) = muster_spec::parse(&file.filled) else { return Ok(()) };
    if !parsed.spec.services.values().any(|service| service.is_deployable()) {
        return Ok(());
    }
    let (project, view) = (Project::of(file, path, console.err_paint)?, client.status(CALL_RETRY).await?);
    for (app, spec) in project.builds(&[])? {
        let written = project.services[app].image.clone();
        // A removed app of the same name may have left its first image.
        let is_new = written.is_none()
            && images.pins.contains_key(app)
            && view.services.iter().all(|one| one.name != *app);
        let name = written.unwrap_or_else(|| deployed_image(app, FIRST_TAG));
        if !is_new && !images.missing.contains_key(&name) {
            continue;
        }
        let place = &parsed.spec.services[app].place;
        let fits = |host: &&HostView| {
            host.liveness != Liveness::Down
                && (place.hosts.is_empty() || place.hosts.contains(&host.name))
                && place.labels.iter().all(|(key, value)| host.labels.get(key) == Some(value))
        };
        let hosts: BTreeMap<_, _> = view
            .hosts
            .iter()
            .filter(fits)
            .map(|host| (host.name.clone(), host.facts.architecture.clone()))
            .collect();
        let architecture = image::architecture(app, &hosts)?;
        let built = image::build(console, app, &project.directory, spec, architecture).await?;
        let fingerprint =
            image::send(client, console, (built.image, &name), &hosts, UPLOAD).await?.fingerprint;
        let content = Content::Local { fingerprint, architecture: architecture.to_owned() };
        images.pins.insert(app.clone(), Pin { image: name, content });
    }
    Ok(())
}
