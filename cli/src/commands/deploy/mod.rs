//! `muster deploy`: builds apps, sends their images, and follows their rollout.

pub mod first;
mod image;
mod project;
mod rehearsal;
mod rollout;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Result;
use muster_model::ids::Name;
use muster_model::image::volumes;
use muster_model::spec::{BuildSpec, Span, deployed_image};
use muster_model::time::Timestamp;
use muster_model::view::{DEPLOY_QUEUED, HistoryView};
use muster_proto::control::{Changed, DeployRequest, DeployedImage};
use muster_runtime::error_code;
use serde_json::json;
use tonic::{Code, Status};

use self::image::Built;
use self::project::Project;
use self::rollout::Rollout;
use super::service::revisions;
use crate::app::App;
use crate::args::DeployArgs;
use crate::client::{CALL_RETRY, Client, WATCH_RETRY};
use crate::console::Console;
use crate::exit::{self, Exit, Failure};
use crate::output::{Tone, clean};
use crate::progress::Progress;

/// Digits of an image's fingerprint in its tag. Docker's ID would not do: with BuildKit's attestations, each build has a new one.
const TAG_LEN: usize = 12;
const QUEUE_POLL: Duration = Duration::from_millis(500);

pub async fn run(app: &App, args: &DeployArgs) -> Result<Exit> {
    let (client, console) = (app.client()?, &app.console);
    let (mut images, mut sent_bytes) = (BTreeMap::new(), 0);
    let apps = prepare(&client, console, args).await?;
    let began = apps.iter().filter_map(|(_, history, _)| history.at).min();
    for (name, history, built) in apps {
        for path in
            history.mounts.iter().flat_map(|mounts| volumes::unmounted(&built.image.config.volumes, mounts))
        {
            console.note(format!("warning: {}", clean(&volumes::warning(&name, &path))));
        }
        let tag: String =
            built.image.config.fingerprint().trim_start_matches("sha256:").chars().take(TAG_LEN).collect();
        let image = deployed_image(&name, &tag);
        let delivered =
            image::send(&client, console, (built.image, &image), &history.hosts, args.timeout).await?;
        sent_bytes += delivered.sent_bytes;
        let commit = args.commit.clone().or(built.commit).unwrap_or_default();
        images.insert(name, DeployedImage { name: image, fingerprint: delivered.fingerprint, commit });
    }
    if args.rehearse {
        return Box::pin(rehearsal::run(&client, console, images, args.timeout)).await;
    }
    let request = DeployRequest {
        caller: client.caller(),
        images: images.values().cloned().collect(),
        began: began.map_or(0, |at| at.0),
        queue: !args.detach,
    };
    let deployed = start(&client, console, &request, args.timeout).await?;
    let mut rollout = Rollout::new(&client, console, images.into_keys(), deployed.index).await?;
    let ended = if args.detach { Ok(()) } else { rollout.follow(args.timeout).await };
    let revisions = rollout.into_revisions();
    let output = if console.is_json() {
        let mut result =
            json!({ "apps": revisions, "sent_bytes": sent_bytes, "reached": ended.is_ok() && !args.detach });
        if let Err(error) = &ended {
            result["code"] = exit::code(error).into();
        }
        console.json(&result)
    } else {
        revisions.iter().filter(|_| ended.is_ok()).try_for_each(|(name, one)| {
            let outcome = match one.index.is_some_and(|index| index.0 == deployed.index) {
                false => "already has this image, in",
                true if args.detach => "is being deployed as",
                true => "is deployed as",
            };
            console.say(format!("{name} {outcome} revision {}.", one.revision))
        })
    };
    ended.and(output).map(|()| Exit::Ok)
}

/// Waits for the apps' running deploys and operations, and then starts this one.
async fn start(
    client: &Client,
    console: &Console,
    request: &DeployRequest,
    timeout: Span,
) -> Result<Changed> {
    let (mut progress, deadline) =
        (Progress::new(console), Instant::now() + Duration::from_millis(timeout.0.0));
    loop {
        match client.call(WATCH_RETRY, async |mut control| control.deploy(request.clone()).await).await {
            Err(status) if error_code::name(&status) == DEPLOY_QUEUED && Instant::now() < deadline => {
                progress.show(Timestamp(client.now_ms()), "queued", Tone::Plain, &clean(status.message()));
                tokio::time::sleep(QUEUE_POLL).await;
            }
            result => return Ok(result?),
        }
    }
}

/// Checks every app before it builds any, and builds each distinct image once.
async fn prepare(
    client: &Client,
    console: &Console,
    args: &DeployArgs,
) -> Result<Vec<(Name, HistoryView, Built)>> {
    if let Some(name) = &args.image {
        let mut all = Vec::new();
        for (app, history) in histories(client, args.apps.iter()).await? {
            let built = image::find(name, image::architecture(&app, &history.hosts)?).await?;
            all.push((app, history, built));
        }
        return Ok(all);
    }
    let (project, platform) =
        (Project::find(args.file.as_deref(), console.err_paint)?, client.context().platform);
    if project.platform != platform {
        let message =
            format!("the file is for platform {}, but the context is for {platform}", project.platform);
        return Err(Failure::new(Exit::Refused, message).hint("select its context with --context").into());
    }
    let builds = project.builds(&args.apps)?;
    let mut all: Vec<(Name, HistoryView, Built)> = Vec::new();
    for (app, history) in histories(client, builds.keys().copied()).await? {
        let (spec, architecture) = (builds[&app], image::architecture(&app, &history.hosts)?);
        let same = all
            .iter()
            .find(|(other, its, _)| builds[other] == spec && its.hosts.values().all(|it| it == architecture));
        let built = match same {
            Some((.., built)) => built.clone(),
            None => {
                let spec = BuildSpec { options: [&spec.options[..], &args.options].concat(), ..spec.clone() };
                image::build(console, &app, &project.directory, &spec, architecture).await?
            }
        };
        all.push((app, history, built));
    }
    Ok(all)
}

async fn histories(
    client: &Client,
    apps: impl Iterator<Item = &Name>,
) -> Result<BTreeMap<Name, HistoryView>> {
    let mut all = BTreeMap::new();
    for app in apps {
        match revisions::fetch(client, app, CALL_RETRY).await {
            Ok(history) if history.deployable => {
                image::architecture(app, &history.hosts)?;
                all.insert(app.clone(), history);
            }
            Err(error)
                if error.downcast_ref::<Status>().is_none_or(|status| status.code() != Code::NotFound) =>
            {
                return Err(error);
            }
            _ => {
                let failure =
                    Failure::new(Exit::Refused, format!("the platform has no app `{app}` with `build`"));
                return Err(failure
                    .code("not-deployable")
                    .hint("add it to the spec, and run `muster apply` once")
                    .into());
            }
        }
    }
    Ok(all)
}
