//! The settings for ordinary images, their short forms, and shared volumes.

use std::collections::BTreeMap;

use muster_model::plan::{ImageUser, Rendered, UserIds};
use serde_json::{Value, json};

use super::App;
use crate::golden::{Scene, compare, name, peer, platform, problems, refused, spec};
use crate::kind::Configurable;

const OWNER: (&str, &str) = ("owner", r#"{"kind":"app","image":"a:1","volumes":["media:/media"]}"#);

fn app(mut settings: Value) -> String {
    (settings["kind"], settings["image"]) = ("app".into(), "a:1".into());
    settings.to_string()
}

/// Renders an app on the host of the first member of the services that it reads.
fn rendered(settings: Value) -> Rendered {
    let json = app(settings);
    assert_eq!(problems(&json, &[OWNER]), [], "{json}");
    let scene = Scene {
        platform: platform(&[("it", &json), OWNER]),
        service: name("it"),
        spec: spec(&json),
        peers: vec![peer(1, 30, 22)],
        children: BTreeMap::new(),
        owner: None,
        joins_existing: false,
    };
    scene.render(0)
}

fn relaxed() -> Value {
    json!({
        "user": "image", "read_only": false, "cap_add": ["setuid", "CAP_CHOWN"], "init": true,
        "tmpfs": ["/var/cache/nginx", { "path": "/scratch", "size": "128MiB" }],
        "entrypoint": ["/cron.sh"], "working_dir": "/srv", "shm_size": "256MiB",
        "ulimits": { "nofile": { "soft": 1024, "hard": 65_536 }, "memlock": -1 },
        "volumes": [
            { "name": "html", "path": "/var/www/html", "nocopy": false },
            { "name": "media", "path": "/media", "from": "owner", "read_only": true }
        ]
    })
}

#[test]
fn every_relaxation_is_rendered_and_is_a_line_of_the_plan() {
    compare("app/relaxed", &rendered(relaxed()));
    let lines = App.relaxations(&spec(&app(relaxed())));
    let fields: Vec<&str> = lines.iter().filter_map(|line| line.split(['`', ':']).nth(1)).collect();
    let expected = "user read_only cap_add tmpfs entrypoint working_dir shm_size ulimits nocopy from";
    assert_eq!(fields.join(" "), expected);
    let defaults = json!({ "user": 10_001, "read_only": true, "init": false, "cap_add": [], "ulimits": {} });
    assert_eq!(App.relaxations(&spec(&app(defaults.clone()))), Vec::<String>::new());
    assert_eq!(rendered(defaults), rendered(json!({})));
}

#[test]
fn a_short_form_renders_as_its_long_form() {
    let public = |address: &str| json!([{ "port": 8080, "audience": "public", "publish": address }]);
    for (key, short, long) in [
        (
            "command",
            json!("sh -c 'a && echo $HOME' x\\ y a#b"),
            json!(["sh", "-c", "a && echo $HOME", "x y", "a#b"]),
        ),
        ("entrypoint", json!(""), json!([])),
        (
            "probe",
            json!({ "exec": { "argv": "test -f /up" } }),
            json!({ "exec": { "argv": ["test", "-f", "/up"] } }),
        ),
        (
            "ports",
            json!([80, "81", "80/udp"]),
            json!([{ "port": 80 }, { "port": 81 }, { "port": 80, "protocol": "udp" }]),
        ),
        ("ports", json!(["80:8080"]), public("0.0.0.0:80")),
        ("ports", json!(["127.0.0.1:80:8080/tcp"]), public("127.0.0.1:80")),
        ("ports", json!(["[::1]:80:8080"]), public("[::1]:80")),
        ("uses", json!(["owner"]), json!([{ "service": "owner" }])),
        ("volumes", json!(["data:/var/lib/x/:rw"]), json!([{ "name": "data", "path": "/var/lib/x" }])),
        ("tmpfs", json!(["/x:rw,noexec,size=8MiB"]), json!([{ "path": "/x", "size": "8MiB" }])),
        ("ulimits", json!({ "nproc": 512 }), json!({ "nproc": { "soft": 512, "hard": 512 } })),
    ] {
        assert_eq!(rendered(json!({ key: short })), rendered(json!({ key: long })), "{short}");
    }
}

#[test]
fn a_user_is_given_by_ids_or_is_looked_up_in_the_image() {
    for (user, uid, gid) in
        [(json!("root"), 0, 0), (json!(0), 0, 0), (json!("33"), 33, 33), (json!("1000:root"), 1000, 0)]
    {
        let rendered = rendered(json!({ "user": user }));
        assert_eq!((rendered.user, rendered.options.user), (UserIds { uid, gid }, None), "{user}");
    }
    for user in ["www-data", "git:git", "1000:staff"] {
        assert_eq!(rendered(json!({ "user": user })).options.user, Some(ImageUser::Named(user.to_owned())));
    }
}

#[test]
fn a_port_that_is_published_beyond_loopback_is_a_line_of_the_plan() {
    let ports = spec(&app(json!({ "ports": [81, "127.0.0.1:82:82", "53:5353/udp"] })));
    assert_eq!(App.published_ports(&ports), ["0.0.0.0:53 of its hosts -> port 5353/udp"]);
}

#[test]
fn a_port_that_a_route_names_is_open_once() {
    let routes = json!([{ "host": "a.example", "port": 80 }, { "host": "b.example", "port": 81 }, { "host": "c.example", "port": 81 }]);
    assert_eq!(
        rendered(json!({ "ports": [80], "routes": routes })).ports,
        rendered(json!({ "ports": [80, 81] })).ports
    );
}

#[test]
fn wrong_container_settings_are_refused_at_their_field() {
    for (settings, path) in [
        (json!({ "command": "migrate && serve" }), "command"),
        (json!({ "command": "serve > /log" }), "command"),
        (json!({ "command": "serve --port $PORT" }), "command"),
        (json!({ "command": "serve # comment" }), "command"),
        (json!({ "command": "serve 'open" }), "command"),
        (json!({ "probe": { "exec": { "argv": "check || exit 1" } } }), "probe.exec.argv"),
        (json!({ "probe": { "exec": { "argv": "" } } }), "probe.exec.argv"),
        (json!({ "entrypoint": { "a": 1 } }), "entrypoint"),
        (json!({ "user": "a:b:c" }), "user"),
        (json!({ "user": "" }), "user"),
        (json!({ "user": 2_147_483_648_u64 }), "user"),
        (json!({ "cap_add": ["CHOWN", "SYS_ADMIN"] }), "cap_add.1"),
        (json!({ "cap_add": ["ALL"] }), "cap_add.0"),
        (json!({ "tmpfs": ["/x:exec"] }), "tmpfs.0"),
        (json!({ "tmpfs": ["/muster"] }), "tmpfs.0"),
        (json!({ "tmpfs": [{ "path": "/x", "size": 0 }] }), "tmpfs.0.size"),
        (json!({ "tmpfs": ["/x"], "volumes": ["data:/x"] }), "tmpfs.0"),
        (json!({ "working_dir": "srv" }), "working_dir"),
        (json!({ "shm_size": "65GiB" }), "shm_size"),
        (json!({ "ulimits": { "nofile": -1 } }), "ulimits.nofile"),
        (json!({ "ulimits": { "nproc": { "soft": -1, "hard": 5 } } }), "ulimits.nproc"),
        (json!({ "ulimits": { "nproc": { "soft": 5 } } }), "ulimits.nproc"),
        (json!({ "ulimits": { "rtprio": 99 } }), "ulimits.rtprio"),
        (json!({ "ports": ["8000-8010"] }), "ports.0"),
        (json!({ "ports": ["127.0.0.1::80"] }), "ports.0"),
        (json!({ "ports": ["70000:80"] }), "ports.0"),
        (json!({ "ports": ["80/sctp"] }), "ports.0"),
        (json!({ "volumes": ["/data"] }), "volumes.0"),
        (json!({ "volumes": ["data:/data:ro"] }), "volumes.0"),
        (json!({ "volumes": ["data:/data:z"] }), "volumes.0"),
    ] {
        refused(&app(settings), path);
    }
}

#[test]
fn access_to_the_host_is_refused_with_the_reason() {
    for (settings, words) in [
        (json!({ "privileged": true }), "controls its host"),
        (json!({ "network_mode": "host" }), "bypasses"),
        (json!({ "devices": ["/dev/dri"] }), "host devices"),
        (json!({ "volumes": ["/var/run/docker.sock:/var/run/docker.sock:ro"] }), "Docker socket"),
        (json!({ "volumes": ["./data:/data"] }), "host paths"),
    ] {
        let found = problems(&app(settings), &[]);
        assert!(matches!(&found[..], [one] if one.message.contains(words)), "{found:?}");
    }
}

#[test]
fn a_shared_volume_has_one_owner_with_one_replica() {
    let from = |volume: &str, owner: &str| json!({ "name": volume, "path": "/shared", "from": owner });
    let twice = app(json!({ "replicas": 2, "volumes": ["media:/media"] }));
    let back = app(json!({ "volumes": ["media:/media", from("own", "it")] }));
    let others = [OWNER, ("twice", &twice), ("back", &back), ("db", r#"{"kind":"postgres"}"#)];
    for (settings, path) in [
        (json!({ "volumes": [from("media", "nobody")] }), "volumes.0.from"),
        (json!({ "volumes": [from("data", "db")] }), "volumes.0.from"),
        (json!({ "volumes": [from("media", "it")] }), "volumes.0.from"),
        (json!({ "volumes": [from("other", "owner")] }), "volumes.0.name"),
        (json!({ "volumes": [from("own", "back")] }), "volumes.0.name"),
        (json!({ "volumes": [from("media", "twice")] }), "volumes.0.from"),
        (json!({ "volumes": ["own:/own", from("media", "back")] }), "volumes.1.from"),
        (json!({ "volumes": [from("media", "owner")], "replicas": 2 }), "replicas"),
    ] {
        let found = problems(&app(settings.clone()), &others);
        assert_eq!(
            found.iter().map(|problem| problem.path.as_str()).collect::<Vec<_>>(),
            [path],
            "{settings}"
        );
    }
}

#[test]
fn only_own_volumes_keep_the_user_from_changing() {
    let change = |volume: &Value, from: &str, to: &str| {
        let with = |user: &str| spec(&app(json!({ "user": user, "volumes": [volume] })));
        App.may_become(&name("it"), &with(from), &with(to)).is_ok()
    };
    let own = json!("data:/data");
    assert!(change(&own, "root", "0:0"));
    assert!(
        !change(&own, "10001", "image") && !change(&own, "git", "www-data") && !change(&own, "1:1", "1:2")
    );
    assert!(change(&json!({ "name": "media", "path": "/media", "from": "owner" }), "10001", "root"));
}

#[test]
fn after_an_entrypoint_a_command_can_be_a_script() {
    let script = json!(["shop migrate\nexec shop serve"]);
    for (entrypoint, valid) in
        [(json!(["sh", "-c"]), true), (json!("sh -c"), true), (json!([]), false), (json!(""), false)]
    {
        let own = json!({ "entrypoint": entrypoint, "command": script });
        let job =
            json!({ "entrypoint": entrypoint, "jobs": { "seed": { "run": "manual", "command": script } } });
        for json in [own, job].map(app) {
            assert_eq!(problems(&json, &[]).is_empty(), valid, "{json}");
        }
    }
}
