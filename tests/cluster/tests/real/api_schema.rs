//! Generates docs/api.schema.json from the types of the views, and keeps every field that it has ever had.

use std::collections::BTreeSet;
use std::path::PathBuf;

use muster_model::backup::ImportView;
use muster_model::connection::{ConnDetails, TunnelView};
use muster_model::image::query::{ImagePlan, RegistryView};
use muster_model::image::{HostImagesView, PushView};
use muster_model::link::NetView;
use muster_model::view::*;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

pub fn in_clone(path: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

pub fn read(path: &str) -> String {
    std::fs::read_to_string(in_clone(path)).expect("the file is committed")
}

fn generate() -> Value {
    let mut generator = SchemaSettings::draft2020_12().for_serialize().into_generator();
    macro_rules! uses {
        ($($type:ty => $names:literal,)*) => { [$((generator.subschema_for::<$type>(), $names)),*] };
    }
    let uses = uses![
        PlatformView => "rpc.Status cli.status",
        Vec<MemberView> => "cli.ps",
        Vec<HostView> => "cli.host-ls",
        PlanView => "rpc.Plan.plan cli.plan",
        Vec<Diagnostic> => "rpc.Plan.diagnostics",
        EventView => "rpc.Events",
        Vec<EventView> => "cli.events",
        AuditView => "rpc.Audit",
        Vec<AuditView> => "cli.audit",
        muster_model::view::ActivityView => "rpc.Activity",
        muster_model::view::RehearsalView => "rpc.Rehearse",
        TopView => "rpc.Top cli.top",
        TunnelView => "rpc.Tunnel.opened",
        OperationView => "rpc.Operation",
        Vec<OperationView> => "rpc.Operations cli.op-ls cli.drill-ls",
        Vec<KeptView> => "rpc.KeptData cli.data-ls",
        muster_model::view::KeptFiles => "rpc.ReadData.list cli.data-files",
        Vec<ConnView> => "rpc.Conn",
        ConnDetails => "rpc.Conn.details",
        Vec<SecretView> => "rpc.Secrets cli.secret-ls",
        ImportView => "rpc.ImportPlatform",
        Vec<OperatorView> => "rpc.Operators cli.operator-ls",
        ExplainView => "rpc.Explain cli.explain",
        WhatIfView => "rpc.WhatIf cli.whatif",
        GroupView => "rpc.Coordinators cli.coordinator-ls",
        CaView => "rpc.Ca cli.ca-show",
        PushView => "rpc.ImagePush",
        Vec<HostImagesView> => "rpc.Images cli.image-ls",
        ImagePlan => "rpc.PlanImages",
        HistoryView => "rpc.History cli.service-history",
        RollbackView => "rpc.PlanRollback",
        SpecView => "rpc.LiveSpec",
        MajorUpgradeView => "rpc.PlanUpgrade",
        Vec<RegistryView> => "rpc.Registries cli.registry-ls",
        NetView => "rpc.Net",
        Vec<DeliveryView> => "rpc.TestNotify cli.notify-test",
        muster_model::view::TakenView => "rpc.TakeUpdates",
        Vec<muster_model::view::UpdateView> => "cli.update",
        Vec<muster_model::view::OwnImageView> => "rpc.OwnImages",
        Vec<muster_model::view::FindingView> => "rpc.Doctor cli.doctor",
        serde_json::Map<String, Value> => "rpc.Bundle",
        Notification => "webhook",
    ];
    let mut definitions = generator.take_definitions(true);
    definitions.extend(
        uses.iter()
            .flat_map(|(schema, names)| names.split(' ').map(move |name| (name.to_owned(), json!(schema)))),
    );
    json!({ "$schema": "https://json-schema.org/draft/2020-12/schema", "title": "Muster API", "$defs": definitions })
}

/// One line for each thing that a client may rely on: a field's type, its presence, or a value of an enumeration.
fn guarantees(path: &str, schema: &Value, lines: &mut BTreeSet<String>) {
    let list = |key: &str| schema[key].as_array().into_iter().flatten();
    let kind = ["type", "$ref", "const"]
        .iter()
        .filter_map(|key| Some(format!(" {}", schema.get(key)?)))
        .collect::<String>();
    lines.insert(format!("{path}{kind}").replace('"', "").replace("#/$defs/", ""));
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let optional = if list("required").any(|required| required == name) { "" } else { "?" };
        guarantees(&format!("{path}.{name}{optional}"), field, lines);
    }
    list("oneOf").chain(list("anyOf")).for_each(|variant| guarantees(&format!("{path}|"), variant, lines));
    let elements = ["items", "additionalProperties"].iter().filter_map(|key| schema.get(key));
    elements.chain(list("prefixItems")).for_each(|element| guarantees(&format!("{path}[]"), element, lines));
}

/// `MUSTER_BLESS=1` rewrites the schema and adds new fields to the list, but removes none.
#[test]
fn the_schema_is_current_and_no_field_is_removed() {
    const FIELDS: &str = "tests/cluster/fixtures/api-fields.txt";
    let (schema, mut lines) = (generate(), BTreeSet::new());
    schema["$defs"]
        .as_object()
        .unwrap()
        .iter()
        .for_each(|(name, schema)| guarantees(name, schema, &mut lines));
    let published = read(FIELDS);
    let lost: Vec<_> = published.lines().filter(|line| !lines.contains(*line)).collect();
    assert!(lost.is_empty(), "clients rely on {lost:#?}");
    for (path, text) in
        [("docs/api.schema.json", format!("{schema:#}\n")), (FIELDS, Vec::from_iter(lines).join("\n") + "\n")]
    {
        if std::env::var_os("MUSTER_BLESS").is_some() {
            std::fs::write(in_clone(path), &text).unwrap();
        }
        assert!(read(path) == text, "{path} is outdated: run this test with MUSTER_BLESS=1");
    }
}

#[test]
fn every_method_is_documented_and_every_view_has_a_schema() {
    let (schema, page) = (generate(), read("docs/reference/api.md"));
    let proto = read("proto/proto/control.proto");
    let methods: Vec<_> =
        proto.lines().filter_map(|line| line.trim().strip_prefix("rpc ")?.split_once('(')).collect();
    assert!(methods.len() > 60);
    for (name, rest) in methods {
        assert!(page.contains(&format!("`{name}`")), "{name}");
        assert_eq!(rest.ends_with("View);"), schema["$defs"].get(format!("rpc.{name}")).is_some(), "{name}");
    }
}
