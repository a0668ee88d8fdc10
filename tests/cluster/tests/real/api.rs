//! Real responses match the published schema, and the manual's `grpcurl` example works.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;

use muster_cluster_tests::cluster::Cluster;
use muster_cluster_tests::wait::{bounded, until};
use muster_cluster_tests::{node, programs};
use muster_proto::control::*;
use serde_json::Value;
use tokio::process::Command;

use crate::api_schema::read;

const SPEC: &str = "muster: 1\nplatform: shop\nnotify: { team: { kind: slack, secret: url } }\nservices:
  db: { kind: postgres, version: 15, mode: ha }
  edge: { kind: gateway }
  web: { kind: app, image: 'muster/busybox:1.35', routes: [{ host: shop.test, port: 80 }] }\n";
const COMMANDS: [(&str, &str); 22] = [
    ("doctor", ""),
    ("update", "--check"),
    ("status", ""),
    ("ps", ""),
    ("host-ls", ""),
    ("plan", "SPEC"),
    ("events", ""),
    ("audit", ""),
    ("top", ""),
    ("op-ls", "--all"),
    ("drill-ls", ""),
    ("data-ls", ""),
    ("secret-ls", ""),
    ("operator-ls", ""),
    ("explain", "db"),
    ("whatif", "host down h1"),
    ("coordinator-ls", ""),
    ("ca-show", ""),
    ("image-ls", ""),
    ("service-history", "web"),
    ("registry-ls", ""),
    ("notify-test", ""),
];

pub fn validate(definition: &str, json: &[u8]) -> Result<(), String> {
    let (mut compiler, mut schemas) = (boon::Compiler::new(), boon::Schemas::new());
    compiler
        .add_resource("urn:api", serde_json::from_str(&read("docs/api.schema.json")).expect("JSON"))
        .expect("a resource");
    let schema =
        compiler.compile(&format!("urn:api#/$defs/{definition}"), &mut schemas).expect("a valid schema");
    let value: Value = serde_json::from_slice(json).map_err(|error| format!("{definition}: {error}"))?;
    schemas.validate(&value, schema).map_err(|error| format!("{definition}: {error:#}"))
}

async fn responses(cluster: &Cluster) -> Vec<(String, Vec<u8>)> {
    let (mut control, mut all) = (cluster.operator(0).control(), Vec::new());
    macro_rules! call {
        ($method:ident, $type:ident { $($field:ident: $value:expr),* }) => {{
            #[allow(clippy::needless_update, reason = "only some requests have further fields")]
            let request = $type { $($field: $value.into(),)* ..Default::default() };
            control.$method(request).await.expect(stringify!($method)).into_inner()
        }};
    }
    let mut add = |name: &str, json: &[u8]| all.push((format!("rpc.{name}"), json.to_vec()));
    add(
        "ImportPlatform",
        &call!(
            import_platform,
            ImportPlatformRequest {
                step: serde_json::json!(muster_model::backup::ImportStep::Status).to_string()
            }
        )
        .json,
    );
    add("Plan.plan", &call!(apply, SpecRequest { yaml: SPEC }).plan);
    add("Plan.diagnostics", &call!(plan, SpecRequest { yaml: "muster: one" }).diagnostics);
    call!(apply, SpecRequest { yaml: SPEC.replace("port: 80", "port: 81") });
    call!(
        registry_login,
        RegistryLoginRequest { registry: "registry.test", username: "ada", password: "secret" }
    );
    until("members and passwords", async || {
        cluster.operator(0).control().conn(ConnRequest { service: "db".into(), ..Default::default() }).await
    })
    .await;
    add("Conn", &call!(conn, ConnRequest { service: "db" }).json);
    add("Conn.details", &call!(conn, ConnRequest { service: "db", details: true }).json);
    add("PlanRollback", &call!(plan_rollback, RollbackRequest { service: "web", to: 1_u64 }).json);
    let stop = call!(start_operation, StartOperationRequest { kind: "stop", service: "edge" });
    add("Operation", &call!(operation, OperationRequest { operation: stop.operation }).json);
    add("Operations", &call!(operations, OperationsRequest { ended_too: true }).json);
    add("Status", &call!(status, StatusRequest {}).json);
    add("Top", &call!(top, StatusRequest {}).json);
    add("KeptData", &call!(kept_data, KeptDataRequest {}).json);
    add("Secrets", &call!(secrets, SecretsRequest { declared: true }).json);
    add("Operators", &call!(operators, OperatorsRequest {}).json);
    add("Explain", &call!(explain, ExplainRequest { about: "h1" }).json);
    add("WhatIf", &call!(what_if, WhatIfRequest { host: "h1" }).json);
    add("Coordinators", &call!(coordinators, CoordinatorsRequest {}).json);
    add("Ca", &call!(ca, CaRequest {}).json);
    let digest = "a".repeat(64);
    call!(
        begin_image,
        BeginImageRequest {
            sha256: &digest,
            size: 10_u64,
            names: ["shop:1".to_owned()],
            ids: [format!("sha256:{digest}")],
            deadline_s: 60_u32
        }
    );
    add("ImagePush", &call!(image_push, ImagePushRequest { sha256: &digest }).json);
    add("Images", &call!(images, ImagesRequest {}).json);
    add("PlanImages", &call!(plan_images, PlanImagesRequest { yaml: SPEC }).json);
    add("History", &call!(history, HistoryRequest { service: "web" }).json);
    add("LiveSpec", &call!(live_spec, LiveSpecRequest {}).json);
    add("Registries", &call!(registries, RegistriesRequest {}).json);
    add("Doctor", &call!(doctor, DoctorRequest {}).json);
    add("Bundle", &call!(bundle, DoctorRequest {}).json);
    add("TakeUpdates", &call!(take_updates, TakeUpdatesRequest { dry_run: true }).json);
    add("Net", &call!(net, NetRequest {}).json);
    add("TestNotify", &call!(test_notify, TestNotifyRequest {}).json);
    for (name, mut stream) in
        [("Events", call!(events, EventsRequest {})), ("Audit", call!(audit, EventsRequest {}))]
    {
        add(name, &stream.message().await.expect("a stream").expect("an entry").json);
    }
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_and_json_output_match_the_schema() {
    bounded(Box::pin(async {
        let cluster = Cluster::single().await;
        let _hosts = crate::reads::hosts(&cluster).await;
        until("the hosts' sizes", async || {
            cluster.status(0).await.hosts.iter().all(|it| it.facts.memory_bytes > 0).then_some(()).ok_or(())
        })
        .await;
        let mut all = Box::pin(responses(&cluster)).await;
        let file = cluster.path().join("spec.yaml").display().to_string();
        std::fs::write(&file, SPEC).unwrap();
        for (command, rest) in COMMANDS {
            let rest = rest.split_whitespace().map(|word| if word == "SPEC" { &file } else { word });
            let words: Vec<&str> = ["-o", "json"].into_iter().chain(command.split('-')).chain(rest).collect();
            all.push((format!("cli.{command}"), cluster.cli(&cluster.context, &words).await.out.into()));
        }
        let errors: Vec<_> = all.iter().filter_map(|(name, json)| validate(name, json).err()).collect();
        assert!(errors.is_empty(), "{errors:#?}");
        assert!(validate("rpc.Status", b"{}").is_err());
        let schema: Value = serde_json::from_str(&read("docs/api.schema.json")).unwrap();
        let checked: BTreeSet<_> = all.iter().map(|(name, _)| name).collect();
        let unchecked = schema["$defs"]
            .as_object()
            .unwrap()
            .keys()
            .filter(|name| name.contains('.') && !checked.contains(name));
        // These need a running database, or an agent with images or kept data.
        assert_eq!(
            Vec::from_iter(unchecked),
            [
                "cli.data-files",
                "rpc.Activity",
                "rpc.OwnImages",
                "rpc.PlanUpgrade",
                "rpc.ReadData.list",
                "rpc.Rehearse",
                "rpc.Tunnel.opened"
            ]
        );
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_example_in_the_manual_works() {
    if !["grpcurl", "jq"]
        .iter()
        .all(|tool| std::process::Command::new(tool).arg("--version").output().is_ok())
    {
        return println!("\nSKIPPED: the API example needs grpcurl and jq");
    }
    bounded(Box::pin(async {
        let cluster = Cluster::three().await;
        let _hosts = crate::reads::hosts(&cluster).await;
        let page = read("docs/reference/api.md");
        let blocks: Vec<&str> =
            page.split("```sh\n").skip(1).filter_map(|block| block.split("```").next()).collect();
        let path =
            format!("{}:{}", programs::cli().parent().unwrap().display(), std::env::var("PATH").unwrap());
        let shell = |script: &str| {
            let mut command = Command::new("bash");
            command.args(["-euo", "pipefail", "-c", script]).current_dir(cluster.path()).kill_on_drop(true);
            command.env("PATH", &path).env("MUSTER_CONTEXT", &cluster.context);
            command
        };
        let _proxy = shell(&format!("exec {}", blocks[0])).spawn().unwrap();
        let socket = until("the socket", async || cluster.path().join("muster.sock").metadata()).await;
        assert_eq!(socket.permissions().mode() & 0o077, 0);
        let ended = node::finish(shell(blocks[1])).await;
        assert!(
            ended.ok && ended.out.contains("h1 open\n") && ended.out.contains("h2 cordoned\n"),
            "{ended:?}"
        );
    }))
    .await;
}
