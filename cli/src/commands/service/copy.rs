//! `muster service copy`: one pass of a copy between two s3 services, run in the target's child service `TARGET-copy`.

use anyhow::Result;
use muster_model::ids::{Name, Slot};
use muster_model::view::{HealthWord, PlatformView};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::app::App;
use crate::ask::Risk;
use crate::client::CALL_RETRY;
use crate::commands::{exec, status};
use crate::exit::{Exit, Failure};
use crate::output::clean;

const NOT_COPIED: &str = "Not copied: older versions of objects, tags, folder markers, unfinished uploads, passwords, and \
                          settings that are not in the spec, such as lifecycle rules and access keys.";

/// What `muster-copy` prints at its end.
#[derive(Deserialize)]
#[serde(untagged)]
enum Report {
    Copied(Pass),
    Failed { code: String, message: String, hint: String, refused: bool },
}

/// The source at the start of a pass, and how many of its objects differed in the target at the end.
#[derive(Deserialize, Serialize)]
struct Pass {
    buckets: Vec<String>,
    objects: u64,
    bytes: u64,
    differing: u64,
}

pub async fn run(app: &App, source: &Name, target: &Name, is_final: bool, overwrite: bool) -> Result<Exit> {
    let slot = copier(&app.client()?.status(CALL_RETRY).await?, source, target)?;
    if overwrite {
        let question =
            format!("Overwrite objects that others wrote to {target}? The final pass also deletes them.");
        app.confirm(Risk::Destructive(target.as_str()), &question)?;
    } else if is_final {
        let question = format!(
            "Are all writers of {source} stopped? Objects that it no longer has are deleted from {target}."
        );
        app.confirm(Risk::Disruptive, &question)?;
    }
    let flags = [("--final", is_final), ("--overwrite", overwrite)].into_iter().filter(|(_, given)| *given);
    let argv = ["muster-copy", source.as_str()].into_iter().chain(flags.map(|(flag, _)| flag));
    let (code, output) = exec::capture(app, &slot, argv.map(str::to_owned).collect()).await?;
    let pass = match serde_json::from_slice(&output) {
        Ok(Report::Copied(pass)) if code == 0 => pass,
        Ok(Report::Failed { code, message, hint, refused }) => {
            let exit = if refused { Exit::Refused } else { Exit::Error };
            return Err(Failure::new(exit, clean(&message)).code(&code).hint(clean(&hint)).into());
        }
        _ => {
            let failure =
                Failure::new(Exit::Error, format!("the copy ended with exit code {code} and no result"));
            return Err(failure
                .code("copy-failed")
                .hint("run the command again: it continues where it stopped")
                .into());
        }
    };
    if app.console.is_json() {
        app.console
            .json(&json!({ "source": source, "target": target, "final": is_final, "result": pass }))?;
    } else {
        app.console.say(summary(&pass, source, target, is_final))?;
    }
    Ok(Exit::Ok)
}

/// The member that runs the copy, if both services are fit for it.
fn copier(view: &PlatformView, source: &Name, target: &Name) -> Result<Slot> {
    let refuse = |code: &str, message: String, hint: String| {
        Err(Failure::new(Exit::Refused, message).code(code).hint(hint).into())
    };
    let (from, to) = (status::find(view, source)?, status::find(view, target)?);
    if let Some(other) = [from, to].into_iter().find(|service| service.kind.as_str() != "s3") {
        let message =
            format!("`{}` is of kind `{}`, and only s3 services are copied", other.name, other.kind);
        return refuse(
            "copy-not-s3",
            message,
            "postgres, mariadb and redis grow in place: change `mode` in the spec".to_owned(),
        );
    }
    if source == target {
        let hint =
            format!("add an s3 service with `copy_from: {source}` to the spec, and name it as the target");
        return refuse(
            "copy-wrong-source",
            "the source and the target are the same service".to_owned(),
            hint,
        );
    }
    let child =
        view.services.iter().find(|it| it.owner.as_ref() == Some(target) && it.kind.as_str() == "s3-copy");
    let Some(child) = child else {
        let hint = format!("set `copy_from: {source}` under `services.{target}`, and apply the spec");
        return refuse("copy-not-declared", format!("`{target}` has no `copy_from`"), hint);
    };
    let unfit = [(from, from.health.word == HealthWord::Down), (to, to.health.word != HealthWord::Healthy)];
    let unfit = unfit.into_iter().find(|(_, is_unfit)| *is_unfit).map(|(service, _)| service);
    match (unfit, child.members.iter().find(|member| member.ready)) {
        (None, Some(member)) => Ok(member.slot.clone()),
        (service, _) => {
            let name = &service.unwrap_or(child).name;
            refuse(
                "copy-not-healthy",
                format!("`{name}` is not healthy"),
                format!("see `muster status {name}`"),
            )
        }
    }
}

/// The result, and the steps that remain.
fn summary(pass: &Pass, source: &Name, target: &Name, is_final: bool) -> String {
    let Pass { buckets, objects, differing, .. } = pass;
    let what = format!("{objects} objects in {} buckets", buckets.len());
    let result = match (is_final, differing) {
        (true, _) => format!("{target} has the {what} of {source}, and every byte was compared."),
        (false, 0) => format!("Copied {what} from {source} to {target}; sizes and checksums match."),
        (false, _) => {
            format!("Copied {what} from {source} to {target}; {differing} are new or differ since.")
        }
    };
    let mut steps = vec![
        format!("Repeat `muster service copy {source} {target}` at any time to catch up."),
        format!("Stop everything that writes to {source}: `muster service stop APP`."),
        format!("Run `muster service copy {source} {target} --final`."),
    ];
    if is_final {
        steps.clear();
    }
    steps.extend([
        format!(
            "In the spec, point `uses`, references and routes at {target}, remove `copy_from`, and apply it."
        ),
        format!(
            "Start the apps again. Clients outside the platform need the new keys: `muster conn {target}`."
        ),
        format!("Run `muster service remove {source} --keep-data`, and remove {source} from the spec."),
    ]);
    let steps: Vec<String> = (1..).zip(steps).map(|(number, step)| format!("  {number}. {step}")).collect();
    format!("{result}\n{NOT_COPIED}\n\nRemaining steps:\n{}", steps.join("\n"))
}
