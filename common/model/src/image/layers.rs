//! The layered archive of a push, and the OCI documents that describe an image's layers.
//!
//! A layered archive is a tar file with [`CONFIG_FILE`] and then, lowest first, a gzip-compressed [`layer_file`] for each layer
//! that a host lacks. It also has a `manifest.json`, so that an older agent can pass a complete one to `docker load`.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use sha2::{Digest as _, Sha256};

use super::is_digest;
use super::pin::ImageConfig;

/// The agent feature: it reports its layers, verifies layered archives, and creates only their declared names.
pub const LAYERS_FEATURE: &str = "image-layers";
/// Path of the OCI configuration in a layered archive.
pub const CONFIG_FILE: &str = "config.json";
/// Largest configuration or manifest, in bytes.
pub const CONFIG_MAX: u64 = 1 << 20;
/// Layers of one image; more than overlayfs can mount.
const LAYERS_MAX: usize = 512;

/// Path of a layer in a layered archive.
#[must_use]
pub fn layer_file(index: usize) -> String {
    format!("{index}.layer")
}

/// `sha256:...` of a blob.
#[must_use]
pub fn content_id(bytes: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(bytes)))
}

/// Checks the layer digests of an image.
///
/// # Errors
/// There are too many, or one is malformed.
pub fn check_layers(layers: &[String]) -> Result<(), String> {
    let is_valid = |layer: &String| layer.strip_prefix("sha256:").is_some_and(is_digest);
    if layers.len() <= LAYERS_MAX && layers.iter().all(is_valid) {
        return Ok(());
    }
    Err(format!("layers: expected at most {LAYERS_MAX} SHA-256 digests"))
}

/// An OCI image manifest.
#[derive(Debug, Deserialize)]
pub struct Manifest {
    pub config: Descriptor,
    /// The layers, lowest first.
    pub layers: Vec<Descriptor>,
}

/// A blob in a manifest.
#[derive(Debug, Deserialize)]
pub struct Descriptor {
    /// `sha256:...`.
    pub digest: String,
    /// In bytes.
    pub size: u64,
}

/// The remaining keys of an object. Docker ignores the case of keys, so it would read a second spelling of a field that
/// the fingerprint covers; such a key is an error.
#[derive(Default)]
struct OtherKeys;

impl<'de> Deserialize<'de> for OtherKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        const FIELDS: &str = "architecture config rootfs diff_ids env entrypoint cmd workingdir user healthcheck test volumes labels";
        let is_ambiguous =
            |key: &String| !key.is_ascii() || FIELDS.split(' ').any(|field| key.eq_ignore_ascii_case(field));
        match BTreeMap::<String, IgnoredAny>::deserialize(deserializer)?.into_keys().find(is_ambiguous) {
            Some(key) => Err(serde::de::Error::custom(format!("ambiguous key {key:?}"))),
            None => Ok(Self),
        }
    }
}

#[derive(Deserialize)]
struct Image {
    architecture: Option<String>,
    config: Option<Config>,
    rootfs: Option<RootFs>,
    #[serde(flatten)]
    _other: OtherKeys,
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
    #[serde(flatten)]
    _other: OtherKeys,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HealthCheck {
    test: Option<Vec<String>>,
    #[serde(flatten)]
    _other: OtherKeys,
}

#[derive(Deserialize)]
struct RootFs {
    diff_ids: Option<Vec<String>>,
    #[serde(flatten)]
    _other: OtherKeys,
}

/// Parses an OCI image configuration.
///
/// # Errors
/// It is malformed, or Docker could read it differently.
pub fn parse_config(bytes: &[u8]) -> Result<ImageConfig, String> {
    serde_json::from_slice(bytes)
        .map(content)
        .map_err(|error| format!("invalid image configuration: {error}"))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_has_only_one_reading() {
        let plain = br#"{"os":"linux","config":{"User":"app","Tty":false,"Labels":{"user":"a"}}}"#;
        assert_eq!(parse_config(plain).unwrap().user, "app");
        for bad in [
            r#"{"config":{"labels":{"a":"b"}}}"#,
            r#"{"config":{"Label\u017f":{"a":"b"}}}"#,
            r#"{"config":null,"config":{}}"#,
            r#"{"RootFS":{}}"#,
            r#"{"rootfs":{"DIFF_IDS":[]}}"#,
        ] {
            assert!(parse_config(bad.as_bytes()).is_err(), "{bad}");
        }
    }

    #[test]
    fn layer_digests_are_safe_in_paths() {
        assert!(check_layers(&[content_id(b"")]).is_ok());
        assert!(check_layers(&["sha256:../../manifest.json".to_owned()]).is_err());
        assert!(check_layers(&vec![content_id(b""); LAYERS_MAX + 1]).is_err());
    }
}
