//! Routes on a platform in memory: backends, secrets that are unset or invalid, and the schedule of ACME requests.

use std::sync::Arc;

use muster_model::spec::declared_secret;
use muster_model::time::{Millis, Timestamp};
use serde_json::{Value, json};

use super::{World, all_ready, name};
use crate::describe::routes::details;
use crate::plan::certificates::gateway::{self as needs, Job, Work};
use crate::plan::{published, routing, secret_names};
use crate::state::command::CommandKind;
use crate::state::{CertificateNote, RouteSecretChange};

const HOUR: Millis = Millis(3_600_000);

fn apply(world: &mut World, routes: &Value) {
    let services = json!({
        "edge": { "kind": "gateway", "replicas": 2, "acme": { "directory": "https://ca.test/dir" } },
        "web": { "kind": "app", "image": "web:1", "replicas": 2, "routes": routes },
    });
    let secrets = json!({ "staff": { "external": true } });
    let spec = json!({ "muster": 1, "platform": "demo", "secrets": secrets, "services": services });
    world.apply_spec(&Arc::new(serde_json::from_value(spec).unwrap()));
    settle(world);
}

fn settle(world: &mut World) {
    for _ in 0..5 {
        world.lead();
        world.agents();
    }
    world.run_until("all are ready", all_ready);
}

fn platform(routes: &Value) -> World {
    let mut world = World::new(3);
    world.must(CommandKind::RaiseFormat { to: 3 });
    apply(&mut world, routes);
    world
}

fn change(world: &mut World, secret: &str, change: RouteSecretChange) -> bool {
    let done =
        world.propose(CommandKind::RouteSecret { name: secret.to_owned(), change: Box::new(change) }).is_ok();
    settle(world);
    done
}

fn succeed(world: &mut World, job: &Job, certificate: Option<CertificateNote>) {
    let (source, label) = (job.source.clone(), "Test CA".to_owned());
    assert!(change(
        world,
        &job.secret,
        RouteSecretChange::Store { sealed: "x".to_owned(), certificate, source, label }
    ));
}

fn fail(world: &mut World, job: &Job, retry_after: Option<Millis>) -> Option<Timestamp> {
    let failure = needs::failed(&world.state, job, "it failed", retry_after, world.now);
    assert!(change(world, &job.secret, RouteSecretChange::Fail(failure.clone())));
    failure.retry
}

fn status(world: &World) -> String {
    details(&world.state, &name("web"), world.now).join("\n")
}

#[test]
fn changing_routes_restarts_nothing_and_a_lost_host_is_no_backend() {
    let mut world = platform(&json!([{ "host": "a.test", "port": 80 }]));
    let restarts = world.restarts.len();
    apply(
        &mut world,
        &json!([{ "host": "b.test", "port": 81 }, { "host": "a.test", "port": 80, "path": "/x" }]),
    );
    assert_eq!(world.restarts.len(), restarts);
    assert!(status(&world).contains("route https://b.test -> web:81: 2 backends"), "{}", status(&world));

    let (_, lost) = world.state.members_of(&name("web"))[&1];
    let address = lost.addresses[0].address;
    world.down((1..=3).find(|number| super::host_id(*number) == lost.host).unwrap());
    let routing = routing::of(&world.state, &name("edge"), &world.state.services[&name("edge")].spec);
    let servers = &routing.routes[0].upstream.servers;
    assert!(servers.len() == 1 && *servers[0].ip() != address, "{servers:?}");
}

#[test]
fn an_unset_or_invalid_secret_disables_only_its_route() {
    let admin =
        json!({ "host": "a.test", "port": 80, "path": "/admin", "basic_auth": { "secret": "staff" } });
    let mut world = platform(&json!([{ "host": "a.test", "port": 80 }, admin]));
    assert!(status(&world).contains("a.test -> web:80: 2 backends"), "{}", status(&world));
    assert!(world.shown_notices()[0].contains("run `muster secret set staff`"));

    let set = |world: &mut World, replaces| {
        let name = declared_secret(&name("staff"));
        world.must(CommandKind::PutSecret { name, sealed: "x".to_owned(), replaces, certificate: None });
        needs::copies(&world.state).remove(0)
    };
    let job = set(&mut world, 0);
    succeed(&mut world, &job, None);
    assert!(status(&world).contains("/admin -> web:80: 2 backends"));
    assert!(!change(&mut world, &job.secret, RouteSecretChange::Remove), "the gateways' files refer to it");

    let job = set(&mut world, 1);
    assert_eq!(fail(&mut world, &job, None), None);
    assert!(status(&world).contains("/admin -> web:80: disabled: secret `staff` is invalid: it failed"));
    assert_eq!(needs::copies(&world.state), []);
    for host in world.state.hosts.keys() {
        let names = secret_names(&published(&world.state, host).unwrap());
        assert!(names.iter().all(|secret| !secret.contains("staff")), "{names:?}");
    }
}

#[test]
fn acme_backs_off_renews_and_keeps_an_unused_certificate() {
    let mut world = platform(&json!([]));
    assert_eq!(needs::acme_jobs(&world.state, world.now), []);
    apply(&mut world, &json!([{ "host": "a.test", "port": 80 }]));
    let register = needs::acme_jobs(&world.state, world.now).remove(0);
    assert!(matches!(register.work, Work::Register(_)));
    succeed(&mut world, &register, None);

    let order = needs::acme_jobs(&world.state, world.now).remove(0);
    let (end, mut attempts) = (world.now.after(HOUR), 0);
    while world.now < end {
        let retry = fail(&mut world, &order, None).unwrap();
        assert_eq!(needs::acme_jobs(&world.state, Timestamp(retry.0 - 1)), []);
        (world.now, attempts) = (retry, attempts + 1);
    }
    assert_eq!(attempts, 5);
    assert!(world.shown_notices()[0].contains("ACME failed: it failed"));
    let (day, before) = (Millis(24 * HOUR.0), world.now);
    assert_eq!(fail(&mut world, &order, Some(day)), Some(before.after(day)));

    let (renew, expires) = (world.now.after(Millis(60 * day.0)), world.now.after(Millis(90 * day.0)));
    succeed(
        &mut world,
        &order,
        Some(CertificateNote { names: Default::default(), renew, expires, ca: String::new() }),
    );
    assert!(status(&world).contains("certificate for a.test: issued by Test CA, expires in "));
    assert_eq!(needs::acme_jobs(&world.state, world.now), []);
    assert_eq!(needs::acme_jobs(&world.state, renew), std::slice::from_ref(&order));
    let expiry_notices = |now| {
        super::health::status_at(&world.state, now)
            .notices
            .iter()
            .filter(|line| line.contains("expires in"))
            .count()
    };
    assert_eq!((expiry_notices(renew), expiry_notices(Timestamp(expires.0 - day.0))), (0, 1));

    apply(&mut world, &json!([]));
    assert_eq!(needs::unused(&world.state, world.now), [""; 0]);
    assert_eq!(needs::unused(&world.state, expires), [order.secret]);
}
