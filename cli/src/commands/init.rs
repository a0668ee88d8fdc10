//! `muster init`: a commented spec to start from. Needs no platform.

use anyhow::Result;
use muster_model::ids::Name;
use muster_runtime::context::Context;

use crate::app::App;
use crate::args::{InitArgs, Profile};
use crate::exit::Exit;
use crate::profiles::Choice;
use crate::setup::record::Record;
use crate::setup::settings::Settings;

/// The line of the templates that stands for the platform's name and settings.
const PLACEHOLDER: &str = "platform: PLATFORM\n";
const EXAMPLE_DOMAIN: &str = "example.com";

pub fn run(app: &App, args: &InitArgs) -> Result<Exit> {
    let context = app.context_path().ok().and_then(|path| Some((Context::load(&path).ok()?.platform, path)));
    // The settings of the context do not apply to a spec for another platform.
    let context = context.filter(|(name, _)| args.platform.as_ref().is_none_or(|wanted| wanted == name));
    let settings =
        context.as_ref().map(|(_, path)| Record::load(path)).transpose()?.and_then(|record| record.settings);
    let platform = args.platform.as_ref().or_else(|| Some(&context.as_ref()?.0));
    let name = platform.map_or("my-platform", Name::as_str);
    let choice = Choice {
        profile: args.profile.unwrap_or(Profile::Minimal),
        empty: args.empty,
        full: args.full,
        with: &args.with,
        domain: args.domain.as_deref().unwrap_or(EXAMPLE_DOMAIN),
        acme_email: args.acme_email.as_deref(),
    };
    app.console.say(render(&choice, name, &settings.unwrap_or_default()))?;
    match (choice.has_routes(), &args.domain) {
        (true, None) => {
            app.console.note(format!("the host names end in {EXAMPLE_DOMAIN}: replace it, or pass --domain"));
        }
        (false, Some(_)) => {
            app.console.note("this template has no routes, so --domain is unused; add --with gateway");
        }
        _ => {}
    }
    if platform.is_none() {
        app.console
            .note("no platform is known yet: set `platform:` to the name given to `muster platform create`");
    }
    Ok(Exit::Ok)
}

fn render(choice: &Choice<'_>, name: &str, settings: &Settings) -> String {
    // Without quotes, YAML reads some names as numbers or booleans.
    let is_text = muster_spec::parse_document::<serde_json::Value>(&format!("platform: {name}\n"))
        .is_ok_and(|(document, _)| document["platform"] == name);
    let quote = if is_text { "" } else { "\"" };
    choice.text().replace(PLACEHOLDER, &format!("platform: {quote}{name}{quote}\n\n{}", settings.yaml()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Cli, Part};
    use crate::output::Paint;
    use crate::spec_file::SpecFile;
    use clap::{Parser, ValueEnum};
    use muster_core::kinds;

    fn choice(profile: Profile, full: bool, with: &[Part]) -> Choice<'_> {
        Choice {
            profile,
            empty: false,
            full,
            with,
            domain: "shop.example",
            acme_email: full.then_some("ops@shop.example"),
        }
    }

    /// The kinds of the services of a valid spec, including those that the catalog adds.
    fn kinds_of(choice: &Choice<'_>) -> Vec<String> {
        let yaml = render(choice, "shop", &Settings::default());
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), &yaml).unwrap();
        let file = SpecFile::read(file.path().to_str().unwrap(), Paint::new(false)).unwrap();
        let spec = muster_core::spec::spec_file::parse(&file.filled)
            .unwrap_or_else(|wrong| panic!("{yaml}{wrong:?}"))
            .spec;
        assert_eq!(spec.platform.as_str(), "shop");
        for (name, service) in &spec.services {
            let kind = kinds::kind(service.kind.as_str()).unwrap();
            assert_eq!(kind.validate(name, service, &spec), [], "{yaml}{name}");
        }
        spec.services
            .values()
            .map(|service| muster_core::model::program::kind_name(service).to_string())
            .collect()
    }

    #[test]
    fn every_profile_carries_the_name_and_the_settings_of_the_platform() {
        let mut settings = Settings { timings: muster_model::spec::Detection::Wan, ..Settings::default() };
        settings.mesh.subnet = "10.212.0.0/16".parse().unwrap();
        settings.networks.insert("dbnet".to_owned(), "10.211.10.0/24".parse().unwrap());
        for (profile, name) in Profile::value_variants().iter().zip(["shop", "2026", "true"]) {
            let spec =
                muster_spec::parse(&render(&choice(*profile, false, &[]), name, &settings)).unwrap().spec;
            assert_eq!(
                (spec.platform.as_str(), spec.detection, &spec.mesh),
                (name, settings.timings, &settings.mesh)
            );
            assert_eq!(spec.networks["dbnet"].subnet, settings.networks["dbnet"]);
        }
    }

    #[test]
    fn an_empty_spec_has_the_settings_and_services_can_be_appended() {
        let settings = Settings { timings: muster_model::spec::Detection::Wan, ..Settings::default() };
        let yaml = render(&Choice { empty: true, ..choice(Profile::Minimal, false, &[]) }, "shop", &settings);
        let spec = muster_spec::parse(&yaml).unwrap().spec;
        assert_eq!(
            (spec.platform.as_str(), spec.detection, spec.services.len()),
            ("shop", settings.timings, 0)
        );
        let extended = format!("{yaml}services:\n  db:\n    kind: postgres\n");
        assert_eq!(muster_spec::parse(&extended).unwrap().spec.services.len(), 1);
    }

    #[test]
    fn empty_needs_no_profile_and_excludes_options_that_add_services() {
        let parses =
            |options: &str| Cli::try_parse_from(format!("muster init {options}").split_whitespace()).is_ok();
        assert!(parses("--empty") && parses("--profile minimal --empty"));
        for options in ["", "--empty --full", "--empty --with redis", "--empty --domain example.com"] {
            assert!(!parses(options), "{options}");
        }
    }

    #[test]
    fn every_template_is_valid_with_each_part_and_with_all() {
        for profile in Profile::value_variants() {
            assert!(kinds_of(&choice(*profile, false, &[])).len() <= 2);
            assert!(kinds_of(&choice(*profile, false, Part::value_variants())).len() > 12);
            for part in Part::value_variants().iter().filter(|part| **part != Part::Observability) {
                let kind = part.to_possible_value().unwrap().get_name().to_owned();
                assert!(kinds_of(&choice(*profile, false, &[*part])).contains(&kind), "{profile:?} {kind}");
            }
        }
    }

    #[test]
    fn each_full_profile_contains_the_one_before() {
        let [minimal, standard, ha] = [Profile::Minimal, Profile::Standard, Profile::Ha]
            .map(|profile| kinds_of(&choice(profile, true, &[])));
        assert_eq!(minimal, ["keycloak", "postgres", "gateway", "app"]);
        assert!(
            minimal.iter().all(|kind| standard.contains(kind))
                && standard.iter().all(|kind| ha.contains(kind))
        );
        assert!(standard.contains(&"grafana".to_owned()) && ha.contains(&"mariadb".to_owned()));
    }
}
