//! The import reads the same project as `docker-compose config`, which needs no Docker daemon.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use super::support::{Import, import_in, in_project};

const PACKAGE: &str = "docker-compose=5.5.1";

const MAIN: &str = r#"
include: [jobs/compose.yaml]
x-common: &common { image: "example/${COMPOSE_PROJECT_NAME}:${TAG:-0}", working_dir: /srv }
services:
  web:
    <<: *common
    entrypoint: run "two words" 'it''s' a\ b
    command: [old]
    env_file: [web.env, { path: gone.env, required: false }]
    environment:
      PASSED:
      FORMS: ${EMPTY:-a} ${EMPTY-b} ${TAG:+c} ${NONE+d} ${NONE:-${TAG}} $TAG $$TAG
      FOLDED: >
        a
        b
      WINS: main
    ports: ["8080:80", "9000-9001:90-91"]
    volumes: [old:/data, logs:/logs]
  other:
    extends: { file: lib/base.yaml, service: base }
    environment: [B=own, C=1.10]
    ports: ["81:81"]
  debug: { image: debug, profiles: [debug] }
volumes: { old: , new: , logs: }
"#;
const OVERRIDE: &str = "
services:
  web: { command: [new], environment: [WINS=override], ports: ['8443:443'], volumes: ['new:/data'] }
  other: { ports: !override ['82:82'], command: !reset null }
";
const SCALARS: &str = "True,FALSE,yes,1.10,'1.10',022,089,0,-0,-7,0x1F,0o17,0b11,1_000,+5,1e3,1.0,.5,1e21,100000.0,1000000.0,0.0001,0.00001,\
    18446744073709551615,123456789012345678901234,1:30,!!str 022,1.2.3,12e4567,inf,é";

/// Installs conda-forge's build on first use.
fn compose() -> PathBuf {
    let cache = std::env::var_os("MUSTER_CACHE").unwrap_or_else(|| env!("CARGO_TARGET_TMPDIR").into());
    let prefix = Path::new(&cache).join(PACKAGE.replace('=', "-"));
    let program = prefix.join("bin/docker-compose");
    if !program.exists() {
        let options = "create --yes --quiet --no-deps --override-channels --channel conda-forge --prefix";
        let status = Command::new("micromamba").args(options.split(' ')).arg(prefix).arg(PACKAGE).status();
        assert!(status.expect("docker-compose comes from conda-forge: install micromamba").success());
    }
    program
}

/// Two fields of each item of a list.
fn pairs(list: &Value, keys: [&str; 2]) -> BTreeSet<[String; 2]> {
    let text = |value: &Value| value.to_string().replace("0.0.0.0:", "");
    list.as_array().into_iter().flatten().map(|item| keys.map(|key| text(&item[key]))).collect()
}

fn compare(directory: &Path, variables: &str, options: &str) -> Import {
    let mut command = Command::new(compose());
    command.env_clear().env("HOME", directory).current_dir(directory);
    command.envs(variables.split(' ').filter_map(|word| word.split_once('=')));
    let output =
        command.args(options.split_whitespace()).args(["config", "--format", "json"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let config: Value =
        serde_json::from_str(&String::from_utf8_lossy(&output.stdout).replace("$$", "$")).unwrap();
    let done = import_in(directory, format!("{variables} . {options}").trim_end());
    let services = config["services"].as_object().unwrap();
    assert_eq!(done.spec["services"].as_object().unwrap().len(), services.len());
    for (name, expected) in services {
        let app = done.at(name);
        for key in ["image", "entrypoint", "command", "working_dir"] {
            assert_eq!(app[key], expected[key], "{name}.{key}");
        }
        assert_eq!(app["env"], expected["environment"], "{name}");
        assert_eq!(
            pairs(&app["ports"], ["port", "publish"]),
            pairs(&expected["ports"], ["target", "published"])
        );
        assert_eq!(
            pairs(&app["volumes"], ["name", "path"]),
            pairs(&expected["volumes"], ["source", "target"])
        );
    }
    done
}

#[test]
fn the_project_is_the_one_that_compose_reads() {
    let variables: Vec<String> =
        SCALARS.split(',').enumerate().map(|(n, text)| format!("V{n}: {text}")).collect();
    let jobs = format!(
        "\u{feff}services:\r\n  jobs: {{ image: 'jobs:$OWN', environment: {{ {} }} }}\r\n",
        variables.join(", ")
    );
    let jobs: Vec<u8> = jobs.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let base = json!({ "services": { "base": { "image": "base", "command": "x", "env_file": "base.env" } } })
        .to_string();
    for (name, options) in [("", ""), ("name: store-$TAG", "--profile debug"), ("", "--env-file other.env")] {
        let more = format!("{name}{OVERRIDE}");
        let files: [(&str, &[u8]); 9] = [
            ("compose.yaml", MAIN.as_bytes()),
            ("compose.override.yaml", more.as_bytes()),
            (".env", b"# caf\xe9\nTAG=2 # caf\xe9\nEMPTY=\nPASSED=file\n"),
            ("other.env", b"TAG=3\nCOMPOSE_PROJECT_NAME=third\n"),
            (
                "web.env",
                b"export A=a#b # c\r\nB='$TAG'\nC=\"$TAG\\n\\\"\"\nD = ${A}\nE=\"a\nb\"\nWINS=file\n",
            ),
            ("lib/base.yaml", base.as_bytes()),
            ("lib/base.env", b"A=lib\nB=lib\n"),
            ("jobs/compose.yaml", &jobs),
            ("jobs/.env", b"OWN=7\n"),
        ];
        in_project(&files, |directory| compare(directory, "PASSED=shell", options));
    }
}

#[test]
fn the_files_and_variables_are_those_that_compose_selects() {
    let file = |name: &str| {
        format!(
            "services:\n  web:\n    image: web\n    environment: {{ {name}: '${{A:-no}} ${{B:-no}} $COMPOSE_PROJECT_NAME' }}\n"
        )
    };
    let [main, first, second, live, nested] = ["MAIN", "FIRST", "SECOND", "LIVE", "NESTED"].map(file);
    // The working directory, `.env`, the shell's variable, the options, and the variable that is reported as not applied.
    for (directory, dotenv, shell, options, reported) in [
        ("", "COMPOSE_FILE=docker-compose.yml:live.yaml", "X=1", "", None),
        ("", "COMPOSE_FILE=live.yaml;docker-compose.yml\nCOMPOSE_PATH_SEPARATOR=;", "X=1", "", None),
        ("", "COMPOSE_FILE=live.yaml", "COMPOSE_FILE=docker-compose.yml", "", None),
        ("", "COMPOSE_FILE=deploy/stack.yaml\nA=outer", "X=1", "", None),
        ("", "A=default", "X=1", "--env-file one.env", None),
        ("", "A=default", "COMPOSE_ENV_FILES=one.env,deploy/.env", "", None),
        ("", "A=default", "COMPOSE_ENV_FILES=deploy/.env", "--env-file one.env", Some("COMPOSE_ENV_FILES")),
        ("", "A=default\nCOMPOSE_ENV_FILES=one.env", "X=1", "", Some("COMPOSE_ENV_FILES")),
        ("", "A=default\nCOMPOSE_FILE=live.yaml", "COMPOSE_DISABLE_ENV_FILE=1", "", None),
        ("", "COMPOSE_PARALLEL_LIMIT=2", "X=1", "", Some("COMPOSE_PARALLEL_LIMIT")),
        ("src", "A=outer\nB=outer", "X=1", "", None),
    ] {
        let files = [
            ("docker-compose.yml", main.as_str()),
            ("compose.override.yml", &first),
            ("docker-compose.override.yml", &second),
            ("live.yaml", &live),
            (".env", dotenv),
            ("one.env", "A=one\nCOMPOSE_FILE=live.yaml"),
            ("deploy/stack.yaml", &nested),
            ("deploy/.env", "A=inner\nB=inner"),
            ("src/.env", "A=src"),
        ];
        println!("{directory}: {dotenv:?} {shell} {options}");
        let printed = in_project(&files, |root| compare(&root.join(directory), shell, options)).printed;
        assert_eq!(printed.contains("the variable is not applied"), reported.is_some(), "{printed}");
        assert!(printed.contains(reported.unwrap_or_default()), "{printed}");
    }
}
