//! `muster image`: pushes, builds and lists images.

use std::path::Path;

use anyhow::{Context as _, Result};
use muster_model::ids::Name;
use muster_model::image::{HostImagesView, PushState, PushView};
use muster_proto::control::ImagesRequest;
use tokio::task::spawn_blocking;

use crate::app::App;
use crate::archive::image::Image;
use crate::archive::{self, Archive};
use crate::args::{ImageCommand, PushArgs};
use crate::client::{CALL_RETRY, Client, decode};
use crate::commands::host_state;
use crate::exit::Exit;
use crate::images::recipes::{self, Recipe};
use crate::images::transfer::{self, Target, describe_host};
use crate::output::{Table, Tone};

pub async fn run(app: &App, command: ImageCommand) -> Result<Exit> {
    match command {
        ImageCommand::Push(args) => push(app, args).await,
        ImageCommand::Build(args) => super::image_build::run(app, args).await,
        ImageCommand::Recipe { name, out } => recipe(app, name.as_deref(), out.as_deref()),
        ImageCommand::Ls => list(app).await,
    }
}

async fn push(app: &App, args: PushArgs) -> Result<Exit> {
    let client = app.client()?;
    // Validate the hosts first, because reading the archive can take minutes.
    let target = Target {
        hosts: known(&client, &args.hosts).await?,
        timeout: args.timeout,
        build: None,
        brief: false,
    };
    let view = Box::pin(send(app, &client, &args.image, &target)).await?;
    let shown = shown(app, &view);
    // A closed pipe must not hide a failed push.
    let failed = view.hosts.iter().any(|host| host.state == PushState::Failed);
    if failed { Ok(Exit::Error) } else { shown.map(|()| Exit::Ok) }
}

/// Sends the missing layers of one image. An archive of several images is sent as it is.
async fn send(app: &App, client: &Client, what: &str, target: &Target) -> Result<PushView> {
    // A name without a tag stands for all of its tags, as in `docker save`.
    if !Path::new(what).is_file()
        && let Ok(image) = Image::in_docker(what, architecture(client, &target.hosts).await?.as_deref()).await
        && image.tags.iter().any(|tag| tag == what)
    {
        return Ok(transfer::send_layers(client, &app.console, image, &[what.to_owned()], target)
            .await?
            .view);
    }
    let source = what.to_owned();
    let file = spawn_blocking(move || archive::open(&source)).await??;
    if let Some(image) = Image::in_file(&file).filter(|image| !image.tags.is_empty()) {
        let names = image.tags.clone();
        return Ok(transfer::send_layers(client, &app.console, image, &names, target).await?.view);
    }
    let archive = spawn_blocking(move || Archive::of_file(file)).await?;
    let archive = archive.context(if what == "-" { "standard input" } else { what }.to_owned())?;
    transfer::send(client, &app.console, &archive, target).await
}

/// The architecture of these hosts, or of all, if they have only one.
async fn architecture(client: &Client, names: &[Name]) -> Result<Option<String>> {
    let hosts = client.status(CALL_RETRY).await?.hosts.into_iter();
    let mut all = hosts
        .filter(|host| names.is_empty() || names.contains(&host.name))
        .map(|host| host.facts.architecture);
    Ok(all.next().filter(|first| !first.is_empty() && all.all(|other| other == *first)))
}

/// Resolves host names or ids to names, and fails for an unknown host.
async fn known(client: &Client, hosts: &[Name]) -> Result<Vec<Name>> {
    if hosts.is_empty() {
        return Ok(Vec::new());
    }
    let view = client.status(CALL_RETRY).await?;
    hosts.iter().map(|name| host_state::find(&view, name).map(|host| host.name.clone())).collect()
}

fn shown(app: &App, view: &PushView) -> Result<()> {
    if app.console.is_json() {
        return app.console.json(view);
    }
    let mut table = Table::new(&["HOST", "IMAGE", "RESULT"]);
    for host in &view.hosts {
        let (tone, text) = describe_host(host, view.bytes);
        table.row(tone, [host.host.as_str(), &view.names.join(", "), &text]);
    }
    app.console.raw(table.render(app.console.paint).as_bytes())
}

async fn list(app: &App) -> Result<Exit> {
    let client = app.client()?;
    let reply = client.call(CALL_RETRY, async |mut c| c.images(ImagesRequest {}).await).await?;
    let all: Vec<HostImagesView> = decode(&reply)?;
    if app.console.is_json() {
        app.console.json(&all)?;
        return Ok(Exit::Ok);
    }
    let mut table = Table::new(&["HOST", "IMAGE", "SIZE", "NEEDED"]);
    for host in &all {
        let name = host.host.as_str();
        match &host.images {
            None => table.row(Tone::Warn, [name, "unknown: not reported by its agent", "", ""]),
            Some(images) => {
                for image in images {
                    let size = format!("{} MiB", image.bytes >> 20);
                    let needed = if image.needed { "yes" } else { "no" };
                    table.row(Tone::Plain, [name, &image.name, &size, needed]);
                }
            }
        }
    }
    app.console.raw(table.render(app.console.paint).as_bytes())?;
    Ok(Exit::Ok)
}

fn recipe(app: &App, name: Option<&str>, out: Option<&Path>) -> Result<Exit> {
    let console = &app.console;
    match (name.map(recipes::named).transpose()?, out) {
        (Some(recipe), Some(directory)) => {
            recipe.write_to(directory)?;
            console.note(format!(
                "Wrote the build context of {} to {}.",
                recipe.image(),
                directory.display()
            ));
        }
        (Some(recipe), None) => console.raw(recipe.dockerfile().as_bytes())?,
        (None, _) if console.is_json() => {
            let row = |recipe: &Recipe| serde_json::json!({ "name": recipe.name, "image": recipe.image() });
            console.json(&recipes::ALL.iter().map(row).collect::<Vec<_>>())?;
        }
        (None, _) => {
            let mut table = Table::new(&["NAME", "IMAGE"]);
            recipes::ALL.iter().for_each(|recipe| table.row(Tone::Plain, [recipe.name, recipe.image()]));
            console.raw(table.render(console.paint).as_bytes())?;
        }
    }
    Ok(Exit::Ok)
}
