//! Services that are run from manifests.

mod lifecycle;
mod templates;

use muster_model::plan::Rendered;
use muster_model::view::{Diagnostic, PlanView};
use muster_spec::Parsed;
use muster_spec::catalog::{Bundle, MANIFEST_FILE, Supplied};

use super::*;
use crate::kinds::catalog::preview;
use crate::review::dry_run;
use crate::spec::claims;
use crate::spec::spec_file::{self, Options};

const WIKI: &str = include_str!("../../../fixtures/manifest-1.yaml");
const MACROS: &str = "{% macro quoted(text) %}\n{{ text }} {{ text | xml }} {{ text | property }} {{ text | shell }}\n{% endmacro %}\n";

fn supplied(manifest: &str) -> Supplied {
    let files = [(MANIFEST_FILE, manifest), ("macros.j2", MACROS)];
    let bundle = Bundle(files.into_iter().map(|(path, text)| (path.to_owned(), text.to_owned())).collect());
    Supplied { manifests: BTreeMap::from([("./own".to_owned(), bundle)]), ..Supplied::default() }
}

/// The services start on line 6.
fn file(services: &str) -> String {
    format!(
        "muster: 1\nplatform: demo\ncatalog: [./own]\nsecrets: {{ mail: {{ generate: 16 }} }}\nservices:\n{services}\n"
    )
}

fn validated(yaml: &str, options: &Options<'_>) -> Result<Parsed, Vec<Diagnostic>> {
    let Parsed { spec, places } = spec_file::parse_with(yaml, options)?;
    let mut found = Vec::new();
    for (name, service) in &spec.services {
        let problems = crate::kinds::kind(service.kind.as_str()).unwrap().validate(name, service, &spec);
        found.extend(problems.into_iter().map(|problem| claims::diagnostic(&spec, &places, name, problem)));
    }
    if found.is_empty() { Ok(Parsed { spec, places }) } else { Err(found) }
}

fn read(manifest: &str, services: &str) -> Result<Parsed, Vec<Diagnostic>> {
    validated(&file(services), &Options { supplied: Some(&supplied(manifest)), ..Options::default() })
}

/// The first member of the service `w`.
fn rendered(manifest: &str, services: &str) -> Rendered {
    let spec = read(manifest, services).unwrap().spec;
    preview(&name("w"), &spec.services[&name("w")], &spec).unwrap().remove(0)
}

fn content<'a>(rendered: &'a Rendered, path: &str) -> &'a str {
    &rendered.files.iter().find(|file| file.path == path).unwrap().content
}

/// Plans a file, and applies it unless it is refused.
fn apply_with(world: &mut World, yaml: &str, supplied: &Supplied) -> PlanView {
    let present = world.state.spec().cloned();
    let options = Options { present: present.as_deref(), supplied: Some(supplied), ..Options::default() };
    let Parsed { spec, places } = validated(yaml, &options).unwrap();
    let spec = Arc::new(spec);
    let plan = dry_run::plan(&world.state, &spec, &places, world.now, &[]);
    if plan.refusals.is_empty() {
        world.must(CommandKind::ApplySpec { spec, yaml: yaml.into(), at: None });
    }
    plan
}

fn apply_wiki(world: &mut World, services: &str) -> PlanView {
    let plan = apply_with(world, &file(services), &supplied(WIKI));
    assert_eq!(plan.refusals, []);
    plan
}

fn section(plan: &PlanView, code: &str) -> String {
    plan.sections
        .iter()
        .filter(|section| section.code == code)
        .flat_map(|section| section.lines.clone())
        .collect()
}
