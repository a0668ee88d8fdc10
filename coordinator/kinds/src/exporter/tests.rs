//! What is shared by the exporters of all kinds.

use crate::kind::Provider;
use std::collections::BTreeMap;

use muster_model::plan::{OnChange, Rendered};
use muster_model::view::HealthWord;
use serde_json::json;

use super::{AGAIN, Exporter, Settings};
use crate::golden::{
    Scene, alone, child_of, compare, databases, exporters_of, facts, locks, member, name, owner_of, peer,
    problems, refused, relays_of, running, spec,
};
use crate::kind;
use crate::kind::{Kind, Peer};

const OWN: &str = r#"{"kind":"exporter","network":"dbnet","readers":"monnet","port":9187,"slots":[3,5]}"#;

#[test]
fn it_does_not_stand_alone() {
    refused(OWN, "kind");
}

#[test]
fn it_has_its_owners_slots_and_is_probed_in_the_scrapers_network() {
    let layout = Exporter.layout(&name("it-metrics"), &spec(OWN));
    assert_eq!((layout.slots, layout.indexes()), (2, vec![3, 5]));
    assert_eq!(layout.networks, [name("monnet"), name("dbnet")]);
    let one = spec(r#"{"kind":"exporter","network":"monnet","readers":"monnet","slots":[1]}"#);
    assert_eq!(Exporter.layout(&name("it-metrics"), &one).networks, [name("monnet")]);
}

#[test]
fn all_of_them_gone_is_no_more_than_degraded_and_stops_nothing() {
    let (it, spec) = (name("it-metrics"), spec(OWN));
    let health = |first, second| {
        let service = facts(&it, &spec, vec![member(1, "", first), member(2, "", second)]);
        assert!(Exporter.survivability(&service).stops_reads.is_empty());
        Exporter.health(&service).word
    };
    assert_eq!(health(true, true), HealthWord::Healthy);
    assert_eq!(health(true, false), HealthWord::Degraded);
    assert_eq!(health(false, false), HealthWord::Degraded);
    // The agents report a missing image.
    let none = |missing| {
        let unmade = |slot| crate::kind::MemberFacts { seen: None, missing, ..member(slot, "", false) };
        Exporter.health(&facts(&it, &spec, vec![unmade(1), unmade(2)]))
    };
    assert_eq!((none(false).word, none(true).word), (HealthWord::Unknown, HealthWord::Degraded));
    assert_eq!(none(true).reasons[0].codes().last(), Some("container-not-created"));
    // The previous containers keep serving.
    let kept = |slot| crate::kind::MemberFacts { seen: None, kept: true, ..member(slot, "", false) };
    let health = crate::kind::parts::stateless_health(&facts(&it, &spec, vec![kept(1), kept(2)]));
    assert_eq!(health.word, HealthWord::Degraded);
    assert_eq!(health.reasons[0].codes().last(), Some("new-container-not-created"));
}

#[test]
fn it_is_ready_when_it_answers() {
    let seen = |ok| Exporter.interpret(&spec(OWN), &running("x", 1, 1, &[("alive", ok, json!(""))]));
    assert!(seen(true).ready);
    assert!(!seen(false).ready);
}

/// The kinds with exporters, in each mode that numbers its slots differently.
const WATCHED: [&str; 6] = [
    r#"{"kind":"postgres","members":5,"metrics":true}"#,
    r#"{"kind":"mariadb","metrics":true}"#,
    r#"{"kind":"mariadb","mode":"single","metrics":true}"#,
    r#"{"kind":"redis","network":"dbnet","metrics":true}"#,
    r#"{"kind":"redis","network":"dbnet","mode":"replicated","replicas":2,"metrics":true}"#,
    r#"{"kind":"redis","network":"dbnet","mode":"single","metrics":true}"#,
];

#[test]
fn each_member_has_an_exporter_only_if_metrics_are_enabled() {
    for json in WATCHED {
        assert_eq!(problems(json, &[]), [], "{json}");
        let service = spec(json);
        let owner = kind(service.kind.as_str()).unwrap();
        let find = |json: &str| {
            let children = owner.children(&name("it"), &spec(json));
            children.into_iter().find(|child| child.role.as_str() == "metrics")
        };
        let child = find(json).unwrap();
        let wanted = owner.layout(&name("it"), &service).indexes();
        assert_eq!(Exporter.layout(&name("it-metrics"), &child.spec).indexes(), wanted, "{json}");
        let secrets = |json: &str| owner.secrets(&name("it"), &spec(json));
        assert!(secrets(json).iter().any(|need| need.name == "it/metrics"), "{json}");
        let without = json.replace(",\"metrics\":true", "");
        assert!(find(&without).is_none() && secrets(&without).len() + 1 == secrets(json).len(), "{json}");
        assert!(
            owner
                .require_rotation()
                .unwrap()
                .rotation(&service, "metrics")
                .is_ok_and(|rotation| !rotation.stops),
            "{json}"
        );
    }
}

fn six() -> Vec<crate::kind::Peer> {
    let slots = [(11, 17), (12, 33), (21, 49), (22, 18), (31, 34), (32, 50)];
    slots.map(|(slot, last)| peer(slot, slot.into(), last)).to_vec()
}

fn content(scene: &Scene, path: &str) -> String {
    let rendered = scene.render(0);
    rendered.files.iter().find(|file| file.path == path).unwrap().content.clone()
}

#[test]
fn they_are_rendered_as_the_golden_files_say_and_touch_no_member() {
    let redis = alone(WATCHED[3], six());
    let before = alone(r#"{"kind":"redis","network":"dbnet"}"#, six()).render(0);
    assert_eq!(before.container_hash(), redis.render(0).container_hash());
    let line = "user muster-metrics on >${secret:bus/metrics} resetchannels -@all +ping";
    let users = content(&redis, "/muster/users.acl");
    let own = users.lines().find(|found| found.starts_with(line)).unwrap_or_else(|| panic!("{users}"));
    assert!(!own.contains("config") && !own.contains('~'), "{own}");
    compare("exporter/redis", &exporters_of(redis).render(5));
    let mariadb = owner_of(WATCHED[1]);
    let before = owner_of(r#"{"kind":"mariadb"}"#).render(0);
    assert_eq!(before.container_hash(), mariadb.render(0).container_hash());
    assert!(content(&mariadb, "/muster/member.json").contains("\"metrics\": true"));
    assert_eq!(content(&mariadb, "/muster/secrets/metrics"), "${secret:orders/metrics}");
    compare("exporter/mariadb", &exporters_of(mariadb).render(0));
}

#[test]
fn a_new_ca_restarts_exporters_that_use_tls() {
    let owner = owner_of(r#"{"kind":"mariadb","metrics":true,"tls":"required"}"#);
    let files = exporters_of(owner).render(0).files;
    let ca = files.iter().find(|file| file.path == "/muster/ca.pem").expect("whom it trusts");
    assert!(files.iter().any(|file| file.content.contains("ssl-ca=/muster/ca.pem\n")), "{files:?}");
    assert_eq!(ca.on_change, OnChange::Reload(AGAIN.to_owned()));
}

/// Services with their own metrics endpoints, and the endpoints that their relays forward.
const RELAYED: [(&str, &[&str]); 6] = [
    (WATCHED[0], &["patroni it", "etcd it-etcd", "haproxy it-proxy"]),
    (r#"{"kind":"postgres","mode":"single","metrics":true}"#, &["patroni it", "etcd it-etcd"]),
    (WATCHED[1], &["haproxy it-proxy"]),
    (WATCHED[4], &["haproxy it-proxy"]),
    (r#"{"kind":"s3","metrics":true}"#, &["s3 it", "s3-cluster it", "haproxy it-proxy"]),
    (r#"{"kind":"s3","mode":"single","metrics":true}"#, &["s3 it", "s3-cluster it"]),
];

#[test]
fn what_members_serve_themselves_is_relayed() {
    let relay = |json: &str| {
        let service = spec(json);
        let children = kind(service.kind.as_str()).unwrap().children(&name("it"), &service);
        children.into_iter().find(|child| child.role.as_str() == "relay").map(|child| child.spec)
    };
    for (json, wanted) in RELAYED {
        let settings = Settings::read(&relay(json).unwrap(), None).0;
        let pages = settings.pages.iter().map(|page| format!("{} {}", page.engine, page.service));
        assert_eq!(pages.collect::<Vec<_>>(), wanted, "{json}");
        assert!(relay(&json.replace(",\"metrics\":true", "")).is_none(), "{json}");
    }
    // These have no proxies, or none with metrics.
    for json in [WATCHED[2], WATCHED[3], WATCHED[5]] {
        assert!(relay(json).is_none(), "{json}");
    }
    assert!(
        relay(r#"{"kind":"mariadb","metrics":true,"router":"proxysql","proxy_image":"own/proxysql:2"}"#)
            .is_none()
    );
}

#[test]
fn a_relay_hands_on_pages_and_nothing_else() {
    let rendered = relays_of(owner_of(r#"{"kind":"postgres","metrics":true}"#)).render(0);
    compare("exporter/relay", &rendered);
    let config = &rendered.files[0].content;
    // Patroni and etcd accept administrative requests on the same ports.
    let ways: Vec<_> = config.lines().filter(|line| line.contains("set-path")).collect();
    assert!(ways.len() == 8 && ways.iter().all(|line| line.trim() == "http-request set-path /metrics"));
    assert!(config.contains("default_backend none") && !config.contains("${secret"), "{config}");
}

#[test]
fn each_page_is_read_through_the_relay_on_its_members_host() {
    let scene = relays_of(owner_of(r#"{"kind":"postgres","metrics":true}"#));
    let mut served = BTreeMap::from([(name("orders"), databases()), (name("orders-etcd"), locks())]);
    let mut stray = peer(2, 8, 83);
    stray.slot = 3;
    served.insert(name("orders-proxy"), vec![peer(1, 7, 35), stray]);
    let read = |relays: &[Peer]| -> Vec<String> {
        let found = Exporter.endpoints(&scene.service, &scene.spec, relays, &served, None);
        found.into_iter().map(|end| end.url.trim_start_matches("http://172.31.50.").to_owned()).collect()
    };
    let urls = read(&scene.peers);
    assert_eq!(urls[0], "1:9290/patroni/orders/1");
    assert_eq!(urls[4], "2:9290/etcd/orders-etcd/2");
    // The first proxy is on the second host. The other proxy's host has no relay.
    assert_eq!(urls[6..], ["2:9290/haproxy/orders-proxy/1", "1:9290/haproxy/orders-proxy/3"]);
    assert_eq!(read(&scene.peers[2..])[0], "3:9290/patroni/orders/1");
    assert!(read(&[]).is_empty());
}

#[test]
fn nats_has_its_own_exporter_and_proxies_serve_metrics_if_enabled() {
    const NATS: &str = r#"{"kind":"nats","metrics":true}"#;
    let three = || vec![peer(1, 1, 17), peer(2, 2, 33), peer(3, 3, 49)];
    assert_eq!(alone(NATS, three()).render(0), alone(r#"{"kind":"nats"}"#, three()).render(0));
    compare("exporter/nats", &exporters_of(alone(NATS, three())).render(1));
    for (json, _) in RELAYED.iter().filter(|(_, pages)| pages.contains(&"haproxy it-proxy")) {
        let told = child_of(json, "proxy").render(0);
        let not = child_of(&json.replace(",\"metrics\":true", ""), "proxy").render(0);
        let tells = |rendered: &Rendered| rendered.files[0].content.contains("prometheus-exporter");
        assert_eq!((tells(&told), tells(&not)), (true, false), "{json}");
        assert_eq!(told.container_hash(), not.container_hash(), "{json}");
    }
}

#[test]
fn no_password_is_in_its_environment_or_its_arguments() {
    for json in [WATCHED[0], WATCHED[1]] {
        let rendered = exporters_of(owner_of(json)).render(0);
        let seen = format!("{:?} {:?}", rendered.env, rendered.command);
        assert!(!seen.contains("${secret"), "{seen}");
        assert!(rendered.files.iter().any(|file| file.content.contains("${secret:orders/metrics}")));
        assert!(rendered.files.iter().all(|file| file.mode == 0o400), "{:?}", rendered.files);
    }
}
