//! Reports an error in a claim where the claim is written, and not at the service that it was copied to.

use muster_model::ids::Name;
use muster_model::spec::PlatformSpec;
use muster_model::view::Diagnostic;
use muster_spec::Places;

use crate::kind::Problem;
use crate::kinds;
use crate::model::claims::{self, KEY};

/// A problem in the settings of `name`, at its place in the file.
#[must_use]
pub fn diagnostic(spec: &PlatformSpec, places: &Places, name: &Name, problem: Problem) -> Diagnostic {
    match at_claim(spec, name, &problem) {
        Some(Problem { path, message, help }) => places.diagnostic(&path, message, help),
        None => {
            places.diagnostic(&format!("services.{name}.{}", problem.path), problem.message, problem.help)
        }
    }
}

fn at_claim(spec: &PlatformSpec, name: &Name, problem: &Problem) -> Option<Problem> {
    let mut path = problem.path.split('.');
    path.next().filter(|first| *first == KEY)?;
    let (service, declared) = (spec.services.get(name)?, claims::declared(spec, name));
    let Some(index) = path.next() else {
        let path = format!("{}.database", declared.first()?.1);
        let provider = kinds::kind(service.kind.as_str())?.provider();
        if provider.is_some_and(|provider| provider.connection_at(name, service, None, None).is_some()) {
            return Some(Problem::new(&path, format!("too many claims on `{name}`"), "use a second service"));
        }
        let message = format!(
            "`{name}` is of kind `{}`, which has no databases",
            crate::model::program::kind_name(service)
        );
        return Some(Problem::new(&path, message, "remove `database`"));
    };
    let stored = claims::stored(service)?;
    let claim = stored.get(index.parse::<usize>().ok()?)?;
    let (_, entry) = declared.iter().find(|(declared, _)| declared == claim)?;
    Some(Problem { path: format!("{entry}.{}", path.next().unwrap_or("database")), ..problem.clone() })
}
