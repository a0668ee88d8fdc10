//! Reads an image archive in the format of `docker save`.

mod blobs;
pub mod image;
mod registry;

use std::fs::File;
use std::io::{self, Read, Seek as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};
use muster_model::image::layers::{content_id, parse_config};
use muster_model::image::pin::ImageConfig;
use muster_model::image::{IMAGE_MAX, IMAGE_NAMES_MAX, IMAGE_PART};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use self::blobs::{Files, GZIP};
use crate::exit::{Exit, Failure};

/// An open archive and its metadata.
#[derive(Debug)]
pub struct Archive {
    file: File,
    /// SHA-256, hex.
    pub sha256: String,
    /// In bytes.
    pub size: u64,
    /// The `name:tag` of each image.
    pub names: Vec<String>,
    /// Ids that an engine may give it: digests of its config, and of its manifest where it has one; and its fingerprint.
    pub ids: Vec<String>,
    /// Architectures of what is in it, in Docker's spelling.
    pub architectures: Vec<String>,
    /// It has the format of [`muster_model::image::layers`].
    pub layered: bool,
}

/// `index.json` of newer archives.
#[derive(Deserialize)]
struct Index {
    #[serde(default)]
    manifests: Vec<Manifest>,
}

#[derive(Deserialize)]
struct Manifest {
    digest: String,
}

/// Opens a file, or copies standard input for `-`, or else saves an image of this machine's Docker Engine.
///
/// # Errors
/// There is no such file or image.
pub fn open(what: &str) -> Result<File> {
    if what == "-" {
        return copied(&mut io::stdin().lock());
    }
    if Path::new(what).is_file() {
        return File::open(what).with_context(|| what.to_owned());
    }
    if what.starts_with('-') {
        return Err(Failure::new(Exit::Usage, format!("`{what}` is neither a file nor an image")).into());
    }
    save(what, None)
}

fn save(name: &str, option: Option<&str>) -> Result<File> {
    let mut docker = Command::new("docker");
    docker.arg("save").args(option).arg(name).stdout(Stdio::piped()).stderr(Stdio::piped());
    let hint =
        "pass a file written by `docker save`, or an image that `docker image ls` lists on this machine";
    let no_docker = |error: io::Error| {
        Failure::new(
            Exit::Error,
            format!("there is no file {name}, and `docker save` cannot be run: {error}"),
        )
        .hint(hint)
    };
    let mut child = docker.spawn().map_err(no_docker)?;
    let mut output = child.stdout.take().context("cannot read the output of `docker save`")?;
    let read = copied(&mut output);
    // Close the pipe, so that the child cannot block on unread output.
    drop(output);
    let ended = child.wait_with_output()?;
    if !ended.status.success() && read.is_ok() {
        let said = String::from_utf8_lossy(&ended.stderr).trim().to_owned();
        let message = format!("there is no file {name}, and `docker save {name}` failed: {said}");
        return Err(Failure::new(Exit::Error, message).hint(hint).into());
    }
    read
}

impl Archive {
    /// A build context whose result is to be tagged `image`.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn of_context(mut file: File, image: &str) -> Result<Self> {
        file.rewind()?;
        let (sha256, size) = (digest(&mut file)?, file.metadata()?.len());
        Ok(Self {
            file,
            sha256,
            size,
            names: vec![image.to_owned()],
            ids: Vec::new(),
            architectures: Vec::new(),
            layered: false,
        })
    }

    /// Reads and hashes an archive.
    ///
    /// # Errors
    /// It is not an image archive, or exceeds a limit.
    pub fn of_file(mut file: File) -> Result<Self> {
        let size = file.metadata()?.len();
        if size > IMAGE_MAX {
            return Err(too_large());
        }
        if size == 0 {
            return Err(invalid_archive("it is empty"));
        }
        // The tar reader's error would not mention the compression.
        let mut first = [0; GZIP.len()];
        if file.read_exact_at(&mut first, 0).is_ok() && first == GZIP {
            return Err(invalid_archive("it is compressed"));
        }
        let (names, mut ids, configs) = contents(&file)?;
        ids.extend(configs.iter().map(ImageConfig::fingerprint));
        ids.truncate(2 * IMAGE_NAMES_MAX);
        let architectures =
            configs.into_iter().map(|config| config.architecture).filter(|name| !name.is_empty()).collect();
        file.rewind()?;
        let sha256 = digest(&mut file)?;
        Ok(Self { file, sha256, size, names, ids, architectures, layered: false })
    }

    /// The part at `offset`.
    ///
    /// # Errors
    /// It cannot be read, or the file has changed.
    pub fn part(&self, offset: u64) -> Result<Vec<u8>> {
        let left = self.size.saturating_sub(offset).min(IMAGE_PART as u64);
        let mut data = vec![0; usize::try_from(left)?];
        self.file.read_exact_at(&mut data, offset).context("the archive changed during the upload")?;
        Ok(data)
    }
}

fn too_large() -> anyhow::Error {
    let message = format!("the archive is larger than {} GiB", IMAGE_MAX >> 30);
    Failure::new(Exit::Error, message).hint("push its images separately, or reduce their size").into()
}

/// Copies the input to an anonymous temporary file, because a push reads it more than once.
fn copied(input: &mut impl Read) -> Result<File> {
    let mut file = tempfile::tempfile().map_err(not_copied)?;
    let written = io::copy(&mut input.take(IMAGE_MAX + 1), &mut file).map_err(not_copied)?;
    if written > IMAGE_MAX {
        return Err(too_large());
    }
    file.flush()?;
    file.rewind()?;
    Ok(file)
}

fn not_copied(error: io::Error) -> Failure {
    let directory = std::env::temp_dir();
    let message = format!("cannot copy the archive to {}: {error}", directory.display());
    Failure::new(Exit::Error, message)
        .hint("free disk space there, or use another directory: `TMPDIR=DIRECTORY muster image push ...`")
}

fn digest(file: &mut File) -> Result<String> {
    let mut digest = Sha256::new();
    let mut buffer = vec![0; IMAGE_PART];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex::encode(digest.finalize())),
            read => digest.update(&buffer[..read]),
        }
    }
}

fn invalid_archive(why: impl std::fmt::Display) -> anyhow::Error {
    Failure::new(Exit::Error, format!("not an image archive: {}", muster_spec::plain(&why.to_string())))
        .hint("`docker save NAME > FILE` creates one; decompress a compressed archive first: `zcat FILE | muster image push -`")
        .into()
}

/// Names, ids and configurations of the images in an archive. A malformed configuration is left for Docker to reject.
fn contents(file: &File) -> Result<(Vec<String>, Vec<String>, Vec<ImageConfig>)> {
    let files = Files::of(file).map_err(invalid_archive)?;
    let listed = files.images().map_err(invalid_archive)?;
    let documents: Vec<_> =
        listed.iter().filter_map(|image| files.get(&image.config)?.document().ok()).collect();
    let configs = documents.iter().filter_map(|bytes| parse_config(bytes).ok()).collect();
    let mut ids: Vec<String> = documents.iter().map(|bytes| content_id(bytes)).collect();
    if let Some(index) = files.get("index.json") {
        let index: Index = serde_json::from_slice(&index.document()?).map_err(invalid_archive)?;
        ids.extend(index.manifests.into_iter().map(|manifest| manifest.digest));
    }
    let names: Vec<String> =
        listed.into_iter().flat_map(|image| image.repo_tags.unwrap_or_default()).collect();
    if names.is_empty() || names.len() > IMAGE_NAMES_MAX {
        let message =
            format!("the archive has {} tagged images; a push needs 1 to {IMAGE_NAMES_MAX}", names.len());
        let hint = match names.is_empty() {
            true => "save it by its name, not by its id: `docker save NAME > FILE`",
            false => "save fewer images in one archive",
        };
        return Err(Failure::new(Exit::Error, message).hint(hint).into());
    }
    Ok((names, ids, configs))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive(files: &[(&str, &str)]) -> File {
        let mut builder = tar::Builder::new(tempfile::tempfile().unwrap());
        for (path, text) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o644);
            header.set_cksum();
            builder.append_data(&mut header, path, text.as_bytes()).unwrap();
        }
        let mut file = builder.into_inner().unwrap();
        file.rewind().unwrap();
        file
    }

    #[test]
    fn names_and_ids_are_read_from_both_forms() {
        let (one, two) = (hex::encode(Sha256::digest("x")), "2".repeat(64));
        let old = format!(r#"[{{"Config":"{one}.json","RepoTags":["app:1","app:2"],"Layers":[]}}]"#);
        let found =
            Archive::of_file(archive(&[(&format!("{one}.json"), "x"), ("manifest.json", &old)])).unwrap();
        assert_eq!((found.names.len(), found.ids), (2, vec![format!("sha256:{one}")]));
        let new = format!(r#"[{{"Config":"blobs/sha256/{one}","RepoTags":["app:1"],"Layers":[]}}]"#);
        let index = format!(r#"{{"manifests":[{{"digest":"sha256:{two}"}}]}}"#);
        let found = Archive::of_file(archive(&[
            (&format!("blobs/sha256/{one}"), "x"),
            ("manifest.json", &new),
            ("index.json", &index),
        ]))
        .unwrap();
        assert_eq!(found.ids, [format!("sha256:{one}"), format!("sha256:{two}")]);
        assert_eq!(found.part(0).unwrap().len() as u64, found.size);
        assert!(found.part(found.size).unwrap().is_empty());
    }

    #[test]
    fn architecture_and_fingerprint_are_read_from_the_configuration() {
        let manifest = r#"[{"Config":"c.json","RepoTags":["app:1"],"Layers":[]}]"#;
        let config = r#"{"architecture":"arm64","config":{"Cmd":["sh"],"Env":null},"rootfs":{"diff_ids":["sha256:1"]}}"#;
        let found = Archive::of_file(archive(&[("c.json", config), ("manifest.json", manifest)])).unwrap();
        let expected = ImageConfig {
            architecture: "arm64".to_owned(),
            layers: vec!["sha256:1".to_owned()],
            command: vec!["sh".to_owned()],
            ..ImageConfig::default()
        };
        assert_eq!(
            (found.architectures, found.ids),
            (vec!["arm64".to_owned()], vec![content_id(config.as_bytes()), expected.fingerprint()])
        );
    }

    #[test]
    fn an_invalid_archive_is_refused_before_the_upload() {
        let mut text = tempfile::tempfile().unwrap();
        text.write_all(&[0x1f; 2000]).unwrap();
        text.rewind().unwrap();
        assert!(Archive::of_file(text).unwrap_err().to_string().contains("not an image archive"));
        for (data, why) in [(&b""[..], "it is empty"), (&b"\x1f\x8b\x08\x00"[..], "it is compressed")] {
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(data).unwrap();
            let error = Archive::of_file(file).unwrap_err();
            let hint = crate::exit::hint(&error).unwrap();
            assert!(error.to_string().ends_with(why) && hint.contains("zcat"), "{error}: {hint}");
        }
        let other = Archive::of_file(archive(&[("x", "y")])).unwrap_err();
        assert!(other.to_string().contains("manifest.json"), "{other}");
        let unnamed = format!(r#"[{{"Config":"{}.json","RepoTags":null}}]"#, "1".repeat(64));
        let error = Archive::of_file(archive(&[("manifest.json", &unnamed)])).unwrap_err();
        assert!(error.to_string().contains("has 0 tagged images"), "{error}");
    }
}
