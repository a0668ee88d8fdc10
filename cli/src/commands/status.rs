//! `muster status` and `muster ps`: the state of the platform or of one service.

use std::time::Duration;

use anyhow::Result;
use muster_model::ids::Name;
use muster_model::view::{MemberView, NO_QUORUM_HINT, PlatformView, ServiceView};
use muster_runtime::error_code;
use serde::Serialize;
use serde_json::json;
use tonic::Status;

use crate::app::App;
use crate::client::{CALL_RETRY, Client, WATCH_RETRY};
use crate::exit::{Exit, Failure};
use crate::output::Paint;
use crate::pages;

const REDRAW: Duration = Duration::from_secs(1);
/// ANSI sequences: move the cursor home, erase to the end of the line, erase to the end of the screen.
const HOME: &str = "\x1b[H";
const END_OF_LINE: &str = "\x1b[K\n";
const END_OF_SCREEN: &str = "\x1b[J";

pub async fn run(app: &App, service: Option<&Name>, watch: bool) -> Result<Exit> {
    let client = app.client()?;
    if !watch {
        let view = client.status_or_last_known(CALL_RETRY).await?;
        let exit = require_current(&view);
        if app.console.is_json() {
            print_json(app, &narrowed(view, service)?, exit.is_err())?;
        } else {
            app.console.say(page(app, &view, service)?)?;
        }
        return exit;
    }
    if app.console.out_is_terminal {
        app.console.raw(b"\x1b[2J")?;
    }
    loop {
        redraw(app, &client, service).await?;
        tokio::time::sleep(REDRAW).await;
    }
}

async fn redraw(app: &App, client: &Client, service: Option<&Name>) -> Result<()> {
    if app.console.is_json() {
        return app.console.json_line(&narrowed(client.status(WATCH_RETRY).await?, service)?);
    }
    let page = page(app, &client.status_or_last_known(WATCH_RETRY).await?, service)?;
    if app.console.out_is_terminal {
        app.console.raw(format!("{HOME}{}{END_OF_SCREEN}", page.replace('\n', END_OF_LINE)).as_bytes())
    } else {
        app.console.say(format!("{page}\n"))
    }
}

fn page(app: &App, view: &PlatformView, service: Option<&Name>) -> Result<String> {
    // Green would suggest that a stale state is still true.
    let paint = if view.stale.is_some() { Paint::new(false) } else { app.console.paint };
    let page = match service {
        None => pages::platform(view, paint),
        Some(name) => pages::service(view, find(view, name)?, paint),
    };
    Ok(pages::stale_heading(view, app.console.paint) + &page)
}

/// How a command ends after it has printed this view.
pub fn require_current(view: &PlatformView) -> Result<Exit> {
    let Some(stale) = &view.stale else { return Ok(Exit::Ok) };
    let message = format!("no quorum: the output is the last known state, from {} ago", stale.age_ms);
    let code = error_code::name(&Status::unavailable(""));
    Err(Failure::new(Exit::Unreachable, message).code(code).hint(NO_QUORUM_HINT).into())
}

/// Stale data gets a key of its own, so that a script that ignores the exit code cannot take it as current.
pub fn print_json(app: &App, value: &impl Serialize, is_stale: bool) -> Result<()> {
    if is_stale { app.console.json(&json!({ "last_known": value })) } else { app.console.json(value) }
}

/// Restricts the view to one service and its child services.
fn narrowed(mut view: PlatformView, service: Option<&Name>) -> Result<PlatformView> {
    if let Some(name) = service {
        find(&view, name)?;
        view.services.retain(|one| one.name == *name || one.owner.as_ref() == Some(name));
        let names: Vec<Name> = view.services.iter().map(|one| one.name.clone()).collect();
        view.operations.retain(|one| names.contains(&one.service));
        view.updates.retain(|one| one.service.as_ref() == Some(name));
        view.drills.retain(|one| names.contains(&one.service));
    }
    Ok(view)
}

/// Looks up a service by name.
///
/// # Errors
/// It does not exist. The hint suggests a similar name.
pub fn find<'a>(view: &'a PlatformView, name: &Name) -> Result<&'a ServiceView> {
    if let Some(found) = view.services.iter().find(|one| one.name == *name) {
        return Ok(found);
    }
    let known = view.services.iter().map(|one| one.name.as_str());
    let hint = match muster_spec::nearest(name.as_str(), known) {
        Some(near) => format!("did you mean `{near}`?"),
        None => "`muster status` lists the services".to_owned(),
    };
    Err(Failure::new(Exit::Error, format!("no service `{name}`")).code("not-found").hint(hint).into())
}

pub async fn ps(app: &App, service: Option<&Name>) -> Result<Exit> {
    let view = narrowed(app.client()?.status_or_last_known(CALL_RETRY).await?, service)?;
    let (exit, heading) = (require_current(&view), pages::stale_heading(&view, app.console.paint));
    let members: Vec<MemberView> = view.services.into_iter().flat_map(|one| one.members).collect();
    if app.console.is_json() {
        print_json(app, &members, exit.is_err())?;
    } else {
        app.console.say(heading + &pages::members(&members, view.at, app.console.paint))?;
    }
    exit
}
