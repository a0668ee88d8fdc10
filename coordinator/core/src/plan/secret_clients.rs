//! Finds the apps that log in with a service's password, and so are affected by its rotation.

use std::collections::BTreeSet;

use muster_model::ids::Name;

use super::links::AllLinks;
use super::{placeholders, secret_versions};
use crate::state::command::Act;
use crate::state::format::FORMAT_6;
use crate::state::{Member, State};

/// The running apps that have one password.
pub struct Clients<'a> {
    state: &'a State,
    secret: &'a str,
    /// It is in their environment or in their own files.
    updated: BTreeSet<&'a Name>,
    /// They have it only in their connection files. Those change in place, but most programs read them once.
    reading: BTreeSet<&'a Name>,
}

impl<'a> Clients<'a> {
    pub fn of(state: &'a State, links: &AllLinks<'_>, secret: &'a str) -> Self {
        let mut clients = Self { state, secret, updated: BTreeSet::new(), reading: BTreeSet::new() };
        for (name, row) in state.services.iter().filter(|(_, row)| row.parent.is_none() && !row.stopped) {
            let has_file = |(_, member): (_, &Member)| {
                let linked = links.of_member(member).files;
                let mut files = member.rendering.iter().flat_map(|it| &it.rendered.files).chain(&linked);
                files.any(|file| placeholders(&file.content).iter().any(|it| it == secret))
            };
            let is_client = row.spec.kind.as_str() == "app" && state.format >= FORMAT_6;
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
        let apps = Vec::from_iter(self.all().map(Name::as_str));
        if apps.is_empty() {
            String::new()
        } else {
            format!("; a rolling update follows for {}", apps.join(", "))
        }
    }

    fn all(&self) -> impl Iterator<Item = &'a Name> {
        self.updated.union(&self.reading).copied()
    }

    /// The acts that update the apps that have it only in their connection files.
    pub fn updates(&self) -> impl Iterator<Item = (Name, Vec<Act>)> {
        self.reading.iter().filter_map(|app| {
            let key = format!("{}{}", secret_versions::ROTATED, self.secret);
            let value = self.state.secrets.get(self.secret)?.version.to_string();
            let has_room = self.state.services.get(*app)?.can_record(&key, &value);
            has_room.then(|| ((*app).clone(), vec![Act::Record { key, value }]))
        })
    }

    /// An app whose members would keep the old password, because it cannot be updated now.
    pub fn not_updatable(&self) -> Option<&'a Name> {
        let is_paused = |app| self.state.holder(app).is_some_and(|(_, it)| it.needs_operator.is_some());
        self.all().find(|app| self.state.services[*app].is_held() || is_paused(*app))
    }
}
