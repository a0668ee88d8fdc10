//! Reads the OCI image configurations in an archive.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Seek as _};

use muster_model::image::pin::ImageConfig;
use serde::Deserialize;

use super::CONTENTS_MAX;

#[derive(Deserialize)]
struct Image {
    architecture: Option<String>,
    config: Option<Config>,
    rootfs: Option<RootFs>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Config {
    env: Option<Vec<String>>,
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    working_dir: Option<String>,
    user: Option<String>,
    healthcheck: Option<HealthCheck>,
    volumes: Option<BTreeMap<String, serde_json::Value>>,
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HealthCheck {
    test: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct RootFs {
    diff_ids: Option<Vec<String>>,
}

/// The configurations at `paths`. One that cannot be parsed is left for Docker to reject.
pub(super) fn read(file: &mut File, paths: &[String]) -> io::Result<Vec<ImageConfig>> {
    file.rewind()?;
    let mut found = Vec::new();
    for entry in tar::Archive::new(file).entries_with_seek()? {
        let entry = entry?;
        if entry.path()?.to_str().is_some_and(|path| paths.iter().any(|wanted| wanted == path)) {
            found.extend(serde_json::from_reader(io::BufReader::new(entry.take(CONTENTS_MAX))).map(content));
        }
    }
    Ok(found)
}

fn content(image: Image) -> ImageConfig {
    let config = image.config.unwrap_or_default();
    ImageConfig {
        architecture: image.architecture.unwrap_or_default(),
        layers: image.rootfs.and_then(|root| root.diff_ids).unwrap_or_default(),
        env: config.env.unwrap_or_default(),
        entrypoint: config.entrypoint.unwrap_or_default(),
        command: config.cmd.unwrap_or_default(),
        working_dir: config.working_dir.unwrap_or_default(),
        user: config.user.unwrap_or_default(),
        health_check: config.healthcheck.and_then(|check| check.test).unwrap_or_default(),
        volumes: config.volumes.unwrap_or_default().into_keys().collect(),
        labels: config.labels.unwrap_or_default(),
    }
}
