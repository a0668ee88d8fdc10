//! `muster image build`: builds Muster's own images for a platform, a registry, or this machine.

use anyhow::Result;
use muster_model::image::reference::is_registry_prefix;
use muster_proto::control::ImageBuild;

use crate::app::App;
use crate::args::BuildArgs;
use crate::exit::{Exit, Failure};
use crate::images::build::Builder;
use crate::images::recipes::{self, Recipe};
use crate::images::{docker, lookup};

pub async fn run(app: &App, args: BuildArgs) -> Result<Exit> {
    let named: Result<Vec<&Recipe>> = args.names.iter().map(|name| recipes::named(name)).collect();
    let all = || recipes::ALL.iter().filter(|recipe| !recipe.is_preview()).collect();
    let recipes = if args.names.is_empty() { all() } else { named? };
    let registry = args.push.as_deref().map(|registry| registry.trim_end_matches('/'));
    if let Some(wrong) = registry.filter(|registry| !is_registry_prefix(registry)) {
        let hint = "use host[:port][/path] without https://, such as registry.example/muster";
        return Err(Failure::new(Exit::Usage, format!("--push: `{wrong}` is not a valid registry"))
            .hint(hint)
            .into());
    }
    let options = ImageBuild {
        arguments: args.build_args.into_iter().collect(),
        no_cache: args.no_cache,
        ..ImageBuild::default()
    };
    let client = match (registry, app.client()) {
        (None, Ok(client)) => Some(client),
        (None, Err(error)) if args.host.is_some() || app.globals.context.is_some() => return Err(error),
        (None, Err(error)) => {
            app.console.note(format!("Building for this machine's Docker only: {error}"));
            None
        }
        (Some(_), _) => None,
    };
    let built = match &client {
        Some(client) => {
            let mut settings = lookup::of_own(client, Vec::new()).await.settings;
            settings.build_args.extend(options.arguments);
            let mut builder = Builder::new(client, &app.console, &settings);
            builder.options.no_cache = args.no_cache;
            builder.host = args.host;
            builder.build(&recipes).await?;
            recipes.iter().map(|recipe| recipe.image().to_owned()).collect()
        }
        None => build_here(app, &recipes, &options, registry).await?,
    };
    if app.console.is_json() {
        app.console.json(&serde_json::json!({ "images": built }))?;
        return Ok(Exit::Ok);
    }
    built.iter().try_for_each(|image| app.console.say(image))?;
    if let Some(registry) = registry {
        app.console.note(format!("Hosts pull them with `images: {{ registry: {registry} }}` in the spec."));
    }
    Ok(Exit::Ok)
}

/// Returns the names of the results.
async fn build_here(
    app: &App,
    recipes: &[&Recipe],
    options: &ImageBuild,
    registry: Option<&str>,
) -> Result<Vec<String>> {
    if docker::architecture().await.is_none() {
        let hint = "start Docker, or build on a host of a platform with `--host HOST`";
        return Err(Failure::new(Exit::Error, "Docker is not responding on this machine").hint(hint).into());
    }
    let mut built = Vec::new();
    for (number, recipe) in (1..).zip(recipes::parents_first(recipes)) {
        let image = recipe.image();
        app.console.note(format!("Building {image} ({number} of {})", recipes.len()));
        docker::build(&app.console, recipe, options).await?;
        let target = registry.map(|registry| image.replacen("muster", registry, 1));
        if let Some(target) = &target {
            docker::push(&app.console, image, target).await?;
        }
        built.push(target.unwrap_or_else(|| image.to_owned()));
    }
    Ok(built)
}
