//! `muster doctor`: lists what keeps the platform from being ready for production.

mod bundle;

use anyhow::Result;
use muster_model::view::FindingView;
use muster_proto::control::DoctorRequest;

use crate::age::utc;
use crate::app::App;
use crate::args::DoctorArgs;
use crate::client::{CALL_RETRY, decode};
use crate::exit::Exit;
use crate::output::{Paint, Tone, clean};

pub async fn run(app: &App, args: &DoctorArgs) -> Result<Exit> {
    if let Some(file) = &args.bundle {
        return Box::pin(bundle::write(app, file)).await;
    }
    let client = app.client()?;
    let view = client.status_or_last_known(CALL_RETRY).await?;
    super::status::require_current(&view)?;
    super::upgrade::require_done(&client).await?;
    let reply = client.call(CALL_RETRY, async |mut control| control.doctor(DoctorRequest {}).await).await?;
    let mut found: Vec<FindingView> = decode(&reply)?;
    let ignored =
        found.extract_if(.., |it| args.ignore.contains(&it.code) || args.ignore.contains(&name(it))).count();
    let shown = if app.console.is_json() {
        app.console.json(&found)
    } else {
        let drill = view.backup.and_then(|backup| backup.passed_drill).map(|drill| {
            format!(
                "The last recovery drill that passed ended at {} UTC, after {}.\n",
                utc(drill.at),
                drill.duration_ms
            )
        });
        app.console.say(drill.unwrap_or_default() + &page(&found, ignored, app.console.paint))
    };
    if found.is_empty() { shown.map(|()| Exit::Ok) } else { Ok(Exit::Changes) }
}

fn name(finding: &FindingView) -> String {
    clean(&format!("{}/{}", finding.code, finding.about))
}

fn page(found: &[FindingView], ignored: usize, paint: Paint) -> String {
    let entry = |it: &FindingView| {
        format!("{}: {}\n  fix: {}\n\n", paint.tone(Tone::Warn, &name(it)), clean(&it.text), clean(&it.fix))
    };
    let verdict = match found.len() {
        0 => "Ready for production: no findings".to_owned(),
        1 => "Not ready for production: 1 finding".to_owned(),
        count => format!("Not ready for production: {count} findings"),
    };
    let ignored = if ignored == 0 { String::new() } else { format!(" ({ignored} ignored)") };
    format!("{}{verdict}{ignored}.", String::from_iter(found.iter().map(entry)))
}
