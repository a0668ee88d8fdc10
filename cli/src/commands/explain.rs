//! `muster explain` and `muster whatif`: the reasons for the current state, and the effects of a failure.

use anyhow::Result;
use muster_model::ids::{Name, Slot};
use muster_model::view::{ExplainView, WhatIfView};
use muster_proto::control::{ExplainRequest, WhatIfRequest};

use crate::app::App;
use crate::args::{Target, WhatIfCommand};
use crate::client::{CALL_RETRY, Client, decode};
use crate::exit::Exit;
use crate::pages;

pub async fn run(app: &App, about: &Target) -> Result<Exit> {
    let about = about.slot.as_ref().map_or_else(|| about.service.to_string(), Slot::to_string);
    let view = fetch(&app.client()?, &about).await?;
    if app.console.is_json() {
        app.console.json(&view)?;
    } else {
        app.console.say(pages::explanation(&view, app.console.paint))?;
    }
    Ok(Exit::Ok)
}

/// Fetches the explanation for a service, a slot or a host.
pub async fn fetch(client: &Client, about: &str) -> Result<ExplainView> {
    let request = ExplainRequest { about: about.to_owned() };
    let view = client.call(CALL_RETRY, async |mut control| control.explain(request.clone()).await).await?;
    decode(&view)
}

pub async fn what_if(app: &App, command: WhatIfCommand) -> Result<Exit> {
    let texts = |names: Vec<Name>| names.iter().map(Name::to_string).collect();
    let request = match command {
        WhatIfCommand::Host { event: _, hosts } => {
            WhatIfRequest { hosts: texts(hosts), ..WhatIfRequest::default() }
        }
        WhatIfCommand::Zone { event: _, zone } => WhatIfRequest { zone, ..WhatIfRequest::default() },
        WhatIfCommand::Coordinator { event: _, coordinators } => {
            WhatIfRequest { coordinators, ..WhatIfRequest::default() }
        }
    };
    let view =
        app.client()?.call(CALL_RETRY, async |mut control| control.what_if(request.clone()).await).await?;
    let view: WhatIfView = decode(&view)?;
    if app.console.is_json() {
        app.console.json(&view)?;
    } else {
        app.console.say(pages::losses(&view, app.console.paint))?;
    }
    Ok(Exit::Ok)
}
