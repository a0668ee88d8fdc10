//! `muster patch`: rebuilds and rolls out Muster's images, then upgrades the hosts' packages.

mod hosts;
mod images;
mod report;

use std::cell::Cell;
use std::time::Duration;

use anyhow::Result;
use muster_model::ids::Name;
use muster_model::view::{HostView, OwnImageView, Scheduling};

use self::report::Report;
use super::maintenance;
use crate::app::App;
use crate::args::PatchArgs;
use crate::ask::Risk;
use crate::client::{CALL_RETRY, Client};
use crate::exit::{Exit, Failure};
use crate::images::{rebuild, recipes};
use crate::interrupt::until_interrupted;

/// What all steps of one run share.
struct Patch<'a> {
    app: &'a App,
    args: &'a PatchArgs,
    client: Client,
    timeout: Duration,
    /// The host that this run has put into maintenance, and its previous state.
    in_maintenance: Cell<Option<(Name, Scheduling)>>,
}

pub async fn run(app: &App, args: &PatchArgs) -> Result<Exit> {
    let patch = Patch {
        app,
        args,
        client: app.client()?,
        timeout: Duration::from_millis(args.timeout.0.0),
        in_maintenance: Cell::new(None),
    };
    let mut report = Report::default();
    let result = Box::pin(patch.all(&mut report)).await;
    // A closed pipe must not change the exit code.
    report.print(&app.console, result.as_ref().err()).ok();
    result.map(|()| if report.is_complete() { Exit::Ok } else { Exit::Changes })
}

impl Patch<'_> {
    async fn all(&self, report: &mut Report) -> Result<()> {
        let Self { app, args, client, .. } = self;
        super::upgrade::require_done(client).await?;
        if !args.check {
            maintenance::require_disk_space(&client.status(CALL_RETRY).await?)?;
            maintenance::require_healthy(app, client, "see `muster status`").await?;
        }
        let view = client.status(CALL_RETRY).await?;
        let (images, hosts) = select(&args.only, rebuild::in_use(client).await?, view.hosts)?;
        report.images = images.iter().map(|image| images::item(image, view.at)).collect();
        let hosts = Box::pin(self.survey_hosts(&hosts, report)).await?;
        if args.check {
            return Ok(());
        }
        let risk = if args.accept_outage { Risk::Destructive("patch") } else { Risk::Disruptive };
        let question = format!(
            "Rebuild the images of {} services and upgrade {} hosts? Members restart one at a time, and hosts reboot if required.",
            images.len(),
            hosts.len()
        );
        app.confirm(risk, &question)?;
        let built = Box::pin(self.patch_images(&images, &mut report.images)).await?;
        let upgrades = Box::pin(async {
            for (index, machine) in &hosts {
                self.patch_host(machine, &mut report.hosts[*index]).await?;
            }
            built
        });
        let result = until_interrupted(upgrades).await;
        self.end_maintenance().await?;
        result.unwrap_or_else(|| {
            Err(Failure::new(Exit::Paused, "interrupted")
                .code("interrupted")
                .hint("run the command again to continue")
                .into())
        })
    }

    async fn wait_until_healthy(&self, about: &Name) -> Result<()> {
        maintenance::wait_for_health(
            self.app,
            &self.client,
            about,
            tokio::time::Instant::now() + self.timeout,
        )
        .await
    }
}

fn select(
    only: &[String],
    mut images: Vec<OwnImageView>,
    mut hosts: Vec<HostView>,
) -> Result<(Vec<OwnImageView>, Vec<HostView>), Failure> {
    let recipe = |view: &OwnImageView| recipes::of_image(&view.image).map_or("images", |recipe| recipe.name);
    let mut known = Vec::from_iter(hosts.iter().map(|host| host.name.as_str()).chain(["images", "hosts"]));
    known.extend(images.iter().map(recipe));
    known.sort_unstable();
    known.dedup();
    if let Some(unknown) = only.iter().find(|name| !known.contains(&name.as_str())) {
        let message = format!("--only: `{unknown}` is neither a host nor an image in use");
        return Err(Failure::new(Exit::Usage, message).hint(format!("use one of {}", known.join(", "))));
    }
    let is_wanted =
        |names: [&str; 2]| only.is_empty() || only.iter().any(|name| names.contains(&name.as_str()));
    images.retain(|view| is_wanted(["images", recipe(view)]));
    hosts.retain(|host| is_wanted(["hosts", host.name.as_str()]));
    Ok((images, hosts))
}
