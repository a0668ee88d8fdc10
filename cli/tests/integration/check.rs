//! `muster check`, without a context.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

/// The exit code, and all that was printed.
fn check(arguments: &[&str], input: &str) -> (i32, String) {
    let mut process = Command::new(env!("CARGO_BIN_EXE_muster"));
    process.env_clear().arg("check").args(arguments);
    let mut child =
        process.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // A usage error ends the program before it reads.
    child.stdin.take().unwrap().write_all(input.as_bytes()).ok();
    let output = child.wait_with_output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[track_caller]
fn expect(services: &str, hosts: &str, code: i32, parts: &[&str]) -> String {
    let arguments = if hosts.is_empty() { vec!["-"] } else { vec!["-", "--hosts", hosts] };
    let (found, text) = check(&arguments, &format!("muster: 1\nplatform: shop\nservices:\n{services}"));
    assert!(found == code && parts.iter().all(|part| text.contains(part)), "{found}: {text}");
    text
}

#[test]
fn it_shows_the_placement_the_losses_and_what_was_not_checked() {
    let services = "  db: { kind: postgres }
  cache: { kind: redis, mode: single, place: { hosts: [small], labels: { disk: ssd } } }
  edge: { kind: gateway }
  web: { kind: app, image: 'web:1', routes: [{ host: shop.example.com, port: 80 }] }
mesh: { subnet: 10.211.0.0/24 }
";
    let parts = [
        "cache/1 -> small",
        "db survives the loss of any one host",
        "losing host small stops reads and writes of cache",
        "small, host-1, host-2: each with 2 cores and 4GiB",
        "`place.labels` and `place.encrypted` of cache",
        "whether the images exist",
    ];
    assert!(!expect(services, "", 0, &parts).contains("198.18."));
}

#[test]
fn errors_and_refusals_have_their_lines() {
    expect("  db: { kind: postgress }\n", "", 1, &[":4:", "did you mean `postgres`?"]);
    let large = "  db: { kind: postgres, resources: { memory: 6GiB } }\n";
    expect(large, "", 3, &["would be refused", ":4:", "4GiB of memory"]);
    expect(large, "3x8GiB", 0, &["fits"]);
    expect(&format!("{large}sized_for: {{ memory: 8GiB }}\n"), "", 0, &["8GiB of memory"]);
    expect(large, "2x8GiB", 3, &["2 of 3 members can be placed"]);
    for hosts in ["0", "101", "3x", "3x0GiB", "x4GiB", "three"] {
        expect(large, hosts, 64, &["as in `3x4GiB`"]);
    }
}

#[test]
fn the_examples_pass() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/examples");
    let mut files = Vec::from_iter(std::fs::read_dir(directory).unwrap().map(|it| it.unwrap().path()));
    files.retain(|path| path.extension().is_some_and(|it| it == "yaml"));
    assert!(!files.is_empty());
    for file in files {
        let (code, text) = check(&[file.to_str().unwrap(), "--hosts", "4x8GiB"], "");
        assert_eq!(code, 0, "{text}");
    }
}
