//! Turns an untrusted layered archive into one for Docker, which has only verified blobs, generated tables and no names.

use std::fs::File;
use std::io::{Read, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow, ensure};
use flate2::read::MultiGzDecoder;
use muster_model::image::IMAGE_MAX;
use muster_model::image::layers::{
    CONFIG_FILE, CONFIG_MAX, Descriptor, check_layers, content_id, layer_file, parse_config,
};
use muster_model::image::pin::ImageConfig;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::container::pace::CpuShare;

const BUFFER: usize = 64 * 1024;
/// Free space is checked for this many bytes at a time, because a layer's size is unknown until it is decompressed. They are
/// then flushed, so that a database's fsync does not wait behind the whole image.
const RESERVE: u64 = 8 << 20;

/// The configuration in a layered archive.
pub(super) struct Configuration {
    bytes: Vec<u8>,
    pub content: ImageConfig,
}

/// Docker's id of a loaded image in each image store.
#[derive(Debug)]
pub(super) struct Ids {
    pub classic: String,
    pub containerd: String,
}

/// The path of a blob in an OCI layout.
pub(super) fn blob_path(digest: &str) -> String {
    format!("blobs/{}", digest.replace(':', "/"))
}

/// Advances to the next regular file with this path.
fn find<'a>(entries: &mut tar::Entries<'a, File>, path: &str) -> Result<tar::Entry<'a, File>> {
    for entry in entries {
        let entry = entry?;
        if entry.header().entry_type().is_file() && *entry.path_bytes() == *path.as_bytes() {
            return Ok(entry);
        }
    }
    Err(anyhow!("the archive has no {path}"))
}

/// A small file of an archive.
pub(super) fn document(archive: &Path, path: &str) -> Result<Vec<u8>> {
    let mut archive = tar::Archive::new(File::open(archive)?);
    // In raw mode, extended headers of any size are skipped instead of being read into memory.
    let mut entry = find(&mut archive.entries_with_seek()?.raw(true), path)?;
    ensure!(entry.size() <= CONFIG_MAX, "{path} is larger than {} MiB", CONFIG_MAX >> 20);
    let mut bytes = Vec::new();
    entry.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Estimates the decompressed size of an archive's layers from their gzip trailers, which have it modulo 4 GiB.
pub(super) fn unpacked_size(archive: &Path) -> Result<u64> {
    let (file, mut total) = (File::open(archive)?, 0_u64);
    for entry in tar::Archive::new(&file).entries_with_seek()?.raw(true) {
        let (entry, mut trailer) = (entry?, [0; 4]);
        if *entry.path_bytes() != *CONFIG_FILE.as_bytes() {
            let end = entry.raw_file_position().saturating_add(entry.size());
            file.read_exact_at(&mut trailer, end.saturating_sub(4))?;
            total = total.saturating_add(entry.size().max(u32::from_le_bytes(trailer).into()));
        }
    }
    Ok(total.min(IMAGE_MAX))
}

impl Configuration {
    pub(super) fn read(archive: &Path) -> Result<Self> {
        let bytes = document(archive, CONFIG_FILE)?;
        let content = parse_config(&bytes).map_err(anyhow::Error::msg)?;
        check_layers(&content.layers).map_err(anyhow::Error::msg)?;
        Ok(Self { bytes, content })
    }

    /// Writes an archive that both image stores load. `layers` are the lowest layers, which Docker already has; `room`
    /// checks that so many more bytes may be written.
    pub(super) fn repack(
        &self,
        archive: &Path,
        mut layers: Vec<Descriptor>,
        output: &File,
        room: &dyn Fn(u64) -> Result<(), String>,
    ) -> Result<Ids> {
        let mut input = tar::Archive::new(File::open(archive)?);
        let mut entries = input.entries_with_seek()?.raw(true);
        let mut output = Output::new(output, room);
        for (index, digest) in self.content.layers.iter().enumerate().skip(layers.len()) {
            let entry = find(&mut entries, &layer_file(index))
                .with_context(|| format!("this host lacks layer {digest}"))?;
            let layer = output.add(&blob_path(digest), MultiGzDecoder::new(entry))?;
            ensure!(layer.digest == *digest, "the content of layer {digest} has another digest");
            layers.push(layer);
        }
        let config = output.blob(&self.bytes)?;
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": typed(&config, "config.v1+json"),
            "layers": layers.iter().map(|layer| typed(layer, "layer.v1.tar")).collect::<Vec<_>>(),
        });
        let manifest = output.blob(manifest.to_string().as_bytes())?;
        let paths: Vec<String> = layers.iter().map(|layer| blob_path(&layer.digest)).collect();
        for (path, table) in [
            ("oci-layout", json!({ "imageLayoutVersion": "1.0.0" })),
            (
                "index.json",
                json!({ "schemaVersion": 2, "manifests": [typed(&manifest, "manifest.v1+json")] }),
            ),
            ("manifest.json", json!([{ "Config": blob_path(&config.digest), "Layers": paths }])),
        ] {
            output.add(path, table.to_string().as_bytes())?;
        }
        output.archive.finish()?;
        Ok(Ids { classic: config.digest, containerd: manifest.digest })
    }
}

fn typed(blob: &Descriptor, kind: &str) -> Value {
    json!({ "mediaType": format!("application/vnd.oci.image.{kind}"), "digest": blob.digest, "size": blob.size })
}

struct Output<'a> {
    archive: tar::Builder<&'a File>,
    written: u64,
    file: &'a File,
    reserved: u64,
    room: &'a dyn Fn(u64) -> Result<(), String>,
    share: CpuShare,
}

impl<'a> Output<'a> {
    fn new(file: &'a File, room: &'a dyn Fn(u64) -> Result<(), String>) -> Self {
        Self {
            archive: tar::Builder::new(file),
            written: 0,
            file,
            reserved: 0,
            room,
            share: CpuShare::start(),
        }
    }

    fn blob(&mut self, bytes: &[u8]) -> Result<Descriptor> {
        self.add(&blob_path(&content_id(bytes)), bytes)
    }

    fn add(&mut self, path: &str, mut data: impl Read) -> Result<Descriptor> {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o644);
        let mut entry = self.archive.append_writer(&mut header, path)?;
        let (mut digest, mut buffer, start) = (Sha256::new(), vec![0; BUFFER], self.written);
        while let read @ 1.. = data.read(&mut buffer)? {
            self.written += read as u64;
            ensure!(self.written <= IMAGE_MAX, "the image is larger than {} GiB", IMAGE_MAX >> 30);
            if self.written > self.reserved {
                if self.reserved > 0 {
                    self.file.sync_data()?;
                }
                (self.room)(RESERVE).map_err(anyhow::Error::msg)?;
                self.reserved += RESERVE;
            }
            digest.update(&buffer[..read]);
            entry.write_all(&buffer[..read])?;
            self.share.pause();
        }
        entry.finish()?;
        Ok(Descriptor {
            digest: format!("sha256:{}", hex::encode(digest.finalize())),
            size: self.written - start,
        })
    }
}

#[cfg(test)]
mod tests {
    use tempfile::NamedTempFile;

    use super::*;

    /// Repacks an archive of the image with the layers `base` and `top`, on a host that has the first `held` of them.
    fn repacked(files: &[(&str, &str)], held: usize, room: &Result<(), String>) -> Result<String> {
        let layers = [content_id(b"base"), content_id(b"top")];
        let (input, output) = (NamedTempFile::new()?, NamedTempFile::new()?);
        let mut writer = Output::new(input.as_file(), &|_| Ok(()));
        writer.add(CONFIG_FILE, json!({ "rootfs": { "diff_ids": layers } }).to_string().as_bytes())?;
        for (path, text) in files {
            writer.add(path, flate2::read::GzEncoder::new(text.as_bytes(), flate2::Compression::none()))?;
        }
        let held = layers.into_iter().take(held).map(|digest| Descriptor { digest, size: 4 }).collect();
        Configuration::read(input.path())?.repack(input.path(), held, output.as_file(), &|_| room.clone())?;
        Ok(std::fs::read_to_string(output.path())?)
    }

    #[test]
    fn only_verified_layers_reach_docker() {
        let forged = ["manifest.json", "index.json", "repositories", CONFIG_FILE, "0.layer"]
            .map(|path| (path, "forged"));
        let files = [&forged[..], &[("1.layer", "top"), ("1.layer", "forged")]].concat();
        let archive = repacked(&files, 1, &Ok(())).unwrap();
        assert!(archive.contains("top\0") && !archive.contains("forged") && !archive.contains("RepoTags"));
        assert!(repacked(&files, 0, &Ok(())).unwrap_err().to_string().contains("has another digest"));
    }

    #[test]
    fn the_unpacked_size_is_known_before_decompression() {
        let input = NamedTempFile::new().unwrap();
        let mut writer = Output::new(input.as_file(), &|_| Ok(()));
        writer.add(CONFIG_FILE, &b"{ }  "[..]).unwrap();
        for (index, size) in [70_000, 5_000].into_iter().enumerate() {
            let layer =
                flate2::read::GzEncoder::new(std::io::repeat(0).take(size), flate2::Compression::fast());
            writer.add(&layer_file(index), layer).unwrap();
        }
        assert_eq!(unpacked_size(input.path()).unwrap(), 75_000);
    }

    #[test]
    fn a_missing_layer_or_a_full_disk_is_an_error() {
        let thin = [("1.layer", "top")];
        assert!(repacked(&thin, 0, &Ok(())).unwrap_err().to_string().contains("lacks layer"));
        assert_eq!(repacked(&thin, 1, &Err("full".to_owned())).unwrap_err().to_string(), "full");
    }
}
