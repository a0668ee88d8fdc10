//! Operators' machines on which Docker's default result is not the image to deploy.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use anyhow::Result;
use muster_model::image::layers::content_id;
use muster_testbed::{Builder, Store, Testbed};
use serde_json::{Value, json};

use super::project::{Case, Project, QUICK, SERVE, SOON, ends};
use crate::scenarios::install::provision::succeeded;

pub const CASES: &[Case] = &[("buildx", buildx), ("arm-laptop", arm_laptop)];
/// Makes Docker prefer arm64 wherever no platform is named, as it does on such a machine.
const ARM_DOCKER: &str = r#"#!/bin/sh
PATH=${PATH#*:}
case "$*" in
  *--platform*) exec docker "$@" ;;
  "image inspect"*) docker "$@" --platform=linux/arm64 | sed "s/\"Id\": \"[^\"]*\"/\"Id\": \"$(docker "$@" --format '{{.Id}}')\"/" ;;
  save* | push*) exec docker "$@" --platform=linux/arm64 ;;
  *) exec docker "$@" ;;
esac
"#;
/// Gives buildx the default output of the drivers `docker-container`, `remote` and `kubernetes`.
const CACHE_ONLY_DOCKER: &str = r#"#!/bin/sh
PATH=${PATH#*:}
case "$*" in
  *--load*) exec docker "$@" ;;
  "build "*) shift; exec docker build --output=type=cacheonly "$@" ;;
  *) exec docker "$@" ;;
esac
"#;

/// Makes a command run this script as `docker`.
fn wrap_docker(project: &Project<'_>, command: &mut Command, script: &str) -> Result<()> {
    project.write("docker", script)?;
    fs::set_permissions(project.directory.path().join("docker"), fs::Permissions::from_mode(0o755))?;
    let own = command.get_envs().find_map(|(name, value)| value.filter(|_| name == "PATH")?.to_str());
    let path = own.map_or_else(|| std::env::var("PATH"), |path| Ok(path.to_owned()))?;
    command.env("PATH", format!("{}:{path}", project.directory.path().display()));
    Ok(())
}

fn buildx(project: &Project<'_>) -> Result<()> {
    project.create(&format!("site: {{ {QUICK} }}"), "v-one", SERVE)?;
    project.write("index.html", "v-two")?;
    // BuildKit takes no image ID, and this name is in no registry.
    project.write("Dockerfile", "FROM deploy.invalid/site:latest\nCOPY index.html /www/\n")?;
    let mut deploy = project.command(&project.platform.cli, "deploy");
    wrap_docker(project, &mut deploy, CACHE_ONLY_DOCKER)?;
    ends(deploy.envs(Builder::buildkit(project.platform.testbed.config())?).spawn()?, 0, "")?;
    project.runs("site", "v-two")
}

fn arm_laptop(project: &Project<'_>) -> Result<()> {
    project.create(&format!("site: {{ {QUICK} }}"), "v-one", SERVE)?;
    let mut config = project.platform.testbed.config().clone();
    config.flavor.store = Store::Containerd;
    let laptop = Testbed::new(config)?.up(4)?.remove(3);
    laptop.docker(&["load", "--input", &multi_platform_archive(project)?], SOON)?;
    let mut deploy =
        project.platform.cli.command_on(&laptop, &["deploy", "site", "--image", "multi.invalid/site:1"])?;
    wrap_docker(project, &mut deploy, ARM_DOCKER)?;
    let deployed = ends(deploy.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?, 0, "is deployed");
    project.platform.testbed.remove(&laptop).and(deployed)?;
    project.admin("exec site -- env", 0, "VARIANT=amd64").map(drop)
}

/// Writes the project's image as an OCI archive with a variant for each of two architectures, and returns its path.
fn multi_platform_archive(project: &Project<'_>) -> Result<String> {
    let (layout, archive) =
        (tempfile::tempdir()?, project.directory.path().join("image.tar").display().to_string());
    succeeded(&mut project.builder.docker_command(&[
        "save",
        "--output",
        &archive,
        "deploy.invalid/site:latest",
    ]))?;
    succeeded(Command::new("tar").args(["-xf", &archive]).current_dir(&layout))?;
    let read = |path: &Value| fs::read(layout.path().join(path.as_str().unwrap_or_default()));
    fs::create_dir_all(layout.path().join("blobs/sha256"))?;
    let blob = |kind: &str, bytes: &[u8]| {
        let digest = content_id(bytes);
        fs::write(layout.path().join("blobs").join(digest.replace(':', "/")), bytes)?;
        anyhow::Ok(
            json!({ "mediaType": format!("application/vnd.oci.image.{kind}"), "digest": digest, "size": bytes.len() }),
        )
    };
    let document = |kind: &str, mut value: Value| {
        (value["schemaVersion"], value["mediaType"]) =
            (2.into(), format!("application/vnd.oci.image.{kind}").into());
        blob(kind, value.to_string().as_bytes())
    };
    let [saved]: [Value; 1] = serde_json::from_slice(&read(&"manifest.json".into())?)?;
    let layers =
        saved["Layers"].as_array().into_iter().flatten().map(|path| blob("layer.v1.tar", &read(path)?));
    let (layers, mut variants) = (layers.collect::<Result<Vec<_>>>()?, Vec::new());
    for architecture in ["arm64", "amd64"] {
        let mut config: Value = serde_json::from_slice(&read(&saved["Config"])?)?;
        config["architecture"] = architecture.into();
        config["config"]["Env"] = json!(["PATH=/bin", format!("VARIANT={architecture}")]);
        let config = blob("config.v1+json", config.to_string().as_bytes())?;
        let mut variant = document("manifest.v1+json", json!({ "config": config, "layers": layers }))?;
        variant["platform"] = json!({ "os": "linux", "architecture": architecture });
        variants.push(variant);
    }
    let mut index = document("index.v1+json", json!({ "manifests": variants }))?;
    index["annotations"] = json!({ "io.containerd.image.name": "multi.invalid/site:1" });
    fs::write(
        layout.path().join("index.json"),
        json!({ "schemaVersion": 2, "manifests": [index] }).to_string(),
    )?;
    fs::write(layout.path().join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#)?;
    succeeded(
        Command::new("tar").args(["-cf", &archive, "blobs", "index.json", "oci-layout"]).current_dir(&layout),
    )?;
    Ok(archive)
}
