//! The configuration and layers of an image: read from an archive of `docker save`, and packed into a layered archive.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use flate2::Compression;
use flate2::bufread::GzEncoder;
use muster_model::image::IMAGE_PART;
use muster_model::image::layers::{CONFIG_FILE, CONFIG_MAX, layer_file};
use serde::Deserialize;
use serde_json::json;

/// The first bytes of gzip data.
pub const GZIP: &[u8] = b"\x1f\x8b";
/// The first bytes of zstd, xz and bzip2 data, which only Docker decompresses.
const OPAQUE: [&[u8]; 3] = [b"\x28\xb5\x2f\xfd", b"\xfd7zXZ\0", b"BZh"];

/// A range of a file.
#[derive(Debug, Clone)]
pub struct Blob {
    file: Arc<File>,
    offset: u64,
    size: u64,
}

impl Blob {
    /// A whole file.
    ///
    /// # Errors
    /// Its size cannot be read.
    pub fn whole(file: File) -> io::Result<Self> {
        Ok(Self { size: file.metadata()?.len(), file: Arc::new(file), offset: 0 })
    }

    /// The bytes of a JSON document, up to [`CONFIG_MAX`].
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn document(&self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.clone().take(CONFIG_MAX).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn starts_with(&self, magic: &[u8]) -> bool {
        let mut first = vec![0; magic.len()];
        self.clone().read_exact(&mut first).is_ok() && first == magic
    }

    fn is_opaque(&self) -> bool {
        OPAQUE.iter().any(|magic| self.starts_with(magic))
    }
}

impl Read for Blob {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let most = buffer.len().min(usize::try_from(self.size).unwrap_or(usize::MAX));
        let read = self.file.read_at(&mut buffer[..most], self.offset)?;
        self.offset += read as u64;
        self.size -= read as u64;
        Ok(read)
    }
}

/// One image of `manifest.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Listed {
    /// Path of its configuration.
    pub config: String,
    /// Its names.
    pub repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

/// The files of a tar archive.
pub struct Files(BTreeMap<PathBuf, Blob>);

impl Files {
    /// Reads only the headers.
    ///
    /// # Errors
    /// It is not a tar archive.
    pub fn of(mut file: &File) -> io::Result<Self> {
        file.rewind()?;
        let shared = Arc::new(file.try_clone()?);
        let (mut files, mut links) = (BTreeMap::new(), Vec::new());
        for entry in tar::Archive::new(file).entries_with_seek()? {
            let entry = entry?;
            let (path, kind) = (normalized(&entry.path()?), entry.header().entry_type());
            if kind.is_file() {
                let (offset, size) = (entry.raw_file_position(), entry.size());
                files.insert(path, Blob { file: Arc::clone(&shared), offset, size });
            } else if let Some(target) = entry.link_name()?.filter(|_| kind.is_symlink()) {
                // Docker before version 25 saves a repeated layer as a link.
                links.push((normalized(&path.join("..").join(target)), path));
            }
        }
        for (target, path) in links {
            files.extend(files.get(&target).cloned().map(|blob| (path, blob)));
        }
        Ok(Self(files))
    }

    /// The file at a path.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<&Blob> {
        self.0.get(&normalized(Path::new(path)))
    }

    /// The images in the archive.
    ///
    /// # Errors
    /// `manifest.json` is missing or malformed.
    pub fn images(&self) -> io::Result<Vec<Listed>> {
        let table = self.get("manifest.json").ok_or_else(|| io::Error::other("it has no manifest.json"))?;
        Ok(serde_json::from_slice(&table.document()?)?)
    }

    /// The names and blobs of the archive's image; absent unless it has exactly one, with all of its files.
    #[must_use]
    pub fn only_image(&self) -> Option<(Vec<String>, Blobs)> {
        let [image] = <[Listed; 1]>::try_from(self.images().ok()?).ok()?;
        let config = self.get(&image.config)?.document().ok()?;
        let layers =
            image.layers.iter().flatten().map(|path| self.get(path).cloned()).collect::<Option<_>>()?;
        Some((image.repo_tags.unwrap_or_default(), Blobs { config, omitted: 0, layers }))
    }
}

fn normalized(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for part in path.components() {
        if let Component::Normal(name) = part {
            normal.push(name);
        } else if part == Component::ParentDir {
            normal.pop();
        }
    }
    normal
}

/// An image without its lowest layers.
#[derive(Debug, Clone)]
pub struct Blobs {
    /// The OCI configuration.
    pub config: Vec<u8>,
    /// How many layers are left out.
    pub omitted: usize,
    /// The other layers, lowest first, compressed or not.
    pub layers: Vec<Blob>,
}

impl Blobs {
    /// Leaves out `count` more layers.
    #[must_use]
    pub fn without(&self, count: usize) -> Self {
        let layers = self.layers.iter().skip(count).cloned().collect();
        Self { config: self.config.clone(), omitted: self.omitted + count, layers }
    }

    /// Whether an agent can decompress, and so verify, every layer.
    #[must_use]
    pub fn is_verifiable(&self) -> bool {
        !self.layers.iter().any(Blob::is_opaque)
    }

    /// Writes a layered archive. The same blobs give the same bytes, so that an upload can resume.
    ///
    /// # Errors
    /// A file cannot be read or written.
    pub fn pack(&self, names: &[String]) -> io::Result<File> {
        let mut archive = tar::Builder::new(tempfile::tempfile()?);
        let mut add = |path: &str, data: &mut dyn Read| {
            let mut header = tar::Header::new_gnu();
            header.set_mode(0o644);
            let mut entry = archive.append_writer(&mut header, path)?;
            io::copy(&mut BufReader::with_capacity(IMAGE_PART, data), &mut entry)?;
            entry.finish()
        };
        add(CONFIG_FILE, &mut self.config.as_slice())?;
        let paths: Vec<String> = (0..self.omitted + self.layers.len()).map(layer_file).collect();
        for (path, mut layer) in paths[self.omitted..].iter().zip(self.layers.iter().cloned()) {
            if layer.starts_with(GZIP) || layer.is_opaque() {
                add(path, &mut layer)?;
            } else {
                // Level 1 makes incompressible data larger.
                add(
                    path,
                    &mut GzEncoder::new(BufReader::with_capacity(IMAGE_PART, layer), Compression::new(2)),
                )?;
            }
        }
        let table = json!([{ "Config": CONFIG_FILE, "RepoTags": names, "Layers": paths }]);
        add("manifest.json", &mut table.to_string().as_bytes())?;
        archive.into_inner()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn blob(data: &[u8]) -> Blob {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(data).unwrap();
        Blob::whole(file).unwrap()
    }

    #[test]
    fn packing_compresses_omits_and_is_repeatable() {
        let names = vec!["app:1".to_owned()];
        let image =
            Blobs { config: b"{}".to_vec(), omitted: 0, layers: vec![blob(&vec![7; 99_999]), blob(b"b")] };
        let (read_names, read) = Files::of(&image.pack(&names).unwrap()).unwrap().only_image().unwrap();
        assert!(read_names == names && read.is_verifiable() && read.layers[0].size < 2_000);
        let bytes = |image: &Blobs| Blob::whole(image.pack(&names).unwrap()).unwrap().document().unwrap();
        assert_eq!(bytes(&image), bytes(&read));
        let thin = Files::of(&image.without(1).pack(&names).unwrap()).unwrap();
        assert_eq!([0, 1].map(|at| thin.get(&layer_file(at)).is_some()), [false, true]);
        assert!(!Blobs { layers: vec![blob(OPAQUE[0])], ..image }.is_verifiable());
    }
}
