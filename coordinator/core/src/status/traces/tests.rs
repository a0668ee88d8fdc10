//! Traces of applies and operations on a simulated platform.

use serde_json::{Value, json};

use super::*;
use crate::state::OperationKind;
use crate::tests::{World, all_ready, name, spec};

/// A platform, and the tracker of one coordinator.
struct Traced {
    world: World,
    tracker: Tracker,
    spans: Vec<Span>,
}

fn services(image: &str, with_store: bool) -> Value {
    let mut services = json!({
        "web": { "kind": "app", "image": image, "replicas": 2 },
        "other": { "kind": "app", "image": "other:1" },
    });
    if with_store {
        let provides = json!({ "role": "traces", "exports": { "otlp_http": 4318 } });
        services["store"] = json!({ "kind": "app", "image": "store:1", "provides": provides });
    }
    services
}

impl Traced {
    fn new() -> Self {
        let mut world = World::new(2);
        world.apply_spec(&spec(services("web:1", true)));
        world.run_until("ready", |state| state.members_of(&name("web")).len() == 2 && all_ready(state));
        Self { world, tracker: Tracker::default(), spans: Vec::new() }
    }

    fn apply(&mut self, image: &str) -> Applied {
        let what =
            CommandKind::ApplySpec { spec: spec(services(image, true)), yaml: "text".into(), at: None };
        let command = Command::from_actor("admin", None, what);
        self.world.command(&command).unwrap();
        let applied = Applied::of(&command, &self.world.state).unwrap();
        self.follow(vec![applied.clone()]);
        applied
    }

    fn follow(&mut self, applies: Vec<Applied>) {
        self.spans.extend(self.tracker.follow(&self.world.state, applies, self.world.now));
    }

    fn round(&mut self) {
        self.world.lead();
        self.follow(Vec::new());
        self.world.agents();
        self.follow(Vec::new());
        self.world.now = self.world.now.after(Millis(500));
    }

    fn finish(&mut self, name: &str) -> Span {
        for _ in 0..4_000 {
            if let Some(span) = self.spans.iter().find(|span| span.name == name) {
                return span.clone();
            }
            self.round();
        }
        panic!("`{name}` did not end: {:#?}", self.tracker);
    }

    fn children(&self, parent: &Span) -> Vec<&str> {
        let below = self.spans.iter().filter(|span| span.parent == Some(parent.context.span));
        let mut names: Vec<&str> = below.map(|span| span.name.as_str()).collect();
        names.sort_unstable();
        names
    }

    fn parents(&self) -> Vec<SpanContext> {
        self.tracker.parents(&self.world.state).into_values().flat_map(BTreeMap::into_values).collect()
    }
}

#[test]
fn an_apply_has_a_span_for_each_changed_service_and_member() {
    let mut traced = Traced::new();
    let applied = traced.apply("web:2");
    let root = of_apply(&traced.world.state, applied.index).unwrap();
    assert_eq!(traced.parents().iter().map(|parent| parent.trace).collect::<Vec<_>>(), [root.trace; 2]);
    let rollout = traced.finish("rollout web");
    assert_eq!((rollout.parent, &rollout.error), (Some(commit(root).span), &None));
    assert_eq!(traced.children(&rollout), ["member web/1", "member web/2"]);
    assert_eq!(traced.spans.len(), 3, "{:#?}", traced.spans);
    assert!(all_ready(&traced.world.state) && traced.world.state.holder(&name("web")).is_none());
    assert_eq!(traced.parents(), [], "a later restart would join this trace");
}

#[test]
fn another_coordinator_continues_with_the_same_ids() {
    let mut traced = Traced::new();
    let applied = traced.apply("web:2");
    (0..3).for_each(|_| traced.round());
    let before = traced.parents();
    traced.tracker = Tracker::default();
    traced.follow(vec![applied.clone()]);
    assert_eq!(traced.parents(), before);
    assert_eq!(traced.finish("rollout web").start, applied.at);

    // A restarted coordinator replays the entry.
    traced.world.now = traced.world.now.after(Millis::seconds(60));
    traced.world.must(CommandKind::ReleaseBrake);
    assert_eq!(Tracker::default().follow(&traced.world.state, vec![applied], traced.world.now), []);
}

#[test]
fn a_failed_update_ends_its_spans_with_an_error() {
    let mut traced = Traced::new();
    traced.apply("web:never");
    assert!(traced.finish("rollout web").error.is_some());
    assert_eq!(traced.parents(), []);
}

#[test]
fn a_later_apply_takes_over() {
    let mut traced = Traced::new();
    traced.apply("web:2");
    traced.round();
    let second = traced.apply("web:3");
    assert!(traced.finish("rollout web").attributes.iter().any(|(key, _)| *key == "superseded"));
    let trace = of_apply(&traced.world.state, second.index).unwrap().trace;
    assert_eq!(traced.parents().iter().map(|parent| parent.trace).collect::<Vec<_>>(), [trace; 2]);
}

#[test]
fn an_operation_of_an_operator_is_a_trace_of_its_own() {
    let mut traced = Traced::new();
    let kind = OperationKind::Restart { slot: Some(2) };
    let what = CommandKind::StartOperation { service: name("web"), kind, seen: None };
    traced.world.command(&Command::from_actor("admin", None, what)).unwrap();
    let restart = traced.finish("restart web");
    assert_eq!((restart.parent, traced.children(&restart)), (None, vec!["member web/2"]));
    traced.round();
    assert_eq!(traced.spans.len(), 2, "{:#?}", traced.spans);
}

#[test]
fn nothing_is_followed_without_a_store() {
    let mut world = World::new(1);
    let what = CommandKind::ApplySpec { spec: spec(services("web:1", false)), yaml: "text".into(), at: None };
    let command = Command::internal(what);
    let index = world.command(&command).unwrap().index;
    assert!(Applied::of(&command, &world.state).is_none() && of_apply(&world.state, index).is_none());
}
