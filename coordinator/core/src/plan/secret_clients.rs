//! Finds the apps that log in with a service's password, and so are affected by its rotation.

use std::collections::BTreeSet;

use muster_model::ids::Name;

use super::links::AllLinks;
use super::{placeholders, secret_versions};
use crate::facts::kind_of;
use crate::state::{Member, State};

/// The running apps that have one password.
pub struct Clients<'a> {
    state: &'a State,
    /// They read it at their start, and get a rolling update.
    updated: BTreeSet<&'a Name>,
    /// They have it only in their connection files, which change in place.
    reading: BTreeSet<&'a Name>,
}

impl<'a> Clients<'a> {
    pub fn of(state: &'a State, links: &AllLinks<'_>, secret: &str) -> Self {
        let mut clients = Self { state, updated: BTreeSet::new(), reading: BTreeSet::new() };
        for (name, row) in state.services.iter().filter(|(_, row)| row.parent.is_none() && !row.stopped) {
            let has_file = |(_, member): (_, &Member)| {
                let linked = links.of_member(member).files;
                let mut files = member.rendering.iter().flat_map(|it| &it.rendered.files).chain(&linked);
                files.any(|file| placeholders(&file.content).iter().any(|it| it == secret))
            };
            let is_client = kind_of(row).is_some_and(|kind| !kind.logins(&row.spec).is_empty());
            if secret_versions::of(state, &row.spec).is_some_and(|versions| versions.contains_key(secret)) {
                clients.updated.insert(name);
            } else if is_client && state.members.of(name).any(has_file) {
                clients.reading.insert(name);
            }
        }
        clients
    }

    /// Continues the sentence about the rotation's effect.
    pub fn remark(&self) -> String {
        let parts = [
            ("a rolling update follows for", &self.updated),
            ("its connection files must be read again by", &self.reading),
        ];
        let named = parts.into_iter().filter(|(_, apps)| !apps.is_empty());
        named
            .map(|(text, apps)| {
                format!("; {text} {}", Vec::from_iter(apps.iter().map(|it| it.as_str())).join(", "))
            })
            .collect()
    }

    /// An app whose members would keep the old password, because it cannot be updated now.
    pub fn not_updatable(&self) -> Option<&'a Name> {
        let is_paused = |app| self.state.holder(app).is_some_and(|(_, it)| it.needs_operator.is_some());
        self.updated.iter().copied().find(|app| self.state.services[*app].is_held() || is_paused(*app))
    }
}
