//! What the YAML layer does for every kind: scalars as typed, merge keys, and the lines of errors.

use muster_model::view::Diagnostic;
use muster_spec::parse;
use serde_json::{Value, json};

const HEAD: &str = "muster: 1\nplatform: p\n";

/// The service `a` of a file.
fn service(yaml: &str) -> Value {
    let parsed = parse(yaml).unwrap_or_else(|found| panic!("{yaml}: {found:?}"));
    serde_json::to_value(parsed.spec).expect("plain data")["services"]["a"].take()
}

fn app(fields: &str) -> Value {
    service(&format!("{HEAD}services:\n  a:\n    kind: app\n    {fields}\n"))
}

/// The only error of a file, which must be in the line that ends in `# <-`.
fn error(rest: &str) -> Diagnostic {
    let yaml = format!("{HEAD}{rest}");
    let mut found = parse(&yaml).expect_err(rest);
    let line = yaml.lines().position(|line| line.ends_with("# <-")).expect("a mark") as u64 + 1;
    assert_eq!(found.iter().map(|one| one.line).collect::<Vec<_>>(), [line], "{yaml}: {found:?}");
    found.remove(0)
}

#[test]
fn programs_receive_scalars_as_typed() {
    let scalars = "1.10 007 yes No on TRUE y 1e3 12e4567 22:22 0x1F 0o17 +5 -0 .5 5. .inf 1_000 2024-01-01 \
        123456789012345678901234567890";
    for typed in scalars.split(' ') {
        let job = format!("env: {{A: {typed}}}, command: [x, {typed}], entrypoint: {typed}");
        let read = app(&format!(
            "env:\n      A: {typed} # comment\n    command: [x, {typed}]\n    entrypoint:\n      - {typed}\n    \
             probe: {{exec: {{argv: [{typed}]}}}}\n    jobs: {{j: {{{job}}}}}\n    place: {{labels: {{l: {typed}}}}}\n    \
             routes: [{{host: a.example, headers: {{response: {{X-A: {typed}}}}}}}]"
        ));
        for path in [
            "/env/A",
            "/command/1",
            "/entrypoint/0",
            "/probe/exec/argv/0",
            "/jobs/j/env/A",
            "/jobs/j/command/1",
            "/jobs/j/entrypoint",
            "/place/labels/l",
            "/routes/0/headers/response/X-A",
        ] {
            assert_eq!(read.pointer(path), Some(&json!(typed)), "{path}");
        }
    }
}

#[test]
fn typed_text_is_found_after_marks_accents_anchors_and_windows_line_ends() {
    let yaml = format!(
        "{HEAD}# Gr\u{fc}\u{df}e \u{1f980}\nx-env: &env {{B: 2.50}}\nservices:\n  a:\n    kind: app\n    \
         env: {{<<: *env, U: \u{e9}, A: &v 1.10, C: *v, D: !!float 3.10}}\n"
    );
    let wanted = json!({ "A": "1.10", "B": "2.50", "C": "1.10", "D": "3.10", "U": "\u{e9}" });
    for variant in [yaml.clone(), format!("\u{feff}{yaml}"), yaml.replace('\n', "\r\n")] {
        assert_eq!(service(&variant)["env"], wanted, "{variant:?}");
    }
}

#[test]
fn modes_are_octal() {
    for (typed, stored) in [
        ("0644", "0644"),
        ("0o644", "0644"),
        ("644", "0644"),
        ("'0o644'", "0644"),
        ("0420", "0420"),
        ("400", "0400"),
        ("'644'", "644"),
        ("'420'", "420"),
        ("0999", "0999"),
    ] {
        let read = app(&format!("files: [{{mode: {typed}}}]\n    secrets: [k, {{mode: {typed}}}]"));
        assert_eq!([&read["files"][0]["mode"], &read["secrets"][1]["mode"]], [stored, stored], "{typed}");
    }
    let found = error("services:\n  a:\n    kind: app\n    files:\n      - mode: 420 # <-\n");
    assert!(found.message.contains("decimal form of 0644"), "{found:?}");
    assert_eq!(found.path, "services.a.files.0.mode");
}

#[test]
fn own_fields_win_a_merge_and_then_the_earlier_source() {
    let read = service(&format!(
        "{HEAD}x-base: &base {{kind: app, image: base, user: 1, survive: host}}\nx-blank:\n\
         x-more: &more {{<<: *base, image: more, replicas: 2}}\nservices:\n  a:\n    x-note: &note {{replicas: 3, user: 3}}\n    \
         user: 4\n    <<: [*note, *more]\n    survive: null\n"
    ));
    assert_eq!([&read["image"], &read["replicas"], &read["user"]], [&json!("more"), &json!(3), &json!(4)]);
    assert_eq!([read.get("survive"), read.get("x-note"), read.get("<<")], [None; 3]);
}

#[test]
fn only_fields_are_extensions_and_not_names() {
    let parsed = parse(&format!("{HEAD}services:\n  x-ray: {{kind: app, place: {{labels: {{x-a: b}}}}}}\n"));
    let services = parsed.expect("a valid file").spec.services;
    assert_eq!(services.values().next().map(|service| service.place.labels.len()), Some(1));
}

#[test]
fn errors_point_at_the_text_that_is_wrong() {
    let a = "services:\n  a:\n    kind: app\n";
    for (rest, told) in [
        (format!("x-a: &a\n  survive: host\n  replace_after: 30 # <-\n{a}    <<: *a\n"), "no unit"),
        (format!("x-a: &a\n  place:\n    hosts:\n      - h1\n      - H_2 # <-\n{a}    <<: *a\n"), "H_2"),
        (format!("x-a: &a\n  cpus: 1\n  memory: much # <-\n{a}    resources: *a\n"), "not a size"),
        (format!("x-a: &a {{replace_after: 1m}}\n{a}    <<: *a\n    replace_after: 30 # <-\n"), "no unit"),
        (format!("x-a: &a [b]\n{a}    <<: 7 # <-\n"), "only mappings"),
        (format!("x-a: &a {{}}\n{a}    <<: *a\n    <<: *a # <-\n"), "[*a, *b]"),
        (
            format!("{a}    resources:\n      limits:\n        cpus: 1\n        memory: much # <-\n"),
            "not a size",
        ),
        (format!("{a}    env:\n      - A=1\n      - A=2 # <-\n"), "listed twice"),
        (format!("{a}    env:\n      - A=1\n      - B # <-\n"), "from the environment"),
        (format!("{a}    env:\n      A: 1\n      B: # <-\n"), "from the environment"),
        (format!("{a}    image:\u{a0}a # <-\n    user: 1\n"), "non-breaking space"),
        (format!("{a}``` # <-\n"), "code fence"),
        (format!("{a}    env: {{A: ${{secret:key}}}} # <-\n"), "contains `${...}` in quotes"),
    ] {
        let found = error(&rest);
        assert!(format!("{} {}", found.message, found.help).contains(told), "{rest}: {found:?}");
    }
}

#[test]
fn merges_count_towards_the_limits() {
    let mut bomb = format!("{HEAD}x-0: &a0 {{a: 1, b: 2, c: 3}}\n");
    for level in 1..20 {
        let sources = vec![format!("*a{}", level - 1); 9].join(",");
        bomb.push_str(&format!("x-{level}: &a{level} {{<<: [{sources}]}}\n"));
    }
    let found = parse(&bomb).expect_err("a bomb");
    assert!(found.len() == 1 && found[0].message.contains("the limit is 50000"), "{found:?}");
}
