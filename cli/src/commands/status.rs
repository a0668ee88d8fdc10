//! `muster status` and `muster ps`: the state of the platform, of one service or of one host.

use std::time::Duration;

use anyhow::Result;
use muster_model::ids::Name;
use muster_model::time::Millis;
use muster_model::view::{HostView, MemberView, PlatformView, ServiceView};
use muster_runtime::error_code;
use serde::Serialize;
use serde_json::json;
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::app::App;
use crate::client::{CALL_RETRY, WATCH_RETRY};
use crate::exit::{Exit, Failure};
use crate::output::{Paint, Tone, clean};
use crate::pages;

const REDRAW: Duration = Duration::from_secs(1);
/// A page that stays on the screen for longer is marked as old.
const FRESH: Duration = Duration::from_secs(5);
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
    let mut shown = None;
    loop {
        let view = tokio::select! {
            view = client.status_or_last_known(WATCH_RETRY) => view?,
            Err(error) = mark_as_old(app, shown.take(), service) => return Err(error),
        };
        if app.console.is_json() {
            let (is_stale, view) = (view.stale.is_some(), narrowed(view, service)?);
            if is_stale { app.console.json_line(&last_known(&view)) } else { app.console.json_line(&view) }?;
        } else {
            redraw(app, &page(app, &view, service)?)?;
            shown = app.console.out_is_terminal.then(|| (view, Instant::now()));
        }
        sleep(REDRAW).await;
    }
}

/// Redraws the status that is on the screen, with its age, once the next one is late.
async fn mark_as_old(
    app: &App,
    shown: Option<(PlatformView, Instant)>,
    service: Option<&Name>,
) -> Result<()> {
    let Some((mut view, since)) = shown else { return Ok(()) };
    sleep(FRESH.saturating_sub(since.elapsed())).await;
    view.withdraw_health();
    let earlier = view.stale.take().map(|stale| stale.age_ms).unwrap_or_default();
    let page = page(app, &view, service)?;
    loop {
        let age = Millis(earlier.0 + Millis::from(since.elapsed()).0);
        let title = format!("WAITING FOR THE COORDINATORS: last known state, {age} old");
        redraw(app, &format!("{}\n\n{page}", app.console.paint.tone(Tone::Bad, &title)))?;
        sleep(REDRAW).await;
    }
}

fn redraw(app: &App, page: &str) -> Result<()> {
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
        Some(name) if let Some(host) = host_named(view, name) => pages::host(view, host, paint),
        Some(name) => pages::service(view, find(view, name)?, paint),
    };
    Ok(pages::stale_heading(view, app.console.paint) + &page)
}

/// Fails if the view is only the last known state.
pub fn require_current(view: &PlatformView) -> Result<Exit> {
    let Some(stale) = &view.stale else { return Ok(Exit::Ok) };
    let (title, hint) = (stale.title(&view.coordinators), clean(&stale.hint(&view.coordinators)));
    let message = format!("{title}: the last known state is from {} ago", stale.age_ms);
    let code = error_code::name(&Status::unavailable(""));
    Err(Failure::new(Exit::Unreachable, message).code(code).hint(hint).into())
}

/// Stale data gets a key of its own, so that a script that ignores the exit code cannot take it as current.
fn last_known(value: &impl Serialize) -> serde_json::Value {
    json!({ "last_known": value })
}

/// Prints a value, under the key `last_known` if it is stale.
pub fn print_json(app: &App, value: &impl Serialize, is_stale: bool) -> Result<()> {
    if is_stale { app.console.json(&last_known(value)) } else { app.console.json(value) }
}

/// A service of the same name comes first.
fn host_named<'a>(view: &'a PlatformView, name: &Name) -> Option<&'a HostView> {
    view.hosts
        .iter()
        .find(|host| host.name == *name)
        .filter(|_| view.services.iter().all(|one| one.name != *name))
}

/// Restricts the view to one service and its child services, or to one host and its members.
fn narrowed(mut view: PlatformView, service: Option<&Name>) -> Result<PlatformView> {
    if let Some(name) = service.filter(|name| host_named(&view, name).is_some()) {
        view.hosts.retain(|host| host.name == *name);
        view.services.iter_mut().for_each(|one| one.members.retain(|member| member.host == *name));
        view.services.retain(|one| !one.members.is_empty());
    } else if let Some(name) = service {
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
