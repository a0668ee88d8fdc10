//! `muster spec`: the spec in force, and its drift.

use anyhow::Result;
use muster_model::view::SpecView;
use muster_proto::control::LiveSpecRequest;
use serde_json::json;

use crate::app::App;
use crate::args::SpecCommand;
use crate::client::{CALL_RETRY, decode};
use crate::exit::Exit;
use crate::output::clean;
use crate::{import, pages, spec_file};

pub async fn run(app: &App, command: SpecCommand) -> Result<Exit> {
    let (client, console) = (app.client()?, &app.console);
    let view: SpecView = decode(
        &client.call(CALL_RETRY, async |mut control| control.live_spec(LiveSpecRequest {}).await).await?,
    )?;
    match command {
        SpecCommand::Show { applied: true } if console.is_json() => {
            console.json(&json!({ "applied": view.applied }))?;
        }
        SpecCommand::Show { applied: true } => console.raw(spec_file::escape(&view.applied).as_bytes())?,
        SpecCommand::Show { .. } if console.is_json() => console.json(&view.live)?,
        SpecCommand::Show { .. } => {
            let images = view
                .deployed
                .iter()
                .map(|(name, image)| format!("# {name} has the image {}\n", clean(image)));
            let text: String = images.chain([spec_file::escape(&import::yaml_of(&view.live))]).collect();
            console.raw(text.as_bytes())?;
        }
        SpecCommand::Diff => {
            // The exit code counts even if nobody reads the output.
            drop(match () {
                () if console.is_json() => {
                    console.json(&json!({ "changes": view.drift, "deployed": view.deployed }))
                }
                () if view.drift.is_empty() => {
                    console.say("No drift: the platform matches the last applied file.")
                }
                () => console.say(
                    pages::changes(&view.drift, console.paint)
                        + "\nApplying the last file again would revert these changes.",
                ),
            });
            return Ok(if view.drift.is_empty() { Exit::Ok } else { Exit::Changes });
        }
    }
    Ok(Exit::Ok)
}
