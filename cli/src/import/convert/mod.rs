//! Converts a Compose project into a platform, one subject after the other.
//!
//! Each step takes the nodes that it carries over or reports. [`leftovers`] reports the rest, so nothing is dropped silently.

mod accounts;
mod arguments;
mod availability;
mod build;
mod catalog;
mod changes;
mod container;
mod database;
mod front;
mod jobs;
mod leftovers;
mod limits;
mod logins;
mod names;
mod peers;
mod ports;
mod probe;
mod purposes;
mod resources;
mod scan;
mod secrets;
mod storage;
mod values;
mod vocabulary;

use super::compose::Project;
use super::compose::node::Node;
use super::model::Platform;
use super::report::{Origin, Report};
use super::{Options, marks};
use names::Names;
use secrets::Secrets;

/// What every step needs.
struct Context<'a> {
    project: &'a Project,
    options: &'a Options,
    report: &'a mut Report,
    names: Names,
    secrets: Secrets,
    /// Bytes of the files that were copied into the spec.
    embedded: usize,
}

impl<'a> Context<'a> {
    /// The definition of the service from which something came.
    fn service(&self, origin: &Origin) -> &'a Node {
        self.project.definition("services", &origin.service).unwrap_or(&self.project.root)
    }

    /// A scalar, with a placeholder for each required variable that is not set.
    fn text(&self, node: &Node) -> String {
        self.project.fill(node.raw().unwrap_or_default())
    }
}

pub fn convert(project: &Project, options: &Options, report: &mut Report) -> Platform {
    let services = enabled_services(project, options, report);
    let is_kept = |service: &Node| options.keep.contains(&service.origin.service);
    let engines: Vec<_> =
        services.iter().map(|one| database::engine_of(one, &services, is_kept(one), report)).collect();
    let named: Vec<_> =
        services.iter().zip(&engines).map(|(service, engine)| (*service, engine.is_some())).collect();
    let (names, secrets) =
        (Names::assign(&named), Secrets::new(project, &services, options.generate_secrets));
    let mut cx = Context { project, options, report, names, secrets, embedded: 0 };

    let name = options
        .platform
        .as_ref()
        .map_or_else(|| names::valid(&project.name, "imported"), ToString::to_string);
    let mut platform = Platform { name, ..Platform::default() };
    let front = front::Front::detect(&mut cx, &services);
    for (service, engine) in services.iter().zip(engines).filter(|(service, _)| !front.replaces(service)) {
        match engine {
            Some(engine) => platform.databases.push(database::read(&mut cx, service, engine)),
            None if !is_kept(service) && database::absorb_setup(&mut cx, service, &services) => {}
            None => platform.apps.push(container::read(&mut cx, service, &platform.name)),
        }
    }
    let written = changes::Written::of(&mut platform.apps);
    peers::order(&mut cx, &mut platform);
    front.connect(&mut cx, &mut platform);
    accounts::find_used(&cx, &mut platform);
    let is_only_app = platform.apps.len() == 1;
    for app in &mut platform.apps {
        logins::connect(&mut cx, app, &mut platform.databases, is_only_app);
    }
    peers::connect(&mut cx, &mut platform);
    database::finish(&mut cx, &mut platform);
    secrets::extract(&mut cx, &mut platform);
    written.report(&mut cx, &mut platform.apps);
    for app in &mut platform.apps {
        arguments::move_secrets(&mut cx, app);
    }
    jobs::fold(&mut cx, &mut platform.apps);
    storage::share(&mut cx, &mut platform.apps);
    limits::enforce(&mut cx, &mut platform);
    if options.ha {
        availability::protect(&mut cx, &mut platform);
    }
    leftovers::report(&mut cx, &services);
    platform.secrets = cx.secrets.into_declared(cx.report, options.stores_secrets);
    platform
}

fn enabled_services<'a>(project: &'a Project, options: &Options, report: &mut Report) -> Vec<&'a Node> {
    let all = project.root.open_entries("services");
    let kept = options.keep.iter().map(|name| ("--keep", name));
    let limited = options.memory.iter().filter_map(|option| Some(("--memory", option.service.as_ref()?)));
    for (option, name) in
        kept.chain(limited).filter(|(_, name)| project.definition("services", name).is_none())
    {
        report.fail(
            &Origin::named(option),
            format!("there is no service `{name}`"),
            "name a service of the Compose file",
        );
    }
    let mut enabled = Vec::new();
    for (_, service) in all {
        let profiles: Vec<String> = service.take_items("profiles").iter().map(Node::text).collect();
        if !project.is_enabled(service) {
            let message =
                format!("its profile is not enabled; import with `--profile {}` to include it", profiles[0]);
            report.left_out(&service.consume().origin, message);
        } else if service.peek("image").or_else(|| service.peek("build")).is_none() {
            let help = "add `image:`; if this is an override file, name the main file before it";
            report.fail(&service.origin, "the service has neither `image` nor `build`", help);
        } else {
            enabled.push(service);
        }
    }
    if enabled.is_empty() {
        report.fail(&project.root.origin, "no service is enabled", "select a profile with `--profile NAME`");
    }
    enabled
}

/// The image of a service as it was written. An empty tag, from a variable that is not set, is removed.
fn image_of(service: &Node) -> String {
    marks::plain(&service.peek_text("image")).trim().trim_end_matches(':').to_owned()
}
