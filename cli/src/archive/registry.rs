//! Reads single layers from the local Docker, by letting it push to a temporary, write-only registry on the loopback address.
//!
//! `docker save` always reads the whole image. A push skips every blob that the registry claims to have.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use muster_model::image::IMAGE_MAX;
use muster_model::image::layers::{CONFIG_MAX, Manifest, content_id, parse_config};
use muster_model::image::pin::ImageConfig;
use percent_encoding::percent_decode_str;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::task::JoinSet;

use super::blobs::{Blob, Blobs};

const REPOSITORY: &str = "muster-transfer";
/// A Docker that has not connected by then runs on another machine or in a virtual one.
const CONNECT: Duration = Duration::from_secs(5);
/// The first push reveals the digests of compressed layers. The classic store can know three for one layer.
const PUSHES_MAX: usize = 4;

/// Runs `docker`, and returns its standard output.
pub(super) async fn docker(arguments: &[&str]) -> Result<Vec<u8>> {
    let output =
        Command::new("docker").args(arguments).stdin(Stdio::null()).kill_on_drop(true).output().await;
    let output = output.context("cannot run `docker`")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(output.stdout)
}

/// The blobs of image `id` above its `omitted` lowest layers. The image must have a tag, because Docker would otherwise
/// delete it with the temporary one.
pub(super) async fn read(
    id: &str,
    variant: Option<&str>,
    config: &ImageConfig,
    omitted: usize,
) -> Result<Blobs> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let name = format!("{}/{REPOSITORY}", listener.local_addr()?);
    let wanted = config.layers.iter().skip(omitted).cloned().chain([id.to_owned()]).collect();
    let registry =
        Registry(Arc::new(Mutex::new(Store { wants_all: omitted == 0, wanted, ..Store::default() })));
    docker(&["tag", id, &name]).await?;
    let push = async {
        for _ in 0..PUSHES_MAX {
            docker(&[&["push", "--quiet"], variant.as_slice(), &[&name]].concat()).await?;
            if let Some(blobs) = registry.store().collect(config, omitted) {
                return Ok(blobs);
            }
        }
        bail!("Docker did not push the requested layers")
    };
    let blobs = tokio::select! {
        blobs = push => blobs,
        Err(error) = registry.serve(listener) => Err(error),
    };
    docker(&["rmi", "--no-prune", &name]).await.ok();
    blobs
}

#[derive(Default)]
struct Store {
    wants_all: bool,
    /// Digests that are reported as missing until they arrive.
    wanted: BTreeSet<String>,
    uploads: Vec<Arc<File>>,
    received: u64,
    /// By the digest that the client states. Agents verify the layers.
    blobs: BTreeMap<String, Blob>,
    manifests: Vec<Manifest>,
}

impl Store {
    /// The image, if a push has completed it. Otherwise the next push is asked for the rest.
    fn collect(&mut self, expected: &ImageConfig, omitted: usize) -> Option<Blobs> {
        // The containerd store also pushes attestations and other platforms.
        let manifests = std::mem::take(&mut self.manifests);
        manifests.iter().filter(|manifest| manifest.layers.len() == expected.layers.len()).find_map(
            |manifest| {
                let layers = manifest.layers.iter().skip(omitted);
                self.wanted.extend(layers.clone().chain([&manifest.config]).map(|blob| blob.digest.clone()));
                let config = self.blobs.get(&manifest.config.digest)?.document().ok()?;
                let layers =
                    layers.map(|layer| self.blobs.get(&layer.digest).cloned()).collect::<Option<_>>()?;
                (parse_config(&config).ok()? == *expected).then_some(Blobs { config, omitted, layers })
            },
        )
    }

    fn claims(&self, digest: &str) -> bool {
        self.blobs.contains_key(digest) || !(self.wants_all || self.wanted.contains(digest))
    }
}

#[derive(Clone)]
struct Registry(Arc<Mutex<Store>>);

impl Registry {
    fn store(&self) -> MutexGuard<'_, Store> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns only with an error.
    async fn serve(&self, listener: TcpListener) -> Result<()> {
        let mut connections = JoinSet::new();
        let (mut stream, _) = tokio::time::timeout(CONNECT, listener.accept()).await??;
        loop {
            let registry = self.clone();
            let service = service_fn(move |request| registry.clone().respond(request));
            connections.spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            (stream, _) = listener.accept().await?;
        }
    }

    /// The push endpoints of the OCI distribution specification.
    async fn respond(self, request: Request<Incoming>) -> Result<Response<String>> {
        let (head, body) = request.into_parts();
        let path: Vec<&str> = head.uri.path().trim_matches('/').split('/').collect();
        let status = |code: u16| Response::builder().status(code);
        let stored = |code, digest: &str| status(code).header("Docker-Content-Digest", digest);
        let open = |number: usize, size: u64| {
            status(202)
                .header("Location", format!("/v2/{REPOSITORY}/blobs/uploads/{number}"))
                .header("Docker-Upload-UUID", number)
                .header("Range", format!("0-{}", size.saturating_sub(1)))
        };
        let response = match (head.method.as_str(), path.as_slice()) {
            ("GET", ["v2"]) => status(200),
            // Docker requires a length, but only copies it into the manifest.
            ("HEAD", ["v2", REPOSITORY, "blobs", digest]) if self.store().claims(digest) => {
                stored(200, digest).header("Content-Length", 1)
            }
            ("POST", ["v2", REPOSITORY, "blobs", "uploads"]) => {
                let mut store = self.store();
                store.uploads.push(Arc::new(tempfile::tempfile()?));
                open(store.uploads.len() - 1, 0)
            }
            ("PATCH", ["v2", REPOSITORY, "blobs", "uploads", number]) => {
                let number = number.parse()?;
                open(number, self.append(number, body).await?.metadata()?.len())
            }
            ("PUT", ["v2", REPOSITORY, "blobs", "uploads", number]) => {
                let query = head.uri.query().unwrap_or_default();
                let digest = query.split('&').find_map(|pair| pair.strip_prefix("digest="));
                let digest = percent_decode_str(digest.context("no digest")?).decode_utf8()?;
                let number = number.parse()?;
                let blob = Blob::whole(self.append(number, body).await?.try_clone()?)?;
                self.store().blobs.insert(digest.to_string(), blob);
                stored(201, &digest)
            }
            ("PUT", ["v2", REPOSITORY, "manifests", _]) => {
                let body = Limited::new(body, usize::try_from(CONFIG_MAX)?);
                let bytes = body.collect().await.map_err(|error| anyhow!(error))?.to_bytes();
                // An index does not parse, and is not needed.
                self.store().manifests.extend(serde_json::from_slice::<Manifest>(&bytes));
                stored(201, &content_id(&bytes))
            }
            _ => status(404),
        };
        Ok(response.body(String::new())?)
    }

    async fn append(&self, number: usize, mut body: Incoming) -> Result<Arc<File>> {
        let mut file = self.store().uploads.get(number).cloned().context("no such upload")?;
        while let Some(frame) = body.frame().await {
            let data = frame?.into_data().unwrap_or_default();
            self.store().received += data.len() as u64;
            ensure!(self.store().received <= IMAGE_MAX, "the image is too large");
            file.write_all(&data)?;
        }
        Ok(file)
    }
}
