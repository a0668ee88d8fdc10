//! Turns one-shot services into jobs of the first application that waits for them.

use super::{Context, catalog, names};
use crate::import::compose::node::Node;
use crate::import::model::{App, Text};

/// The applications are in start order.
pub fn fold(cx: &mut Context<'_>, apps: &mut Vec<App>) {
    super::build::share(apps);
    // From the last, so that a job's own prerequisites follow it to its owner.
    for index in (0..apps.len()).rev() {
        let name = apps[index].name.clone();
        let Some(first) = apps.iter().skip(index + 1).position(|app| app.awaits.contains(&name)) else {
            restart_policy(cx, &apps[index]);
            continue;
        };
        let job = apps.remove(index);
        let owner = apps[index + first].name.clone();
        for (position, app) in apps.iter_mut().enumerate() {
            let waited = app.awaits.contains(&name) || app.depends_on.contains(&name);
            app.depends_on.retain(|other| *other != name);
            app.uses.retain(|used| used.service != name);
            if waited && position > index + first && !app.depends_on.contains(&owner) {
                app.depends_on.push(owner.clone());
            }
        }
        adopt(cx, &mut apps[index + first], job);
    }
    for index in 0..apps.len() {
        if !apps[index].jobs.is_empty() {
            break_cycles(cx, apps, index);
        }
        // Jobs run in alphabetical order.
        if !apps[index].jobs.is_sorted_by_key(|job| job.name.clone()) {
            for (number, job) in (1..).zip(&mut apps[index].jobs) {
                job.name = format!("{number:02}-{}", job.name);
            }
        }
    }
}

/// An application with a job waits for the services that it uses, so those must not wait for it.
fn break_cycles(cx: &mut Context<'_>, apps: &mut [App], index: usize) {
    let awaited = |app: &App| {
        let used = app.uses.iter().filter(|_| !app.jobs.is_empty()).map(|used| used.service.clone());
        used.chain(app.depends_on.clone()).collect::<Vec<_>>()
    };
    let (name, mut reached) = (apps[index].name.clone(), awaited(&apps[index]));
    let mut next = 0;
    while let Some(service) = reached.get(next).cloned() {
        next += 1;
        let Some(other) = apps.iter_mut().find(|other| other.name == service && other.name != name) else {
            continue;
        };
        if let Some(position) = other.depends_on.iter().position(|one| *one == name) {
            other.depends_on.remove(position);
            cx.report.changed(
                &other.origin,
                format!("does not wait for `{name}`, whose job waits for the services that it uses"),
            );
        }
        let new: Vec<String> = awaited(other).into_iter().filter(|one| !reached.contains(one)).collect();
        reached.extend(new);
    }
}

fn restart_policy(cx: &mut Context<'_>, app: &App) {
    let service = cx.service(&app.origin);
    let policy = service.take("restart");
    let deployed = service.peek("deploy").and_then(|deploy| deploy.peek("restart_policy"));
    if policy.is_some_and(|node| ["always", "unless-stopped"].contains(&node.text().as_str()))
        || deployed.is_some_and(|node| ["", "any"].contains(&node.peek_text("condition").as_str()))
    {
        return;
    }
    let is_known_server =
        catalog::of(&app.image).port > 0 && app.command.is_empty() && app.entrypoint.is_none();
    if app.ports.is_empty() && !is_known_server {
        cx.report.todo(
            &policy.unwrap_or(service).origin,
            "Compose lets it finish, but an app is restarted whenever it exits; if it is a one-time task, make it an entry of an app's `jobs`",
        );
    } else if let Some(node) = policy {
        cx.report.changed(
            &node.origin,
            "an app is restarted whenever it exits; make a one-time task an entry of `jobs`",
        );
    }
}

fn adopt(cx: &mut Context<'_>, owner: &mut App, mut job: App) {
    let service = cx.service(&job.origin);
    service.take("restart");
    super::build::inherit(cx, owner, &mut job);
    cx.report.changed(
        &job.origin,
        format!(
            "becomes a job of `{}`, with its user, files and volumes; it runs before each rollout",
            owner.name
        ),
    );
    let user =
        |app: &App| app.fields.iter().find(|field| field.key == "user").map(|field| field.value.clone());
    if user(&job) != user(owner) {
        cx.report.todo(
            &job.origin,
            format!("it ran as another user than `{}`; check that it works as the same", owner.name),
        );
    }
    for node in ["ports", "expose", "healthcheck", "tmpfs", "working_dir"]
        .into_iter()
        .filter_map(|key| service.peek(key))
    {
        if cx.service(&owner.origin).peek(&node.origin.key).map(Node::text) != Some(node.text()) {
            cx.report.left_out(&node.origin, "a job has no such setting of its own");
        }
    }
    for used in std::mem::take(&mut job.uses)
        .into_iter()
        .filter(|used| used.service != owner.name && used.service != job.name)
    {
        match owner.used(&used.service) {
            None => owner.uses.push(used),
            Some(known) if *known == used => {}
            Some(_) => cx.report.todo(
                &job.origin,
                format!("a job has the login of its app; check its user and database on `{}`", used.service),
            ),
        }
    }
    let missing: Vec<String> =
        job.depends_on.iter().filter(|name| !owner.depends_on.contains(name)).cloned().collect();
    owner.depends_on.extend(missing);
    owner.awaits.append(&mut job.awaits);
    owner.isolated &= job.isolated;
    merge_mounts(cx, owner, &mut job);

    job.env.retain(|text| owner.variable(&text.name).is_none_or(|inherited| inherited.value != text.value));
    let values = |argv: &Option<Vec<Text>>| {
        argv.as_ref().map(|argv| argv.iter().map(|text| text.value.clone()).collect::<Vec<_>>())
    };
    if job.entrypoint.is_none() && owner.entrypoint.is_some() {
        cx.report
            .todo(&job.origin, "check the job's `entrypoint`: it had the image's, and its app has another");
    } else if values(&job.entrypoint) == values(&owner.entrypoint) && job.image == owner.image {
        job.entrypoint = None;
    }
    job.fields.retain(|field| field.key == "resources" && !owner.fields.contains(field));
    if job.image == owner.image && (!job.command.is_empty() || job.entrypoint.is_some()) {
        job.image.clear();
    }
    let short = job.name.strip_prefix(&format!("{}-", owner.name)).unwrap_or(&job.name);
    let short = names::valid(&short[..short.len().min(55 - owner.name.len().min(46))], "job");
    job.name = names::unique(&short, |name| {
        let child = format!("{}-{name}", owner.name);
        owner.jobs.iter().any(|other| other.name == name) || cx.names.is_taken(&child) && child != job.name
    });
    owner.jobs.insert(0, job);
}

/// A job sees what its application mounts, so the application mounts what the job needs.
fn merge_mounts(cx: &mut Context<'_>, owner: &mut App, job: &mut App) {
    let conflict = "a job has the mounts of its app, which differ here; adjust the job's command";
    // A volume that only the image declares holds nothing that a job must keep.
    for volume in std::mem::take(&mut job.volumes).into_iter().filter(|volume| volume.origin.key != "image") {
        let is_free = !owner.mounts(&volume.path);
        match owner.volumes.iter_mut().find(|known| known.identity == volume.identity) {
            Some(known) if known.path == volume.path => known.read_only &= volume.read_only,
            None if is_free => owner.volumes.push(volume),
            _ => cx.report.todo(&volume.origin, conflict),
        }
    }
    for file in std::mem::take(&mut job.files) {
        if !owner.mounts(&file.text.name) {
            owner.files.push(file);
        } else if !owner
            .files
            .iter()
            .any(|known| (&known.text.name, &known.text.value) == (&file.text.name, &file.text.value))
        {
            cx.report.todo(&file.text.origin, conflict);
        }
    }
    for file in std::mem::take(&mut job.secrets) {
        if !owner.mounts(&file.target) {
            owner.secrets.push(file);
        } else if !owner
            .secrets
            .iter()
            .any(|known| (&known.target, &known.source) == (&file.target, &file.source))
        {
            cx.report.todo(&file.origin, conflict);
        }
    }
}
