//! Converts `build`, and finds the services that share one.

use super::{Context, vocabulary};
use crate::import::compose::node::Node;
use crate::import::model::{App, Setting};

pub fn read(cx: &mut Context<'_>, service: &Node) -> Option<Setting> {
    let build = service.open("build")?;
    let context = build.take("context").map_or_else(|| ".".to_owned(), Node::text);
    let is_remote = context.contains("://") || context.starts_with("git@");
    let context = Setting::text(if is_remote { context } else { build.path(&context).display().to_string() });
    let mut fields = vec![("context", context.clone())];
    fields.extend(
        ["dockerfile", "target"]
            .into_iter()
            .filter_map(|key| Some((key, Setting::text(build.take(key)?.text())))),
    );
    let mut options =
        Vec::from_iter(build.take("network").map(|network| format!("--network={}", network.text())));
    let mut args = Vec::new();
    for (name, value) in build.take("args").map_or(&[][..], Node::entries) {
        if value.is_null() || vocabulary::is_secret(name) || value.text().contains('@') {
            cx.report.todo(&value.origin, format!("its value is not in the spec; set {name} in the environment of `muster apply` and `muster deploy`"));
            options.push(format!("--build-arg={name}"));
        } else {
            args.push((name.as_str(), Setting::text(value.text())));
        }
    }
    fields.extend((!args.is_empty()).then(|| ("args", Setting::map(args))));
    fields.extend((!options.is_empty()).then(|| ("options", Setting::texts(options))));
    cx.report.changed(&build.origin, "`muster apply` builds it once, and `muster deploy` each new version; save the spec in the working directory");
    Some(if fields.len() == 1 { context } else { Setting::map(fields) })
}

/// A service that names the image of another one's build is built in the same way.
pub fn share(apps: &mut [App]) {
    let name = |app: &App| app.image.trim_end_matches(":latest").to_owned();
    let built: Vec<_> = apps.iter().filter_map(|app| Some((name(app), app.build.clone()?))).collect();
    for app in apps.iter_mut().filter(|app| app.build.is_none()) {
        app.build = built.iter().find(|(image, _)| *image == name(app)).map(|(_, build)| build.clone());
    }
}

/// A job runs its app's build, and cannot have another.
pub fn inherit(cx: &mut Context<'_>, owner: &App, job: &mut App) {
    match job.build.take() {
        None => {}
        same if same == owner.build && (!job.command.is_empty() || job.entrypoint.is_some()) => {
            job.image.clone_from(&owner.image);
        }
        Some(_) => cx.report.todo(
            &job.origin,
            format!("a job has no `build` of its own; build {0}, and run `muster image push {0}`", job.image),
        ),
    }
}
