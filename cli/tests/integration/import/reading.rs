//! Files are read as Compose reads them, and what is printed is read back unchanged.

use serde_json::json;

use super::support::{error, import, run};

#[test]
fn files_are_merged_and_variables_follow_composes_precedence() {
    let base = "\u{feff}x-common: &common\r\n  image: example/web:${TAG:-0}\r\n  init: true\r\nservices:\r\n  web:\r\n    <<: *common\r\n    \
        command: serve --old\r\n    ports: ['8080:80']\r\n    expose: [81]\r\n    env_file: [web.env, {path: gone.env, required: false}]\r\n    \
        environment: [A=base, B=base, PASSED, VERSION=1.10]\r\n    volumes: ['old:/data']\r\n";
    let more = "services:\n  web:\n    command: [serve]\n    ports: ['8443:443']\n    expose: !reset []\n    environment: {B: '${B}'}\n    \
        volumes: [{type: volume, source: new, target: /data}]\n";
    let files = [
        ("compose.yaml", base),
        ("compose.override.yaml", more),
        (".env", "TAG=2\nB=dotenv\nPASSED=dotenv\n"),
        ("other.env", "TAG=3\nB=\nPASSED=\n"),
        ("web.env", "A=file\nC=file-${TAG}\n"),
    ];
    let done = import(&files, "PASSED=shell . --memory 1g");
    assert_eq!(done.spec["platform"], "shop-1");
    assert_eq!((done.at("web/image"), done.at("web/command")), (&json!("example/web:2"), &json!(["serve"])));
    assert_eq!(
        done.at("web/env"),
        &json!({ "A": "base", "B": "dotenv", "C": "file-2", "PASSED": "shell", "VERSION": "1.10" })
    );
    assert_eq!(
        [done.at("web/ports/0/port"), done.at("web/ports/1/port"), done.at("web/ports/2")],
        [&json!(80), &json!(443), &json!(null)]
    );
    assert_eq!(done.at("web/volumes"), &json!([{ "name": "new", "path": "/data", "nocopy": false }]));
    assert_eq!(done.notes("todo"), [""; 0]);
    assert_eq!(import(&files, "compose.yaml --env-file other.env").at("web/image"), "example/web:3");
}

#[test]
fn extended_and_included_files_keep_their_own_paths() {
    let main = "include: [jobs/compose.yaml]\nservices:\n  web:\n    extends: {file: lib/base.yaml, service: base}\n    environment: {B: own}\n  \
        debug: {extends: web, profiles: [debug]}\n";
    let files = [
        ("compose.yaml", main),
        (
            "lib/base.yaml",
            "services:\n  base:\n    image: example/web\n    env_file: base.env\n    tty: true\n",
        ),
        ("lib/base.env", "A=lib\nB=lib\n"),
        ("jobs/compose.yaml", "services:\n  worker:\n    image: example/worker:${TAG}\n"),
        ("jobs/.env", "TAG=7\n"),
    ];
    let done = import(&files, "compose.yaml");
    assert_eq!(
        (done.at("web/env"), done.at("worker/image")),
        (&json!({ "A": "lib", "B": "own" }), &json!("example/worker:7"))
    );
    assert_eq!(done.notes("left-out"), ["compose.yaml:6 debug.", "lib/base.yaml:5 web.tty"]);
    assert_eq!(import(&files, "compose.yaml --profile debug").at("debug/env/B"), "own");
}

#[test]
fn missing_variables_and_files_are_reported_and_do_not_stop_the_import() {
    let file = "services:\n  web:\n    image: example/web:${TAG}\n    env_file: gone.env\n    ports: ['${PORT}:80']\n    environment:\n      \
        SITE: https://${DOMAIN:?needed}\n      SECRET_KEY: ${KEY:?needed}\n      SMTP_PASSWORD: ${SMTP:?needed}\n";
    let done = import(&[("compose.yaml", file)], "compose.yaml --memory 1g");
    assert_eq!(
        (done.at("web/image"), done.at("web/env/SITE")),
        (&json!("example/web"), &json!("https://unset-domain"))
    );
    assert_eq!(
        done.spec["secrets"],
        json!({ "secret-key": { "generate": 32 }, "smtp-password": { "external": true } })
    );
    let keys = [
        "3 web.image",
        "4 web.env_file",
        "5 web.ports[0]",
        "7 web.environment.SITE",
        "9 web.environment.SMTP_PASSWORD",
    ];
    assert_eq!(done.notes("todo"), keys.map(|key| format!("compose.yaml:{key}")));
}

#[test]
fn errors_name_the_file_the_line_and_the_fix() {
    let bomb: String = (1..30).map(|n| format!("x-{n}: &a{n} [*a{0}, *a{0}]\n", n - 1)).collect();
    let service = |rest: &str| format!("services:\n  web:\n    image: web\n    {rest}\n");
    for (file, expected) in [
        (service("ports: [http]"), "compose.yaml:4: web.ports[0]: invalid port"),
        (service("ports: 80"), "compose.yaml:4: web.ports: expected a list"),
        (service("image: again"), "compose.yaml:4: duplicate key"),
        (service("user: ${UID"), "compose.yaml:4: web.user: `${` has no closing"),
        (service("mem_limit: lots"), "compose.yaml:4: web.mem_limit: invalid value"),
        (service("depends_on: [db]"), "compose.yaml:4: web.depends_on.db: there is no service"),
        (service("depends_on: [web]"), "compose.yaml:2: web: `depends_on` is circular"),
        (service("extends: web"), "compose.yaml:4: web.extends: `extends` is circular"),
        (service("secrets: [key]"), "compose.yaml:4: web.secrets[0]: `key` is not defined"),
        (service("command: \"open"), "invalid YAML"),
        ("include: [compose.yaml]\n".to_owned(), "compose.yaml:1: include[0]: `include` is circular"),
        ("services:\n  web: {init: true}\n".to_owned(), "compose.yaml:2: web: the service has neither"),
        (String::new(), "has no services"),
        (format!("x-0: &a0 text\n{bomb}"), "expands to more than"),
        (format!("a: {}", "[".repeat(100)), "compose.yaml:1: "),
        ("#".repeat((1 << 20) + 1), "larger than 1024 KiB"),
    ] {
        let message = error(&[("compose.yaml", &file)], "compose.yaml");
        assert!(message.contains(expected) && message.contains("\nhint: "), "{expected}: {message}");
    }
}

#[test]
fn any_text_survives_yaml_and_the_variables_of_the_cli() {
    let texts = [
        "no",
        "1e3",
        "0644",
        "~",
        "",
        " a ",
        "a: b # c",
        "it's \"q\" \\",
        "${HOME} $${HOME} # ${HOME}",
        "\\\" # ${HOME}",
        "é\u{1b}\u{85}\u{2028}",
        "a\n# ${HOME}\n\tb ${HOME}\n",
        "\n a\n",
        "a\n\n",
        "a\r\nb",
        "x\nkind: postgres",
        "*a",
        "<<",
        "a:",
    ];
    let escaped = |text: &str| text.replace('$', "$$");
    let env: serde_json::Map<_, _> =
        texts.iter().enumerate().map(|(n, text)| (format!("V{n}"), json!(escaped(text)))).collect();
    let command: Vec<String> = ["echo"].iter().chain(&texts).map(|text| escaped(text)).collect();
    let service =
        json!({ "image": "web", "environment": env, "command": command, "labels": { "a\nmuster: 2": "b" } });
    let file = json!({ "services": { "123": service } })
        .to_string()
        .replace('\u{85}', "\\u0085")
        .replace('\u{2028}', "\\u2028");
    let done = import(&[("compose.yaml", &file)], "compose.yaml --platform true");
    for (n, text) in texts.iter().enumerate() {
        assert_eq!(
            [done.at(&format!("123/env/V{n}")), done.at(&format!("123/command/{}", n + 1))],
            [text, text]
        );
    }
}

#[test]
fn text_cannot_pose_as_a_reference() {
    let file = "services:\n  web: {image: web, environment: {A: '$${secret:key} $${uses:db.url}'}}\n";
    let done = import(&[("compose.yaml", file)], "compose.yaml");
    assert_eq!(done.at("web/env/A"), "${secret:dollar-sign}{secret:key} ${secret:dollar-sign}{uses:db.url}");
}

#[test]
fn every_key_that_is_not_carried_over_is_listed_in_the_spec_and_on_standard_error() {
    let file = "services:\n  web:\n    image: web\n    privileged: true\n    labels: [a=1, b=2]\n    imgae: typo\n    deploy:\n      replicas: 1\n      \
        placement: {constraints: [x]}\n    ports: [{target: 80, mode: host}]\n    cap_add: [NET_ADMIN]\n    \
        volumes: [/var/run/docker.sock:/var/run/docker.sock]\nmodels: {a: b}\n";
    let output = run(&[("compose.yaml", file)], "compose.yaml");
    let places = [
        "4: web.privileged",
        "5: web.labels.a",
        "5: web.labels.b",
        "6: web.imgae",
        "9: web.deploy.placement",
        "10: web.ports[0].mode",
        "11: web.cap_add[0]",
        "12: web.volumes[0]",
        "13: models",
    ];
    for text in [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap()) {
        for place in places {
            assert!(text.contains(&format!("compose.yaml:{place}: ")), "{place} in {text}");
        }
    }
}
