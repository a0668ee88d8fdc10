//! Pending updates, overdue patches, and the findings of `muster doctor`.

use muster_model::image::pin::Content;
use muster_model::image::query::{Build, Pin};
use muster_model::packages::HostPackages;
use muster_model::view::{ProblemType, Severity};
use muster_property::committed;
use serde_json::json;

use super::health::{running, status};
use super::outages::fixture;
use super::*;
use crate::report::{bundle, readiness};
use crate::state::format::{FORMAT_5, FORMAT_6, decode_state, encode_state};
use crate::state::notifications::NotifyChange;
use crate::updates;

impl World {
    pub(super) fn pending_updates(&self) -> String {
        Vec::from_iter(
            updates::pending(&self.state).iter().map(|it| format!("{} ({})", it.name(), it.terms())),
        )
        .join(", ")
    }

    pub(super) fn with_update(&self, name: &str) -> Arc<PlatformSpec> {
        Arc::new(updates::take(&self.state, self.state.spec().unwrap(), &[name.to_owned()]).unwrap().spec)
    }

    pub(super) fn take_update(&mut self, name: &str) {
        self.apply_spec(&self.with_update(name));
    }

    fn problems_of(&self, code: ProblemType) -> Vec<String> {
        status(&self.state).problems.into_iter().filter(|it| it.code == code).map(|it| it.about).collect()
    }

    fn findings(&self) -> Vec<String> {
        readiness::findings(&self.state, &status(&self.state))
            .iter()
            .map(|it| format!("{}/{}", it.code, it.about))
            .collect()
    }
}

#[test]
fn a_vulnerable_image_is_a_problem_and_is_replaced_within_its_registry() {
    let mut world =
        running(FORMAT_5, json!({ "proxy": { "kind": "app", "image": "registry.example/traefik:3.7.8" } }));
    assert_eq!(world.pending_updates(), "proxy/image (outage)");
    assert!(
        status(&world.state)
            .notices
            .iter()
            .any(|it| it.contains("proxy/image is pending (security)") && it.contains("CVE-"))
    );
    world.take_update("proxy/image");
    assert_eq!(world.problems_of(ProblemType::UpdatePending), ["proxy/image"], "its member still runs it");
    world.run_for(Millis::seconds(30));
    assert_eq!(world.state.services[&name("proxy")].spec.image(), Some("registry.example/traefik:v3.7"));
    assert_eq!(world.pending_updates(), "");
    let exists = |name| updates::exists(&world.state, name);
    assert_eq!(
        ["image", "proxy/image", "web/image", "proxy/picture"].map(exists),
        [true, true, false, false]
    );
}

/// The configurations of the proxies of `files`.
fn s3_proxies(world: &World) -> Vec<String> {
    let members = world.state.members_of(&name("files-proxy")).into_values();
    members.map(|(_, it)| it.rendering.as_ref().unwrap().rendered.files[0].content.clone()).collect()
}

/// A running S3 service with the image and the proxy configuration of Muster 0.4.0.
fn s3_of_0_4() -> World {
    let files = json!({ "kind": "s3", "defaults": 2, "image": "muster/minio:2026-02-12-p1" });
    let mut world = running(FORMAT_5, json!({ "files": files }));
    for row in world.state.members.values_mut().filter(|row| row.slot.service == name("files-proxy")) {
        let stored = row.rendering.as_mut().unwrap();
        let mut rendered = (*stored.rendered).clone();
        let config = &mut rendered.files[0].content;
        // There, the balancing rule directly follows the refusal of disabled features.
        let (start, rest) = config.split_once(" if disabled\n").unwrap();
        *config = format!("{start} if disabled\n{}", &rest[rest.find("    balance leastconn").unwrap()..]);
        stored.hash = crate::state::Rendering::hash(&rendered, stored.guard.as_deref());
        // Renders it again, as any change of its inputs does.
        stored.inputs.clear();
        stored.rendered = rendered.into();
    }
    world.restarts.clear();
    world
}

#[test]
fn an_existing_s3_service_gets_the_fix_for_policy_conditions_only_as_updates() {
    let mut world = s3_of_0_4();
    let released = s3_proxies(&world);
    world.must(CommandKind::RaiseFormat { to: FORMAT_6 });
    world.run_for(Millis::seconds(30));
    assert_eq!((s3_proxies(&world), world.restarts.len()), (released.clone(), 0));
    assert_eq!(world.pending_updates(), "files/s3-condition-filter (reload), files/image (outage)");
    assert!(updates::pending(&world.state).iter().all(|it| it.severity == Severity::Security));

    world.take_update("files/s3-condition-filter");
    world.run_for(Millis::seconds(30));
    assert_eq!((world.pending_updates().as_str(), world.restarts.len()), ("files/image (outage)", 0));

    let spec = world.with_update("files/image");
    let files = &spec.services[&name("files")];
    assert_eq!(files.image(), Some("muster/minio:2026-02-12-p2"));
    let new = running(FORMAT_6, json!({ "files": { "kind": "s3", "defaults": 2, "image": files.image() } }));
    assert_eq!((new.pending_updates(), s3_proxies(&new)), (String::new(), s3_proxies(&world)));
    assert_ne!(s3_proxies(&new), released);
}

#[test]
fn s3_learns_the_addresses_of_a_new_gateway_without_a_restart() {
    let files = json!({ "kind": "s3", "defaults": 2 });
    let mut world = running(FORMAT_6, json!({ "files": files }));
    let network = world.state.members.values().next().unwrap().addresses[0].network.clone();
    let mut spec = world.state.spec().unwrap().clone();
    let edge = json!({ "kind": "gateway", "networks": [network], "trusted_proxies": ["192.0.2.0/24"] });
    Arc::make_mut(&mut spec).services.insert(name("edge"), serde_json::from_value(edge).unwrap());
    world.restarts.clear();
    world.apply_spec(&spec);
    world.run_for(Millis::seconds(30));
    let addresses = |service| {
        let all = world.state.members.values().filter(|row| row.slot.service == name(service));
        all.map(|row| row.addresses[0].address).collect::<std::collections::BTreeSet<_>>()
    };
    let file = |service, path| {
        let member = world.state.members.values().find(|row| row.slot.service == name(service)).unwrap();
        let files = &member.rendering.as_ref().unwrap().rendered.files;
        files.iter().find(|file| file.path == path).unwrap().content.clone()
    };
    let (gateways, table) = (addresses("edge"), file("files", "/muster/forwarders"));
    assert!(!gateways.is_empty());
    assert!(world.restarts.iter().all(|(id, _)| world.state.members[id].slot.service == name("edge")));
    assert!(file("files-proxy", "/muster/gateways").lines().eq(gateways.iter().map(ToString::to_string)));
    assert!(gateways.iter().all(|it| table.contains(&format!("gateway {it} 192.0.2.0/24\n"))), "{table}");
    assert!(addresses("files-proxy").iter().all(|it| table.contains(&format!("proxy {it}\n"))), "{table}");
}

/// A database with a build of Muster 0.3, and a host with a security update.
pub(super) fn unpatched() -> World {
    let mut world = running(
        FORMAT_5,
        json!({ "db": { "kind": "postgres", "version": "17", "defaults": 2, "query_statistics": true } }),
    );
    let content = Content::Local { fingerprint: "sha256:a".to_owned(), architecture: "amd64".to_owned() };
    let pin = Pin { image: "muster/postgres:17".to_owned(), content };
    world.must(CommandKind::PinImage {
        service: name("db"),
        revision: muster_model::ids::Revision(1),
        replaces: None,
        pin,
    });
    assert_eq!(world.pending_updates(), "", "a build that no host has reported is not outdated");
    let (facts, at) =
        (Arc::make_mut(&mut world.state.hosts.get_mut(&host_id(1)).unwrap().facts), world.state.at);
    facts.builds.insert("a".to_owned(), Build { at, recipe: None });
    facts.packages =
        Some(HostPackages { security: 2, reboot: false, since: Some(at), listed: at, reboot_time: None });
    world
}

#[test]
fn a_backup_image_of_0_4_needs_a_rebuild() {
    let backups = json!({ "kind": "backup", "image": "muster/backup:3" });
    let db = json!({ "kind": "postgres", "version": "17", "backup": true });
    let mut world = World::for_apps(3);
    world.must(CommandKind::RaiseFormat { to: FORMAT_5 });
    world.apply_with_backups(&json!({ "db": db, "muster-backup": backups }), &json!({ "verify": "never" }));
    world.run_for(Millis::seconds(30));
    let content = Content::Local { fingerprint: "sha256:a".to_owned(), architecture: "amd64".to_owned() };
    world.must(CommandKind::PinImage {
        service: name("db-backup"),
        revision: muster_model::ids::Revision(1),
        replaces: None,
        pin: Pin { image: "muster/backup:3-postgres-17".to_owned(), content },
    });
    let is_pending = [None, Some(1)].map(|recipe| {
        let (facts, at) =
            (Arc::make_mut(&mut world.state.hosts.get_mut(&host_id(1)).unwrap().facts), world.state.at);
        facts.builds.insert("a".to_owned(), Build { at, recipe });
        world.pending_updates().contains("db-backup/backup-masks (rolling restart)")
    });
    assert_eq!(is_pending, [true, false]);
    assert!(updates::exists(&world.state, "db-backup/backup-masks"));
}

#[test]
fn packages_and_images_become_due_with_age() {
    let mut world = unpatched();
    assert_eq!(world.pending_updates(), "db/postgres-packages (rolling restart)");
    let due = [7, 2, 60].map(|days| {
        world.state.at = world.state.at.after(Millis::days(days));
        world.problems_of(ProblemType::PatchDue).len()
    });
    assert_eq!(due, [0, 1, 2]);
}

#[test]
fn a_receiver_is_tested_until_its_secret_changes() {
    let mut world = unpatched();
    let mut spec = (**world.state.spec().unwrap()).clone();
    spec.notify = serde_json::from_value(json!({ "chat": { "kind": "slack", "secret": "url" } })).unwrap();
    world.apply_spec(&Arc::new(spec));
    let is_untested = |world: &World| world.findings().contains(&"receiver-untested/chat".to_owned());
    for replaces in [0, 1] {
        world.run_for(Millis::seconds(1));
        let secret = muster_model::spec::declared_secret(&name("url"));
        world.must(CommandKind::PutSecret {
            name: secret,
            sealed: String::new(),
            replaces,
            certificate: None,
        });
        for error in [Some("503".to_owned()), None] {
            assert!(is_untested(&world));
            world.must(CommandKind::Notify(Box::new(NotifyChange::Delivery {
                receiver: name("chat"),
                done: None,
                error,
            })));
        }
        assert!(!is_untested(&world));
    }
    world.state.members.retain(|_, _| false);
    let bytes = committed(&fixture("state-5-patching.json"), || encode_state(&world.state));
    let state = decode_state(&bytes).unwrap();
    assert!(
        encode_state(&state) == bytes
            && state.notifications.accepted.len() == 1
            && state.hosts[&host_id(1)].facts.packages.is_some()
    );
}

#[test]
fn a_single_copy_without_a_backup_is_found() {
    let apps = json!({
        "web": { "kind": "app", "image": "web:1", "replicas": 3 },
        "wiki": { "kind": "app", "image": "wiki:1", "volumes": [{ "name": "data", "path": "/data" }] },
    });
    let mut found = running(FORMAT_5, apps).findings();
    found.retain(|finding| !finding.ends_with("/demo"));
    assert_eq!(found, ["host-loss/wiki", "no-backup/wiki"]);
}

#[test]
fn a_bundle_has_neither_stored_nor_literal_secrets_nor_log_lines() {
    let world = running(
        FORMAT_5,
        json!({ "web": { "kind": "app", "image": "web:1", "env": { "COLOR": "planted-1" } } }),
    );
    let mut view = status(&world.state);
    let member = &mut view.services[0].members[0];
    member.detail = "the probe got planted-1 and planted-2".to_owned();
    member.failure = serde_json::from_value(json!({ "cause": "not_ready", "log": ["planted-3"] })).unwrap();
    let text = bundle::documents(&world.state, &view, &["planted-2\n"]).to_string();
    assert!(
        !text.contains("planted")
            && ["the probe got", "not_ready", "web:1"].iter().all(|it| text.contains(it)),
        "{text}"
    );
}
