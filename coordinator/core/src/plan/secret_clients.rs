//! Finds the apps that log in with a service's password, and so are affected by its rotation.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::plan::retained_secret;
use muster_model::spec::ServiceSpec;

use super::secret_versions;
use crate::facts::kind_of;
use crate::kind::connection::password;
use crate::kind::overlap::{Overlap, user_of};
use crate::kinds::{UserSource, kind, user_source};
use crate::state::command::Act;
use crate::state::format::FORMAT_6;
use crate::state::{Member, Service, State, secret_is_of};

/// Where an app has a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holding {
    /// In its environment or in its own files.
    AtStart,
    /// Only in its connection files. Those change in place, but most programs read them once.
    InFiles,
}

/// Where a service with this spec has the password; `None` if it is not a client.
pub fn holding(state: &State, spec: &ServiceSpec, secret: &str) -> Option<Holding> {
    if secret_versions::of(state, spec).is_some_and(|versions| versions.contains_key(secret)) {
        return Some(Holding::AtStart);
    }
    let (name, user) = user_of(secret).filter(|_| spec.kind.as_str() == "app" && state.format >= FORMAT_6)?;
    let (_, wanted) = kind("app")?.logins(spec).into_iter().find(|(used, _)| *used == name)?;
    let used = state.services.get(&name)?;
    let connection =
        kind_of(used)?.provider()?.connection(&name, &used.spec, &[], &BTreeMap::new(), wanted.as_deref())?;
    (connection.part("password") == Some(password(&name, user).as_str())).then_some(Holding::InFiles)
}

/// How the service that owns a password keeps its apps logged in.
pub fn overlap(state: &State, secret: &str) -> Option<Overlap> {
    let (service, user) = user_of(secret).filter(|_| state.format >= FORMAT_6)?;
    let row = state.services.get(&service)?;
    let kind = kind_of(row)?.secret_rotation()?;
    let mut members = state.members.of(&service).filter_map(|(_, member)| member.rendering.as_ref());
    kind.overlap().filter(|_| members.all(|member| kind.can_overlap(&row.spec, user, &member.rendered)))
}

/// Whether a client changes to the interim login. A job does not: its member is updated only by its next run.
pub fn takes_interim(row: &Service, spec: &ServiceSpec, secret: &str) -> bool {
    let is_app =
        row.parent.is_none() && !row.stopped && kind_of(row).is_some_and(|kind| kind.job(spec).is_none());
    is_app && source(spec, secret).is_some_and(|source| source != UserSource::Fixed)
}

fn source(spec: &ServiceSpec, secret: &str) -> Option<UserSource> {
    user_of(secret).map(|(service, user)| user_source(spec, &service, user))
}

/// The running apps that have one password.
pub struct Clients<'a> {
    state: &'a State,
    secret: &'a str,
    apps: Vec<(&'a Name, &'a Service, Holding)>,
}

impl<'a> Clients<'a> {
    pub fn of(state: &'a State, secret: &'a str) -> Self {
        let running = state.services.iter().filter(|(_, row)| row.parent.is_none() && !row.stopped);
        let apps = running.filter_map(|(name, row)| Some((name, row, holding(state, &row.spec, secret)?)));
        Self { state, secret, apps: apps.collect() }
    }

    pub fn is_empty(&self) -> bool {
        self.apps.is_empty()
    }

    fn all(&self) -> impl Iterator<Item = &'a Name> {
        self.apps.iter().map(|(name, ..)| *name)
    }

    /// Those that change to an interim login.
    pub fn with_interim(&self) -> impl Iterator<Item = &'a Name> {
        let is_offered = overlap(self.state, self.secret) == Some(Overlap::InterimLogin);
        let apps = self
            .apps
            .iter()
            .filter(move |(_, row, _)| is_offered && takes_interim(row, &row.spec, self.secret));
        apps.map(|(name, ..)| *name)
    }

    /// Continues the sentence about the rotation's effect.
    pub fn remark(&self) -> String {
        let interim = Vec::from_iter(self.with_interim());
        let (twice, once): (Vec<&Name>, Vec<&Name>) = self.all().partition(|app| interim.contains(app));
        let list = |apps: &[&Name]| Vec::from_iter(apps.iter().map(|app| app.as_str())).join(", ");
        let mut text = String::new();
        if !twice.is_empty() {
            text +=
                &format!("; two rolling updates, to an interim user and back, follow for {}", list(&twice));
        }
        let is_unknown =
            |app: &&Name| source(&self.state.services[*app].spec, self.secret) == Some(UserSource::Unknown);
        let unknown = Vec::from_iter(twice.iter().copied().filter(is_unknown));
        if !unknown.is_empty() {
            text += &format!("; in between, {} can log in only with a URL from /muster", list(&unknown));
        }
        if !once.is_empty() {
            text += &format!("; a rolling update follows for {}", list(&once));
            if overlap(self.state, self.secret) != Some(Overlap::TwoPasswords) {
                text += ", whose new logins fail until then";
            }
        }
        text
    }

    /// The acts that update the apps that have it only in their connection files.
    pub fn updates(&self) -> impl Iterator<Item = (Name, Vec<Act>)> {
        let reading = self.apps.iter().filter(|(.., holding)| *holding == Holding::InFiles);
        reading.filter_map(|(app, row, _)| {
            let key = format!("{}{}", secret_versions::ROTATED, self.secret);
            let value = self.state.secrets.get(self.secret)?.version.to_string();
            row.can_record(&key, &value).then(|| ((*app).clone(), vec![Act::Record { key, value }]))
        })
    }

    /// An app whose members would keep the old password, because it cannot be updated now.
    pub fn not_updatable(&self) -> Option<&'a Name> {
        let is_paused = |app| self.state.holder(app).is_some_and(|(_, it)| it.needs_operator.is_some());
        self.all().find(|app| self.state.services[*app].is_held() || is_paused(*app))
    }

    /// An app whose update would have to wait for another operation.
    pub fn busy(&self) -> Option<&'a Name> {
        // A program can be a client of its own secret, and is then held by the rotation.
        self.all().find(|app| !secret_is_of(self.secret, app) && self.state.holder(app).is_some())
    }

    /// An app that has yet to change to the interim login.
    pub fn lacking_interim(&self) -> Option<&'a Name> {
        let retained = retained_secret(self.secret);
        let lacks =
            |(_, member)| running_versions(member).is_some_and(|versions| !versions.contains_key(&retained));
        self.with_interim().find(|app| self.state.members.of(app).any(lacks))
    }

    /// A service that still needs the retained password, or is being updated.
    pub fn using_retained(&self) -> Option<&'a Name> {
        let retained = retained_secret(self.secret);
        let version = |name: &str| self.state.secrets.get(name).map(|row| row.version);
        let (current, is_changed) = (version(self.secret), version(&retained) != version(self.secret));
        let is_old =
            |(_, member)| running_versions(member).is_some_and(|it| it.get(self.secret).copied() < current);
        let has_interim = |member: &&Member| {
            let mut renderings = member.rendering.iter().chain(&member.pending);
            member.is_planned()
                && renderings.any(|it| it.rendered.options.secret_versions.contains_key(&retained))
        };
        let interim = self.state.members.values().find(has_interim).map(|member| &member.slot.service);
        interim
            .or_else(|| self.all().find(|app| is_changed && self.state.members.of(app).any(is_old)))
            .or_else(|| self.busy())
    }
}

/// The versions of the secrets with which a member runs; `None` if it does not run.
fn running_versions(member: &Member) -> Option<&BTreeMap<String, u64>> {
    let options = &member.rendering.as_ref()?.rendered.options;
    let has_ended = options.run_once && !member.seen().is_some_and(|seen| seen.running);
    (member.is_planned() && member.started && !has_ended).then_some(&options.secret_versions)
}
