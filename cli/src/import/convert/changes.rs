//! Reports every variable, argument and file whose text the conversion has changed, whichever step did it.

use std::collections::BTreeSet;

use super::Context;
use crate::import::marks::{self, Piece};
use crate::import::model::{App, Place, Text};

/// The texts before the conversion.
pub struct Written(Vec<(String, Vec<Text>)>);

impl Written {
    pub fn of(apps: &mut [App]) -> Self {
        let texts =
            |app: &mut App| (app.name.clone(), app.texts_mut().map(|(_, text)| text.clone()).collect());
        Self(apps.iter_mut().map(texts).collect())
    }

    pub fn report(&self, cx: &mut Context<'_>, apps: &mut [App]) {
        for (name, written) in &self.0 {
            for (place, text) in apps.iter_mut().filter(|app| app.name == *name).flat_map(App::texts_mut) {
                let old: Vec<&Text> = written.iter().filter(|old| old.name == text.name).collect();
                // A variable that `--host` adds has no key, and a note of its own.
                if text.origin.key.is_empty()
                    || old.iter().any(|old| cx.project.fill(&old.value) == text.value)
                    || cx.secrets.is_first_use(text)
                {
                    continue;
                }
                let subject = if place == Place::Argument { "an argument" } else { &text.name };
                let verb = if old.is_empty() { "added" } else { "rewritten" };
                cx.report.changed(&text.origin, format!("{subject} is {verb}{}", references(text)));
            }
        }
    }
}

fn references(text: &Text) -> String {
    let shown = |piece| if let Piece::Reference(body) = piece { Some(format!("${{{body}}}")) } else { None };
    let all: BTreeSet<String> = marks::pieces(&text.value).filter_map(shown).collect();
    if all.is_empty() {
        "; the spec has the new value".to_owned()
    } else {
        format!(" with {}", Vec::from_iter(all).join(", "))
    }
}
