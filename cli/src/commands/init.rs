//! `muster init`: a commented spec to start from. Needs no platform.

use anyhow::Result;
use muster_model::ids::Name;
use muster_runtime::context::Context;

use crate::app::App;
use crate::args::{InitArgs, Profile};
use crate::exit::Exit;
use crate::provision::record::Record;
use crate::provision::settings::Settings;

/// The line of the templates that stands for the platform's name and settings.
const PLACEHOLDER: &str = "platform: PLATFORM\n";

pub fn run(app: &App, args: &InitArgs) -> Result<Exit> {
    let context = app.context_path().ok().and_then(|path| Some((Context::load(&path).ok()?.platform, path)));
    // The settings of the context do not apply to a spec for another platform.
    let context = context.filter(|(name, _)| args.platform.as_ref().is_none_or(|wanted| wanted == name));
    let settings =
        context.as_ref().map(|(_, path)| Record::load(path)).transpose()?.and_then(|record| record.settings);
    let platform = args.platform.as_ref().or_else(|| Some(&context.as_ref()?.0));
    let name = platform.map_or("my-platform", Name::as_str);
    app.console.say(render(args.profile, name, &settings.unwrap_or_default()))?;
    if platform.is_none() {
        app.console
            .note("no platform is known yet: set `platform:` to the name given to `muster platform create`");
    }
    Ok(Exit::Ok)
}

fn render(profile: Profile, name: &str, settings: &Settings) -> String {
    // Without quotes, YAML reads some names as numbers or booleans.
    let is_text = muster_spec::parse_document::<serde_json::Value>(&format!("platform: {name}\n"))
        .is_ok_and(|(document, _)| document["platform"] == name);
    let quote = if is_text { "" } else { "\"" };
    template(profile).replace(PLACEHOLDER, &format!("platform: {quote}{name}{quote}\n\n{}", settings.yaml()))
}

const fn template(profile: Profile) -> &'static str {
    match profile {
        Profile::Minimal => include_str!("../profiles/minimal.yaml"),
        Profile::Standard => include_str!("../profiles/standard.yaml"),
        Profile::Ha => include_str!("../profiles/ha.yaml"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Paint;
    use crate::spec_file::SpecFile;
    use clap::ValueEnum;
    use muster_core::kinds;

    #[test]
    fn every_profile_carries_the_name_and_the_settings_of_the_platform() {
        let mut settings = Settings { timings: muster_model::spec::Detection::Wan, ..Settings::default() };
        settings.mesh.subnet = "10.212.0.0/16".parse().unwrap();
        settings.networks.insert("dbnet".to_owned(), "10.211.10.0/24".parse().unwrap());
        for (profile, name) in Profile::value_variants().iter().zip(["shop", "2026", "true"]) {
            let spec = muster_spec::parse(&render(*profile, name, &settings)).unwrap().spec;
            assert_eq!(
                (spec.platform.as_str(), spec.detection, &spec.mesh),
                (name, settings.timings, &settings.mesh)
            );
            assert_eq!(spec.networks["dbnet"].subnet, settings.networks["dbnet"]);
        }
    }

    #[test]
    fn every_profile_is_a_valid_spec_of_the_kinds_it_names() {
        for profile in Profile::value_variants() {
            let yaml = render(*profile, "shop", &Settings::default());
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), &yaml).unwrap();
            let file = SpecFile::read(file.path().to_str().unwrap(), Paint::new(false)).unwrap();
            let spec = muster_spec::parse(&file.filled)
                .unwrap_or_else(|wrong| panic!("{profile:?}: {wrong:?}"))
                .spec;
            assert_eq!(spec.platform.as_str(), "shop");
            assert!(!spec.services.is_empty());
            for (name, service) in &spec.services {
                let kind = kinds::kind(service.kind.as_str()).unwrap();
                assert_eq!(kind.validate(name, service, &spec), [], "{profile:?} {name}");
            }
        }
    }
}
