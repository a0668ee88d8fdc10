//! Compares a new build of one of Muster's images with the one that a service runs.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use muster_model::ids::Name;
use muster_model::image::query::Pin;
use muster_model::packages::{self, PackageChange, upstream};
use muster_model::view::{BuildView, OwnImageView};
use muster_proto::control::OwnImagesRequest;

use crate::client::{Client, WATCH_RETRY, decode};
use crate::exit::{Exit, Failure};

/// Builds by service.
pub type Pins = BTreeMap<Name, Pin>;

async fn request(client: &Client, service: String) -> Result<Vec<OwnImageView>> {
    let request = OwnImagesRequest { service };
    decode(&client.call(WATCH_RETRY, async |mut control| control.own_images(request.clone()).await).await?)
}

/// The services that run Muster's images, without packages.
///
/// # Errors
/// The leader or a host does not respond.
pub async fn in_use(client: &Client) -> Result<Vec<OwnImageView>> {
    request(client, String::new()).await
}

/// The builds of one service, with their packages.
///
/// # Errors
/// The leader or a host does not respond.
pub async fn inspect(client: &Client, service: &Name) -> Result<OwnImageView> {
    request(client, service.to_string())
        .await?
        .pop()
        .with_context(|| format!("no host has the image of {service}"))
}

/// The build that has the image's name.
#[must_use]
pub fn latest(view: &OwnImageView) -> &BuildView {
    view.latest.as_ref().unwrap_or(&view.pinned)
}

/// What the latest build changes.
#[must_use]
pub fn changes(view: &OwnImageView) -> Vec<PackageChange> {
    packages::compare(&view.pinned.packages, &latest(view).packages)
}

/// Pins a service to one of its builds.
#[must_use]
pub fn pin(view: &OwnImageView, build: &BuildView) -> Pins {
    Pins::from([(view.service.clone(), Pin { image: view.image.clone(), content: build.content.clone() })])
}

/// # Errors
/// PostgreSQL could sort text differently with the latest build, which would corrupt its indexes.
pub fn require_same_collation(view: &OwnImageView) -> Result<(), Failure> {
    let OwnImageView { service, image, .. } = view;
    let Some(change) =
        changes(view).into_iter().find(changes_collation).filter(|_| view.kind.as_str() == "postgres")
    else {
        return Ok(());
    };
    let message = format!(
        "the new build of {image} has another release of {}, which changes the collation version and can corrupt the indexes of {service}",
        change.package
    );
    let hint = "build on the same Debian release, or reindex as in docs/guides/patching.md#a-changed-collation-version";
    Err(Failure::new(Exit::Refused, message).code("collation-changed").hint(hint))
}

/// The collation versions of glibc and ICU change only with their upstream releases.
fn changes_collation(PackageChange { package, from, to }: &PackageChange) -> bool {
    (package == "libc6" || package.starts_with("libicu"))
        && from.is_some()
        && from.as_deref().map(upstream) != to.as_deref().map(upstream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_release_of_glibc_or_icu_changes_the_collation() {
        for (package, from, to, expected) in [
            ("libc6", "2.41-12", Some("2.41-12+deb13u1"), false),
            ("libc6", "2.41-12", Some("2.42-1"), true),
            ("libicu76", "76.1-4", None, true),
            ("postgresql-17", "17.5-1", Some("17.6-1"), false),
        ] {
            let change = PackageChange {
                package: package.to_owned(),
                from: Some(from.to_owned()),
                to: to.map(str::to_owned),
            };
            assert_eq!(changes_collation(&change), expected, "{change:?}");
        }
    }
}
