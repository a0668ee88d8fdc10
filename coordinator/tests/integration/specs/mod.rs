//! Invalid spec files: mutations of every field, parser bombs, semantic errors and random input. Each must be rejected
//! quickly and without a panic, with the error's line and a hint.
//!
//! `cargo test -p muster-coordinator --test integration specs:: -- --nocapture` prints every sample as
//! `class=... path=... line=... message=...`.

mod allowed;
mod backup;
mod bombs;
mod document;
mod drills;
mod manual;
mod meaning;
mod mutate;
mod properties;
mod schema;
mod spellings;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::catch_unwind;
use std::path::Path;
use std::time::Duration;

use muster_core::spec::validate::validate_spec;
use muster_model::spec::PlatformSpec;
use muster_model::view::Diagnostic;
use serde_json::Value;

use self::document::Node;
use self::mutate::Mutation;

/// The most CPU time that any file may take; more without optimisation.
const TIME_MAX: Duration = Duration::from_secs(if cfg!(debug_assertions) { 8 } else { 1 });

/// The valid files: the shipped examples, the CLI's profiles, and one with every field.
fn valid() -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut files = Vec::new();
    for folder in ["coordinator/tests/integration/specs", "cli/src/profiles", "deploy/examples"] {
        for entry in std::fs::read_dir(root.join(folder)).into_iter().flatten() {
            let path = entry.expect("a readable folder").path();
            let text = std::fs::read_to_string(&path).unwrap_or_default();
            // Skip drill files, which have their own validator.
            if path.extension().is_some_and(|end| end == "yaml") && text.contains("\nservices:") {
                files.push((path.display().to_string(), text.replace("PLATFORM", "shop")));
            }
        }
    }
    files.sort();
    files
}

/// This thread's CPU time, which excludes waiting for a CPU: `utime` and `stime` of proc(5), in ticks of 10 ms.
fn cpu_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/thread-self/stat").expect("procfs is mounted");
    let (_, fields) = stat.rsplit_once(") ").expect("a name in parentheses");
    let ticks = fields.split(' ').skip(11).take(2).map(|field| field.parse::<u64>().expect("a number"));
    Duration::from_millis(10 * ticks.sum::<u64>())
}

/// The diagnostics of a file, if any. Fails if validation panics or is too slow.
fn verdict(yaml: &str) -> Result<Option<Vec<Diagnostic>>, String> {
    let began = cpu_time();
    let verdict = catch_unwind(|| validate_spec(yaml).err()).map_err(|_| "panicked".to_owned())?;
    let took = cpu_time() - began;
    if took > TIME_MAX { Err(format!("took {took:?}")) } else { Ok(verdict) }
}

/// The stored spec or the errors, without their lines.
fn outcome(yaml: &str) -> Result<PlatformSpec, BTreeSet<String>> {
    let messages = |found: Vec<Diagnostic>| found.into_iter().map(|one| one.message).collect();
    validate_spec(yaml).map(|parsed| parsed.spec).map_err(messages)
}

/// Checks that the diagnostics have a hint and name an expected line and suggestion. Returns the first defect.
fn complaint(found: &[Diagnostic], lines: &[u64], suggest: Option<&str>) -> Option<String> {
    if found.is_empty() {
        return Some("refused without a word".to_owned());
    }
    if let Some(mute) = found.iter().find(|one| one.message.is_empty() || one.help.is_empty()) {
        return Some(format!("no message or no remedy: {mute:?}"));
    }
    let here: Vec<&Diagnostic> = found.iter().filter(|one| lines.contains(&one.line)).collect();
    if here.is_empty() {
        return Some(format!("told elsewhere than line {}: {:?}", lines[0], &found[..found.len().min(3)]));
    }
    let named = |word: &str| here.iter().any(|one| one.help.contains(&format!("did you mean `{word}`?")));
    suggest.filter(|word| !named(word)).map(|word| format!("`{word}` is not suggested: {here:?}"))
}

/// Prints one mutation with its first diagnostic.
fn sample(class: &str, path: &str, how: &str, found: &Option<Vec<Diagnostic>>) {
    match found.as_ref().and_then(|found| found.first()) {
        Some(first) => println!(
            "class={class:?} path={path} how={how:?} line={} message={:?} help={:?}",
            first.line, first.message, first.help
        ),
        None => println!("class={class:?} path={path} how={how:?} accepted"),
    }
}

#[derive(Default)]
struct Count {
    refused: u32,
    allowed: u32,
}

/// Validates every mutation. Returns the counts per class, and the failures.
fn validate_all(mutations: &[Mutation], used: &mut [bool]) -> (BTreeMap<&'static str, Count>, Vec<String>) {
    let (mut counts, mut failures) = (BTreeMap::<_, Count>::new(), Vec::new());
    for mutation in mutations {
        let Mutation { class, path, how, yaml, lines, suggest, same_as } = mutation;
        let count = counts.entry(*class).or_default();
        let mut fail = |why: &str| failures.push(format!("{class}: {path}: {how}: {why}"));
        let found = match verdict(yaml) {
            Ok(found) => found,
            Err(why) => {
                fail(&why);
                continue;
            }
        };
        sample(class, path, how, &found);
        let told = found.as_ref().map(|found| complaint(found, lines, suggest.as_deref()));
        let rule = allowed::rule(class, path, how, told.is_some());
        let is_respelled = || same_as.as_ref().is_some_and(|other| outcome(other) == outcome(yaml));
        match (told, rule) {
            (Some(None), _) => count.refused += 1,
            (Some(Some(_)), Some((at, _))) => (used[at], count.refused) = (true, count.refused + 1),
            (Some(Some(_)), None) if is_respelled() => count.refused += 1,
            (None, None) if is_respelled() => count.allowed += 1,
            (Some(Some(why)), None) => fail(&why),
            (None, Some((at, _))) => (used[at], count.allowed) = (true, count.allowed + 1),
            (None, None) => fail("accepted silently"),
        }
    }
    (counts, failures)
}

#[test]
fn the_valid_files_have_no_diagnostics() {
    let files = valid();
    assert!(files.len() >= 4, "{files:?}");
    for (name, text) in files {
        assert_eq!(validate_spec(&text).err(), None, "{name}");
        let document = tree(&text).write().0;
        assert_eq!(
            validate_spec(&document).unwrap().spec,
            validate_spec(&text).unwrap().spec,
            "{name}, rewritten:\n{document}"
        );
    }
}

fn tree(text: &str) -> Node {
    Node::of(&muster_spec::parse_document::<Value>(text).expect("a valid file").0)
}

#[test]
fn every_mutation_is_reported_at_its_line_with_a_hint() {
    let mut used = vec![false; allowed::RULES.len()];
    let mut failures = Vec::new();
    let mut totals = BTreeMap::<&str, Count>::new();
    // The profiles resemble the examples, so they are not mutated.
    for (name, text) in valid().into_iter().filter(|(name, _)| !name.contains("profiles")) {
        let (counts, wrong) = validate_all(&mutate::all(&tree(&text)), &mut used);
        failures.extend(
            wrong.into_iter().map(|why| format!("{}: {why}", name.rsplit('/').next().unwrap_or_default())),
        );
        for (class, count) in counts {
            let total = totals.entry(class).or_default();
            total.refused += count.refused;
            total.allowed += count.allowed;
        }
    }
    for (class, count) in &totals {
        println!("count class={class:?} refused={} valid={}", count.refused, count.allowed);
    }
    let stale = allowed::RULES.iter().zip(&used).filter(|(_, used)| !**used);
    failures.extend(
        stale.map(|(rule, _)| {
            format!("nothing needs the rule {:?} {:?}: {}", rule.class, rule.paths, rule.why)
        }),
    );
    if let Ok(file) = std::env::var("SPECS_FAILURES") {
        std::fs::write(file, failures.join("\n")).unwrap();
    }
    let shown = failures.iter().take(40).map(String::as_str).collect::<Vec<_>>().join("\n");
    assert!(failures.is_empty(), "{} failures:\n{shown}", failures.len());
}
