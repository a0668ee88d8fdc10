//! Validation and rendering of `parameters` and of the rights of users.

use muster_model::plan::Rendered;
use serde_json::{Value, json};

use crate::golden::{alone, compare, name, peer, problems, refused, spec};
use crate::kind::tls::Tls;
use crate::kind::{Configurable, Kind};
use crate::redis::Redis;

/// A replicated Redis 8 with `defaults: 2`, and these settings.
fn with(more: &Value) -> String {
    let mut all =
        json!({ "kind": "redis", "network": "dbnet", "mode": "replicated", "version": "8.0", "defaults": 2 });
    all.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    all.to_string()
}

fn render(more: &Value) -> Rendered {
    let json = with(more);
    assert_eq!(problems(&json, &[]), []);
    alone(&json, vec![peer(1, 1, 17), peer(2, 2, 33)]).render(0)
}

fn file(more: &Value, path: &str) -> String {
    render(more).files.into_iter().find(|file| file.path == path).unwrap().content
}

fn rules(user: &Value) -> String {
    let acl = file(&json!({ "users": [user] }), "/muster/users.acl");
    acl.lines().last().unwrap().split_once("} ").unwrap().1.to_owned()
}

#[test]
fn redis_8_is_rendered_as_the_golden_files_say() {
    let more = json!({
        "parameters": { "notify-keyspace-events": "Ex", "client-output-buffer-limit": "pubsub 16mb 4MiB 30", "lazyfree-lazy-expire": true },
        "users": [{ "name": "app", "commands": ["flushdb"] }, { "name": "reports", "read_only": true, "keys": ["report:*"], "channels": [] }],
    });
    compare("redis/replicated-8", &render(&more));
}

#[test]
fn a_cluster_of_redis_8_has_tls() {
    let tls = |more: Value| Redis.policy(&spec(&with(&more))).tls;
    assert_eq!(tls(json!({ "mode": "cluster" })), Tls::Optional);
    assert_eq!(tls(json!({ "mode": "cluster", "image": "team/redis:stable" })), Tls::Optional);
    assert_eq!(tls(json!({ "mode": "cluster", "version": "7.0" })), Tls::None);
}

#[test]
fn live_parameters_need_no_restart_and_return_to_their_defaults() {
    let hash = |parameters: Value| render(&json!({ "parameters": parameters })).container_hash();
    assert_eq!(hash(json!({})), hash(json!({ "notify-keyspace-events": "KEA", "maxclients": 500 })));
    assert_ne!(hash(json!({})), hash(json!({ "io-threads": 2 })));
    let defaults = file(&json!({}), "/muster/parameters.conf");
    for (name, ..) in super::parameter_names::LIVE {
        assert!(defaults.lines().any(|line| line.starts_with(&format!("{name} \""))), "{name}");
    }
}

#[test]
fn buffers_and_timeouts_grow_with_the_memory() {
    let value = |memory: &str, name: &str| -> String {
        let text = file(&json!({ "resources": { "memory": memory } }), "/muster/parameters.conf");
        text.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().replace('"', "")
    };
    let mib = |memory: &str, name: &str| value(memory, name).parse::<u64>().unwrap() >> 20;
    assert_eq!((mib("256MiB", "maxmemory-clients"), mib("16GiB", "maxmemory-clients")), (40, 2_621));
    assert_eq!((mib("256MiB", "repl-backlog-size"), mib("16GiB", "repl-backlog-size")), (9, 614));
    assert_eq!([value("256MiB", "repl-timeout"), value("16GiB", "repl-timeout")], ["30", "165"]);
}

#[test]
fn wrong_parameters_are_refused() {
    for (name, value) in [
        ("masterauth", json!("x")),
        ("slaveof", json!("no one")),
        ("appendonly", json!(false)),
        ("appendfsync", json!("no")),
        ("maxmemory-policy", json!("allkeys-lru")),
        ("cluster-enabled", json!(true)),
        ("loadmodule", json!("/a.so")),
        ("maxclient", json!(500)),
        ("maxclients", json!(5)),
        ("maxclients", json!([500])),
        ("Timeout", json!(5)),
        ("timeout", json!("5\nport 1")),
        ("busy-reply-threshold", json!(60_000)),
        ("notify-keyspace-events", json!("x")),
        ("notify-keyspace-events", json!("EQ")),
        ("maxmemory-clients", json!("101%")),
        ("repl-backlog-size", json!("99999999999gb")),
        ("client-output-buffer-limit", json!("pubsub 1mb 1mb")),
        ("client-output-buffer-limit", json!("master 0 0 0")),
    ] {
        refused(&with(&json!({ "parameters": { name: value } })), &format!("parameters.{name}"));
    }
    refused(&with(&json!({ "defaults": 1, "parameters": { "timeout": 60 } })), "parameters");
    let newer = json!({ "version": "7.0", "parameters": { "set-max-listpack-entries": 64 } });
    refused(&with(&newer), "parameters.set-max-listpack-entries");
    for name in ["databases", "busy-reply-threshold"] {
        let value = if name == "databases" { 32 } else { 5_000 };
        refused(
            &with(&json!({ "mode": "cluster", "parameters": { name: value } })),
            &format!("parameters.{name}"),
        );
    }
}

#[test]
fn the_server_of_an_own_image_checks_other_parameters_which_stay_text() {
    let own = |parameters: Value| json!({ "image": "team/redis:stable", "parameters": parameters });
    let parameters =
        json!({ "search-on-timeout": "a\" \\ @PORT@", "loadmodule": ["/m/a.so X 1", "/m/b.so"] });
    let config = file(&own(parameters), "/muster/redis.conf");
    let end = "loadmodule \"/m/a.so\" \"X\" \"1\"\nloadmodule \"/m/b.so\"\nsearch-on-timeout \"a\\\" \\\\ @PORT@\"\n";
    assert!(config.ends_with(end), "{config}");
    refused(&with(&own(json!({ "include": "/x" }))), "parameters.include");
    refused(&with(&own(json!({ "other": "${secret:cache/admin}" }))), "parameters.other");
}

#[test]
fn databases_can_only_be_added() {
    let count = |count: u32| spec(&with(&json!({ "parameters": { "databases": count } })));
    assert!(Redis.may_become(&name("cache"), &count(16), &count(32)).is_ok());
    let fewer = Redis.may_become(&name("cache"), &count(32), &spec(&with(&json!({}))));
    assert_eq!(fewer.unwrap_err().path, "parameters.databases");
}

#[test]
fn rights_become_acl_rules() {
    assert!(
        rules(&json!({ "name": "a", "commands": ["FLUSHDB", "CLIENT KILL"] }))
            .ends_with(" +flushdb +client|kill")
    );
    let narrow = rules(&json!({ "name": "a", "keys": ["a:*", "{b}?"], "channels": ["news"] }));
    assert!(narrow.starts_with("~a:* ~{b}? resetchannels &news +@all "), "{narrow}");
    assert!(narrow.contains(" -function|load "), "{narrow}");
    assert!(rules(&json!({ "name": "a", "keys": ["*", "a"] })).starts_with("~* &* "));
    let reader = rules(&json!({ "name": "a", "read_only": true, "commands": ["publish"] }));
    assert!(reader.ends_with(" -@write -publish -spublish +sort_ro +publish"), "{reader}");
    assert_eq!(
        problems(&with(&json!({ "defaults": 1, "users": [{ "name": "a", "commands": ["flushdb"] }] })), &[]),
        []
    );
}

#[test]
fn commands_that_endanger_the_service_are_never_granted() {
    let dangerous = [
        "config|get",
        "CONFIG SET",
        "config",
        "acl|list",
        "replicaof",
        "client",
        "client|pause",
        "cluster|reset",
        "debug",
        "sync",
    ];
    let malformed = ["@all", "+flushdb", "get\nuser", "get >x y", ""];
    for image in ["muster/redis:8.0", "team/redis:stable"] {
        for command in dangerous.into_iter().chain(malformed) {
            let more = json!({ "image": image, "users": [{ "name": "a", "commands": ["get", command] }] });
            refused(&with(&more), "users.0.commands.1");
        }
    }
    refused(
        &with(&json!({ "version": "7.0", "users": [{ "name": "a", "commands": ["hexpire"] }] })),
        "users.0.commands.0",
    );
    assert_eq!(
        problems(
            &with(
                &json!({ "image": "team/redis:stable", "users": [{ "name": "a", "commands": ["ft.dropindex"] }] })
            ),
            &[]
        ),
        []
    );
    for pattern in ["", "a +@all", "a\"", "(a", "${secret:cache/admin}"] {
        refused(&with(&json!({ "users": [{ "name": "a", "keys": [pattern] }] })), "users.0.keys.0");
    }
}

#[test]
fn the_default_user_is_ordinary_if_declared_and_otherwise_only_loads_data() {
    assert_eq!(rules(&json!({ "name": "default" })), rules(&json!({ "name": "app" })));
    for mode in ["single", "replicated", "cluster"] {
        let [on, off] = ["default", "app"].map(|user| json!({ "mode": mode, "users": [{ "name": user }] }));
        let acl = file(&on, "/muster/users.acl");
        assert!(acl.contains("user default on >${secret:") && !acl.contains(" off"), "{acl}");
        assert!(file(&off, "/muster/users.acl").starts_with("user default off ~* +@write +select\n"));
        assert_eq!(render(&on).container_hash(), render(&off).container_hash());
    }
}
