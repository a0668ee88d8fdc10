//! Single-host connections, tunnels and published ports.

use muster_model::network::Audience;

use super::claims::{apply_file, errors, file, parsed, plan_of, world};
use super::*;
use crate::describe::connection;
use crate::facts::{child_peers, peers_of};
use crate::kinds::golden::{refused, spec as service};
use crate::plan::certificates::needed_certificates;
use crate::status::tunnel;

const PUBLISH: &str =
    "tls: required, publish: {port: 6543, allow: [203.0.113.0/24, 192.0.2.7], names: [db.example.com]}";

#[test]
fn each_kind_has_a_plain_url_and_says_whether_it_uses_tls() {
    for (json, url, omits_tls) in [
        (r#""postgres""#, "postgresql://@db:5432/app?sslmode=verify-full&sslrootcert=${ca}", false),
        (r#""postgres","tls":"none""#, "postgresql://@db:5432/app?sslmode=disable", false),
        (r#""mariadb""#, "mysql://@db:3306/app", true),
        (r#""mariadb","router":"proxysql","proxy_image":"a:1""#, "mysql://@db:3306/app", false),
        (r#""redis","mode":"replicated""#, "redis://@db:6379/0", true),
        (r#""redis","mode":"single","tls":"required""#, "rediss://@db:6379/0?ssl_ca_certs=${ca}", false),
        (r#""s3""#, "http://@db:9000/app", true),
        (r#""s3","tls":"required""#, "https://@db:9000/app", false),
        (r#""nats""#, "nats://@db:4222", false),
    ] {
        let spec = service(&format!(r#"{{"kind":{json}}}"#));
        let provider = crate::kinds::kind(spec.kind.as_str()).unwrap().provider().unwrap();
        let connection = provider.connection_at(&name("db"), &spec, None, None).unwrap();
        assert_eq!(connection.part("url").unwrap(), url.replace('@', "app:${secret:db/user-app}@"));
        assert_eq!(connection.url_omits_tls(), omits_tls, "{json}");
        assert_eq!(provider.connection_at(&name("db"), &spec, Some("nobody"), None), None);
    }
}

#[test]
fn every_port_of_a_name_is_open_to_clients_on_its_targets() {
    let modes = ["postgres", "mariadb", "redis, mode: replicated", "redis, flavour: valkey", "s3"];
    let singles = ["postgres", "mariadb", "redis"].map(|kind| format!("{kind}, mode: single"));
    let with_tls = modes.into_iter().chain(singles.iter().map(String::as_str));
    let with_tls =
        with_tls.flat_map(|kind| ["none", "optional", "required"].map(|tls| format!("{kind}, tls: {tls}")));
    for kind in with_tls.chain(["nats".to_owned(), "s3, mode: single".to_owned()]) {
        let spec = Arc::new(parsed(&file(&format!("kind: {kind}"), &[])).spec);
        let world = world();
        let (state, db) = (crate::review::dry_run::trial(&world.state, &spec, world.now), name("db"));
        let provider = crate::facts::kind_of(&state.services[&db]).unwrap().provider().unwrap();
        let addresses =
            provider.addresses(&db, &spec.services[&db], &peers_of(&state, &db), &child_peers(&state, &db));
        let by_name = connection::by_name(&state, &db, None, false).unwrap().parts;
        assert_eq!(by_name["read-host"], addresses.last().unwrap().name, "{kind}");
        for address in addresses {
            assert_eq!(address.ports[0].0.to_string(), by_name["port"], "{kind}");
            let target = address.targets[0];
            let member =
                state.members.values().find(|member| member.addresses.iter().any(|a| a.address == target));
            let ports =
                &member.unwrap().rendering.as_ref().unwrap_or_else(|| panic!("{kind}")).rendered.ports;
            for (_, port) in address.ports {
                assert!(
                    ports.iter().any(|open| open.port == port && open.audience == Audience::Network),
                    "{kind}: {port}"
                );
            }
        }
    }
}

#[test]
fn a_tunnel_leads_only_to_client_ports_of_ready_proxies() {
    let mut world = World::with_postgres();
    let route =
        |world: &World, service: &str, port, read| tunnel::route(&world.state, &name(service), port, read);
    let write = route(&world, "pg-main", None, false).unwrap();
    assert_eq!((write.port, write.target_port, write.targets.len()), (5432, 5000, 2));
    assert_eq!(write.targets[0].1.to_string(), "pg-main-proxy/1");
    assert_eq!(route(&world, "pg-main", None, true).unwrap().target_port, 5001);
    assert_eq!(route(&world, "pg-main", Some(8008), false).unwrap_err().code(), "tunnel-port-undeclared");
    assert_eq!(
        route(&world, "pg-main-proxy", Some(8404), false).unwrap_err().code(),
        "tunnel-port-undeclared"
    );
    assert_eq!(route(&world, "pg-main-etcd", Some(2379), false).unwrap_err().code(), "tunnel-no-client-port");
    world.down((1..=3).find(|number| host_id(*number) == write.targets[0].2).unwrap());
    assert_eq!(route(&world, "pg-main", None, false).unwrap().targets, write.targets[1..]);
}

#[test]
fn a_port_is_published_only_with_tls_and_a_real_allow_list() {
    let with = |kind: &str, publish: &str| format!(r#"{{"kind":{kind},"publish":{{"port":5432{publish}}}}}"#);
    let (required, allow) = (r#""postgres","tls":"required""#, r#","allow":["192.0.2.7"]"#);
    for kind in [
        r#""postgres""#,
        r#""mariadb","tls":"none""#,
        r#""mariadb","router":"proxysql","proxy_image":"a:1""#,
        r#""redis","flavour":"valkey","tls":"required""#,
        r#""s3","tls":"required""#,
        r#""nats""#,
    ] {
        refused(&with(kind, allow), "publish");
    }
    refused(&with(required, ""), "publish.allow");
    refused(&with(required, r#","allow":[]"#), "publish.allow");
    for source in ["0.0.0.0/0", "192.0.2.7/24", "::1", "192.0.2.0/24 trust"] {
        refused(&with(required, &format!(r#","allow":["{source}"]"#)), "publish.allow.0");
    }
    for name in ["other", "*.example.com", "a..com", "300.1.1.1"] {
        refused(&with(required, &format!(r#"{allow},"names":["{name}"]"#)), "publish.names.0");
    }
}

#[test]
fn a_published_port_is_on_the_proxies_or_the_single_member_and_in_the_certificate() {
    for (kind, publisher, port, hosts) in [
        ("postgres", "db-proxy", 5000, 2),
        ("postgres, mode: single", "db", 5432, 1),
        ("mariadb", "db-proxy", 3306, 2),
        ("mariadb, mode: single", "db", 3306, 1),
        ("redis, mode: replicated", "db-proxy", 6381, 2),
        ("redis, mode: single", "db", 6381, 1),
    ] {
        let (world, yaml) = (world(), file(&format!("kind: {kind}, {PUBLISH}"), &[]));
        assert_eq!(errors(&yaml), []);
        let plan = serde_json::to_string(&plan_of(&world, &yaml)).unwrap();
        assert!(plan.contains("port 6543 is published on"), "{plan}");
        let state = crate::review::dry_run::trial(&world.state, &Arc::new(parsed(&yaml).spec), world.now);
        let mut found = Vec::new();
        for member in state.members.values() {
            let ports = member.rendering.iter().flat_map(|rendering| &rendering.rendered.ports);
            let published =
                ports.filter_map(|open| Some((open.port, open.publish?.port(), open.allow.len())));
            found.extend(published.map(|open| (member.slot.service.as_str(), open)));
        }
        assert_eq!(found, vec![(publisher, (port, 6543, 2)); hosts], "{kind}");
        let names = needed_certificates(&state, world.now).pop().unwrap().names;
        let outside = connection::published(&state, &name("db"), None);
        assert_eq!(outside.len(), hosts + 1, "{kind}");
        assert!(
            outside.iter().all(|one| names.contains(&one.parts["host"]) && one.parts["port"] == "6543"),
            "{names:?}"
        );
        assert!(names.contains("127.0.0.1"));
    }
}

#[test]
fn a_published_port_conflicts_with_an_app_and_needs_an_upgraded_platform() {
    let app =
        "  web: {kind: app, image: 'a:1', ports: [{port: 80, audience: public, publish: '0.0.0.0:6543'}]}\n";
    let yaml = file(&format!("kind: postgres, {PUBLISH}"), &[]);
    let both = parsed(&format!("{yaml}{app}"));
    let found = crate::placement::ports::clashes(&both.spec, &both.places);
    assert!(found[0].message.contains("`services.db.publish.port` on line 4"), "{found:?}");
    let refusals = plan_of(&World::new(3), &yaml).refusals;
    assert_eq!(refusals.iter().map(|one| one.path.as_str()).collect::<Vec<_>>(), ["services.db.publish"]);
}

#[test]
fn a_plan_says_once_that_an_app_gets_a_url_without_tls() {
    let yaml = |kind: &str| {
        file(&format!("kind: {kind}"), &["user: app"]).replace("uses:", "env: {URL: '${uses:db.url}'}, uses:")
    };
    let warns =
        |world: &World, kind| connection::plan_warnings(&world.state, &parsed(&yaml(kind)).spec).len();
    let mut world = world();
    assert_eq!(["mariadb", "mariadb, tls: none", "postgres"].map(|kind| warns(&world, kind)), [1, 0, 0]);
    apply_file(&mut world, &yaml("mariadb"));
    assert_eq!(warns(&world, "mariadb"), 0);
}
