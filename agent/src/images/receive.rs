//! Checks and tags an image that was copied from another host.

use std::io::Read as _;
use std::path::Path;

use muster_proto::agents::ImageOffer;
use serde_json::Value;

use crate::container::image_contents::Contents;
use crate::container::runtime::images::ImageEngine as _;

/// Largest table of contents in an archive, in bytes.
const TABLE_MAX: u64 = 1 << 20;

/// Gives the copied image those of its tags that are free; false if the image is not here.
pub(super) async fn tag_copy(
    contents: &Contents,
    offer: &ImageOffer,
) -> Result<bool, crate::container::runtime::EngineError> {
    let Some((image, _)) = contents.find(&offer.fingerprint).await? else { return Ok(false) };
    let all = contents.docker.all().await?;
    for name in offer.names.iter().filter(|name| !all.iter().any(|image| image.tags.contains(name))) {
        contents.docker.tag_image(&image.id, name).await?;
    }
    Ok(true)
}

/// Refuses an archive that names its images: a compromised host could otherwise replace any tag here. Its content is verified by
/// fingerprint after the load.
pub(super) fn check_nameless(archive: &Path) -> Result<(), String> {
    let unreadable = |error: std::io::Error| format!("cannot read the image copy: {error}");
    let mut archive = tar::Archive::new(std::fs::File::open(archive).map_err(unreadable)?);
    for entry in archive.entries_with_seek().map_err(unreadable)? {
        let mut entry = entry.map_err(unreadable)?;
        let path = entry.path().map_err(unreadable)?.into_owned();
        let file = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if !["manifest.json", "index.json", "repositories"].contains(&file) {
            continue;
        }
        // A link has no text, and is refused as well.
        let table = serde_json::from_reader(std::io::BufReader::new(entry.by_ref().take(TABLE_MAX)));
        if !table.is_ok_and(|table| !has_names(file, &table)) {
            return Err(format!("image copy rejected: its {file} contains image names or is malformed"));
        }
    }
    Ok(())
}

/// Go's JSON decoder ignores the case of keys, so this does too.
fn has_names(file: &str, value: &Value) -> bool {
    let is_empty = |value: &Value| value.is_null() || value.as_array().is_some_and(Vec::is_empty);
    match value {
        Value::Array(items) => items.iter().any(|item| has_names(file, item)),
        Value::Object(fields) => fields.iter().any(|(key, value)| {
            let names = ["repotags", "io.containerd.image.name", "org.opencontainers.image.ref.name"];
            let is_name =
                file == "repositories" || !key.is_ascii() || names.contains(&key.to_lowercase().as_str());
            (is_name && !is_empty(value)) || has_names(file, value)
        }),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(file: &str, text: &str) -> Result<(), String> {
        let archive = tempfile::NamedTempFile::new().unwrap();
        let mut builder = tar::Builder::new(archive.reopen().unwrap());
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        builder.append_data(&mut header, file, text.as_bytes()).unwrap();
        builder.finish().unwrap();
        check_nameless(archive.path())
    }

    #[test]
    fn a_copy_may_not_bring_tags_of_its_own() {
        check("manifest.json", r#"[{"Config":"c.json","RepoTags":null,"Layers":[]}]"#).unwrap();
        check("index.json", r#"{"manifests":[{"digest":"sha256:1"}]}"#).unwrap();
        for (file, text) in [
            ("manifest.json", r#"[{"RepoTags":["muster/postgres:15"]}]"#),
            ("manifest.json", r#"[{"repotags":["muster/postgres:15"]}]"#),
            ("index.json", r#"{"manifests":[{"annotations":{"io.containerd.image.name":"a:1"}}]}"#),
            ("repositories", r#"{"a":{"1":"00"}}"#),
            ("manifest.json", ""),
        ] {
            assert!(check(file, text).is_err(), "{text}");
        }
    }
}
