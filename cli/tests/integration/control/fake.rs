//! A fake coordinator that serves scripted responses over real TLS and gRPC.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use clap::Parser;
use muster_cli::args::Cli;
use muster_cli::console::{Console, Format};
use muster_cli::exit::Exit;
use muster_model::ca::mark;
use muster_model::ids::Name;
use muster_model::time::Timestamp;
use muster_model::view::{
    CaLine, CaView, CoordinatorDetail, EventView, GroupView, OperationView, PlanView, PlatformView,
};
use muster_proto::control::control_server::{Control, ControlServer};
use muster_proto::control::*;
use muster_proto::identity::identity_server::{Identity, IdentityServer};
use muster_proto::identity::{HelloReply, HelloRequest, JoinReply, JoinRequest, RenewReply, RenewRequest};
use muster_runtime::access::{Access, AccessTable, Revocations, Rule};
use muster_runtime::audit::{Audit, Refusal};
use muster_runtime::ca::{Ca, LEAF_LIFETIME};
use muster_runtime::certificate::PeerCertificate;
use muster_runtime::clock::SystemClock;
use muster_runtime::context::Context;
use muster_runtime::identity::{Identity as Who, Role};
use muster_runtime::keys::NodeKey;
use muster_runtime::net::Listener;
use muster_runtime::rpc::reads_typed_reasons;
use muster_runtime::server;
use muster_runtime::tasks::TaskGroup;
use muster_runtime::tls::{Credentials, PinnedKeys, Tls, Trust};
use tokio_stream::{Stream, StreamExt as _};
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

/// The responses and recorded requests that all coordinators of a test share.
#[derive(Default)]
pub struct Script {
    /// The response to `Plan`.
    pub plan: Option<PlanReply>,
    /// Successive responses to `Apply`. Later calls succeed with index 813.
    pub apply: VecDeque<Result<PlanReply, Status>>,
    /// Successive responses to `Status`. The last one repeats.
    pub status: VecDeque<PlatformView>,
    /// Successive responses to `Operation`. The last one repeats.
    pub operation: VecDeque<OperationView>,
    /// The response to `Operations`.
    pub operations: Vec<OperationView>,
    /// The response to `Coordinators`.
    pub group: Vec<CoordinatorDetail>,
    /// The response to `Events`.
    pub events: Vec<EventView>,
    /// The description, client id and serial of each requested change.
    pub changes: Vec<(String, String, u64)>,
    /// The leader, to which the other coordinators redirect.
    pub leader: Option<String>,
    /// The leader's advertised address, if it differs from the one that the test reaches.
    pub leader_named: Option<String>,
    /// The coordinators that served logs.
    pub logs_from: Vec<String>,
    /// The coordinators that a renewal returns.
    pub coordinators: Vec<String>,
    pub renewals: usize,
    /// A coordinator that responds but has no quorum.
    pub partitioned: Option<String>,
    /// The error that `StartOperation` returns.
    pub refusal: Option<Status>,
    /// The CA fingerprint that `Hello` returns. The `Ca` call reports the rotation as complete.
    pub ca_mark: String,
    /// The typed parameter of every `StartOperation`.
    pub parameters: Vec<Option<start_operation_request::Parameter>>,
    /// The response of `Explain`, if not the default.
    pub explanation: Option<serde_json::Value>,
}

pub type Shared = Arc<Mutex<Script>>;

pub struct World {
    pub script: Shared,
    pub addresses: Vec<String>,
    pub context: PathBuf,
    ca: Arc<Ca>,
    dir: tempfile::TempDir,
    _tasks: TaskGroup,
}

#[derive(Debug)]
struct NoRevocations;

impl Revocations for NoRevocations {
    fn is_revoked(&self, _: &PeerCertificate) -> bool {
        false
    }
}

impl Audit for NoRevocations {
    fn refused(&self, _: &Refusal) {}
}

pub fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

impl World {
    /// Starts `count` coordinators. The context lists the first `known` of them.
    pub async fn new(count: usize, known: usize) -> Self {
        let clock = SystemClock::shared();
        let ca = Arc::new(Ca::create(&name("shop"), clock.now_ms()).unwrap());
        let (script, tasks) = (Shared::default(), TaskGroup::new());
        let mut addresses = Vec::new();
        for _ in 0..count {
            addresses.push(start(&tasks, &ca, &script).await);
        }
        let dir = tempfile::tempdir().unwrap();
        let context = dir.path().join("operator.json");
        let key = NodeKey::generate().unwrap();
        let issued = ca.issue(
            &key.csr(&name("ann")).unwrap(),
            &who(Role::Admin, "ann"),
            LEAF_LIFETIME,
            clock.now_ms(),
        );
        Context {
            platform: name("shop"),
            endpoints: addresses[..known].to_vec(),
            pins: Vec::new(),
            ca_pem: ca.pem().to_owned(),
            certificate_pem: issued.unwrap().pem,
            key_pem: key.pem(),
        }
        .store(&context)
        .unwrap();
        Self { script, addresses, context, ca, dir, _tasks: tasks }
    }

    pub fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock().unwrap()
    }

    pub fn file(&self, file: &str, text: &str) -> String {
        let path = self.dir.path().join(file);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }

    /// Gives the context an expired certificate.
    pub fn expire(&self) {
        let mut context = Context::load(&self.context).unwrap();
        let csr = NodeKey::from_pem(context.key_pem.expose()).unwrap().csr(&name("ann")).unwrap();
        let long_ago = SystemClock::shared().now_ms() - 3 * LEAF_LIFETIME.as_millis() as u64;
        let issued = self.ca.issue(&csr, &who(Role::Admin, "ann"), LEAF_LIFETIME, long_ago);
        context.certificate_pem = issued.unwrap().pem;
        context.store(&self.context).unwrap();
    }

    /// Makes the context trust a second CA, as it does just before a rotation ends.
    pub fn rotating(&self) {
        let mut context = Context::load(&self.context).unwrap();
        context.ca_pem += Ca::create(&name("shop"), SystemClock::shared().now_ms()).unwrap().pem();
        self.script().ca_mark = mark(&context.ca_pem);
        context.store(&self.context).unwrap();
    }

    /// Runs a command whose standard output is a closed pipe.
    pub async fn with_closed_stdout(&self, words: &[&str]) -> Exit {
        muster_cli::run(self.parsed(words), Console::buffered(Format::Table, "").0.with_closed_stdout()).await
    }

    fn parsed(&self, words: &[&str]) -> Cli {
        let context = self.context.to_str().unwrap();
        Cli::try_parse_from(["muster", "--context", context].iter().chain(words)).unwrap()
    }

    /// Runs a command: exit code, standard output, standard error.
    pub async fn run(&self, words: &[&str]) -> (Exit, String, String) {
        self.run_with_input("", words).await
    }

    /// Runs a command with `input` on standard input.
    pub async fn run_with_input(&self, input: &'static str, words: &[&str]) -> (Exit, String, String) {
        let cli = self.parsed(words);
        let (console, out, err) = Console::buffered(cli.globals.output, input);
        let exit = muster_cli::run(cli, console).await;
        let text = |buffer: Arc<Mutex<Vec<u8>>>| String::from_utf8(buffer.lock().unwrap().clone()).unwrap();
        (exit, text(out), text(err))
    }
}

fn who(role: Role, id: &str) -> Who {
    Who { platform: name("shop"), role, id: name(id), name: name(id) }
}

async fn start(tasks: &TaskGroup, ca: &Arc<Ca>, script: &Shared) -> String {
    let clock = SystemClock::shared();
    let key = NodeKey::generate().unwrap();
    let csr = key.csr(&name("c1")).unwrap();
    let issued = ca.issue(&csr, &who(Role::Coordinator, "1"), LEAF_LIFETIME, clock.now_ms()).unwrap();
    let credentials = Credentials::new(&key, &issued.pem, ca.pem()).unwrap();
    let trust = Arc::new(Trust::new(name("shop"), &[ca.pem()]).unwrap());
    let tls = Tls::new(Some(credentials), trust, Arc::<PinnedKeys>::default(), Arc::clone(&clock));
    let operators = Rule::roles(&[Role::Admin]);
    let rows = [
        ("/muster.identity.v1.Identity/Hello", Rule::anyone()),
        ("/muster.identity.v1.Identity/Renew", operators.even_expired()),
        ("/muster.control.v1.Control/Status", operators),
        ("/muster.control.v1.Control/Plan", operators),
        ("/muster.control.v1.Control/Apply", operators),
        ("/muster.control.v1.Control/Events", operators),
        ("/muster.control.v1.Control/Logs", operators),
        ("/muster.control.v1.Control/Exec", operators),
        ("/muster.control.v1.Control/StartOperation", operators),
        ("/muster.control.v1.Control/SteerOperation", operators),
        ("/muster.control.v1.Control/Operation", operators),
        ("/muster.control.v1.Control/Operations", operators),
        ("/muster.control.v1.Control/Conn", operators),
        ("/muster.control.v1.Control/Explain", operators),
        ("/muster.control.v1.Control/CreateToken", operators),
        ("/muster.control.v1.Control/Operators", operators),
        ("/muster.control.v1.Control/Images", operators),
        ("/muster.control.v1.Control/Net", operators),
        ("/muster.control.v1.Control/Ca", operators),
        ("/muster.control.v1.Control/Coordinators", operators),
        ("/muster.control.v1.Control/RemoveCoordinator", operators),
        ("/muster.control.v1.Control/Revoke", operators),
        ("/muster.control.v1.Control/SetScheduling", operators),
        ("/muster.control.v1.Control/RemoveHost", operators),
        ("/muster.control.v1.Control/RemoveService", operators),
        ("/muster.control.v1.Control/AdoptService", operators),
    ];
    let access = Access {
        table: AccessTable::new(&rows).unwrap(),
        revocations: Arc::new(NoRevocations),
        pins: Arc::clone(tls.pins()),
        clock,
        audit: Arc::new(NoRevocations),
    };
    let listener = Listener::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let fake = Fake { address: address.clone(), script: Arc::clone(script), ca: Arc::clone(ca) };
    let routes = Routes::new(ControlServer::new(fake.clone())).add_service(IdentityServer::new(fake));
    let limits = server::Limits::default();
    server::start(tasks, listener, tls.server_config().unwrap(), Arc::new(access), limits, routes);
    address
}

#[derive(Clone)]
struct Fake {
    address: String,
    script: Shared,
    ca: Arc<Ca>,
}

type RpcResult<T> = Result<Response<T>, Status>;
type ResponseStream<T> = std::pin::Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

pub fn view(value: &impl serde::Serialize) -> View {
    View { json: serde_json::to_vec(value).unwrap().into() }
}

pub fn plan_reply(plan: &PlanView, index: u64) -> PlanReply {
    PlanReply { diagnostics: "[]".into(), plan: serde_json::to_vec(plan).unwrap().into(), index }
}

fn next<T: Clone>(queue: &mut VecDeque<T>) -> Result<T, Status> {
    let first = if queue.len() > 1 { queue.pop_front() } else { queue.front().cloned() };
    first.ok_or_else(|| Status::internal("the test did not say what to answer"))
}

fn many<T: Send + 'static>(all: Vec<T>) -> Response<ResponseStream<T>> {
    Response::new(Box::pin(tokio_stream::iter(all.into_iter().map(Ok))))
}

impl Fake {
    fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock().unwrap()
    }

    /// Fails if this coordinator has no quorum.
    fn require_quorum(&self) -> Result<(), Status> {
        let alone = self.script().partitioned.as_ref() == Some(&self.address);
        if alone { Err(Status::unavailable("no leader with a quorum answered in time")) } else { Ok(()) }
    }

    fn record_change(&self, what: impl Into<String>, caller: Option<Caller>) {
        let caller = caller.expect("every change names its caller");
        self.script().changes.push((what.into(), caller.client, caller.serial));
    }
}

#[tonic::async_trait]
impl Identity for Fake {
    async fn hello(&self, request: Request<HelloRequest>) -> RpcResult<HelloReply> {
        assert!(reads_typed_reasons(request.metadata()));
        assert!(request.into_inner().program.starts_with("muster "));
        Ok(Response::new(HelloReply {
            protocol: 1,
            ca: self.script().ca_mark.clone(),
            ..HelloReply::default()
        }))
    }

    async fn join(&self, _: Request<JoinRequest>) -> RpcResult<JoinReply> {
        Err(Status::unimplemented(""))
    }

    async fn renew(&self, request: Request<RenewRequest>) -> RpcResult<RenewReply> {
        self.require_quorum()?;
        let csr = request.into_inner().csr_pem;
        let issued =
            self.ca.issue(&csr, &who(Role::Admin, "ann"), LEAF_LIFETIME, SystemClock::shared().now_ms());
        let mut script = self.script();
        script.renewals += 1;
        let endpoint = |address: &String| muster_proto::identity::Endpoint {
            node: 1,
            address: address.clone(),
            key_digest: "ab".repeat(32),
        };
        Ok(Response::new(RenewReply {
            certificate_pem: issued.unwrap().pem,
            ca_pem: self.ca.pem().to_owned(),
            coordinators: script.coordinators.iter().map(endpoint).collect(),
        }))
    }
}

#[tonic::async_trait]
impl Control for Fake {
    type EventsStream = ResponseStream<View>;
    type LogsStream = ResponseStream<LogData>;
    type RehearseStream = ResponseStream<View>;
    type AuditStream = ResponseStream<View>;
    type ExecStream = ResponseStream<ExecOutput>;
    type RunStream = ResponseStream<ExecOutput>;
    type ReadDataStream = ResponseStream<ExecOutput>;
    type TunnelStream = ResponseStream<TunnelOutput>;

    async fn status(&self, request: Request<StatusRequest>) -> RpcResult<View> {
        assert!(reads_typed_reasons(request.metadata()));
        self.require_quorum()?;
        Ok(Response::new(view(&next(&mut self.script().status)?)))
    }

    async fn plan(&self, _: Request<SpecRequest>) -> RpcResult<PlanReply> {
        let plan = self.script().plan.clone();
        plan.map(Response::new).ok_or_else(|| Status::internal("no plan"))
    }

    async fn apply(&self, request: Request<SpecRequest>) -> RpcResult<PlanReply> {
        let request = request.into_inner();
        self.record_change(format!("apply at {}: {}", request.at, request.yaml), request.caller);
        let scripted = self.script().apply.pop_front();
        match scripted {
            Some(answer) => answer.map(Response::new),
            None => {
                let plan = self.script().plan.clone().unwrap();
                Ok(Response::new(PlanReply { index: 813, ..plan }))
            }
        }
    }

    async fn events(&self, request: Request<EventsRequest>) -> RpcResult<Self::EventsStream> {
        let from = request.into_inner().from;
        let events = self.script().events.clone();
        Ok(many(events.iter().filter(|event| event.index.0 >= from).map(view).collect()))
    }

    async fn logs(&self, _: Request<LogsRequest>) -> RpcResult<Self::LogsStream> {
        let mut script = self.script();
        script.logs_from.push(self.address.clone());
        match &script.leader {
            Some(leader) if *leader != self.address => {
                let hint = script.leader_named.as_ref().unwrap_or(leader);
                let mut status = Status::unavailable("ask the leader");
                status.metadata_mut().insert("muster-leader", hint.parse().unwrap());
                Err(status)
            }
            _ => Ok(many(vec![LogData { data: "hello\n".into(), ..LogData::default() }])),
        }
    }

    /// Prints the requested command, then echoes its input.
    async fn exec(&self, request: Request<Streaming<ExecInput>>) -> RpcResult<Self::ExecStream> {
        let mut from = request.into_inner();
        let begin = from.message().await?.and_then(|first| first.begin).unwrap();
        let data = format!("{} {}\n", begin.slot, begin.argv.join(" ")).into();
        let first = ExecOutput { data, errors: "careful\n".into(), end: None };
        let last = ExecOutput { end: Some(ExecEnd { code: 3 }), ..ExecOutput::default() };
        let heard = from.take(if begin.input { usize::MAX } else { 0 });
        let heard = heard.take_while(|word| word.as_ref().is_ok_and(|word| !word.end));
        let heard =
            heard.map(|word| word.map(|word| ExecOutput { data: word.data, ..ExecOutput::default() }));
        let said = tokio_stream::once(Ok(first)).chain(heard).chain(tokio_stream::once(Ok(last)));
        Ok(Response::new(Box::pin(said)))
    }

    async fn run(&self, _: Request<Streaming<ExecInput>>) -> RpcResult<Self::RunStream> {
        Err(Status::unimplemented("no test starts a container"))
    }

    async fn top(&self, _: Request<StatusRequest>) -> RpcResult<View> {
        Err(Status::unimplemented("no test measures members"))
    }

    async fn set_scheduling(&self, request: Request<SetSchedulingRequest>) -> RpcResult<Changed> {
        let request = request.into_inner();
        self.record_change(format!("{} {}", request.host, request.scheduling), request.caller);
        Ok(Response::new(Changed { index: 9 }))
    }

    async fn remove_host(&self, request: Request<RemoveHostRequest>) -> RpcResult<Changed> {
        let request = request.into_inner();
        self.record_change(format!("remove host {}", request.host), request.caller);
        Ok(Response::new(Changed { index: 9 }))
    }

    async fn start_operation(&self, request: Request<StartOperationRequest>) -> RpcResult<Started> {
        let request = request.into_inner();
        let what = format!("{} {} {} {}", request.kind, request.service, request.slot, request.argument);
        self.record_change(what, request.caller);
        self.script().parameters.push(request.parameter);
        if let Some(status) = self.script().refusal.clone() {
            return Err(status);
        }
        // The tag `same` stands for an unchanged image.
        let operation = if request.argument.ends_with(":same") { 0 } else { 9 };
        Ok(Response::new(Started { operation, advice: String::new() }))
    }

    async fn steer_operation(&self, request: Request<SteerOperationRequest>) -> RpcResult<Changed> {
        let request = request.into_inner();
        let requested = format!("{} {} {}", request.verb, request.operation, request.question);
        self.record_change(requested.trim_end(), request.caller);
        Ok(Response::new(Changed { index: 1 }))
    }

    async fn operation(&self, _: Request<OperationRequest>) -> RpcResult<View> {
        Ok(Response::new(view(&next(&mut self.script().operation)?)))
    }

    async fn operations(&self, _: Request<OperationsRequest>) -> RpcResult<View> {
        Ok(Response::new(view(&self.script().operations)))
    }

    async fn remove_service(&self, _: Request<RemoveServiceRequest>) -> RpcResult<Changed> {
        Ok(Response::new(Changed { index: 9 }))
    }

    /// Like a coordinator of 0.1, the access table denies this call.
    async fn tunnel(&self, _: Request<Streaming<TunnelInput>>) -> RpcResult<Self::TunnelStream> {
        Err(Status::internal("the access table has no row for this call"))
    }

    async fn conn(&self, _: Request<ConnRequest>) -> RpcResult<View> {
        let json = r#"[{"role":"write","url":"postgresql://a"},{"role":"write","url":"postgresql://b"}]"#;
        Ok(Response::new(View { json: json.into() }))
    }

    async fn create_token(&self, _: Request<CreateTokenRequest>) -> RpcResult<Token> {
        let coordinators = vec!["10.0.0.1:7400".to_owned(), "10.0.0.2:7400".to_owned()];
        Ok(Response::new(Token {
            token: "mt1.h.a.b".to_owned(),
            expires_at_ms: 1_795_501_721_000,
            coordinators,
        }))
    }

    async fn operators(&self, _: Request<OperatorsRequest>) -> RpcResult<View> {
        let json = r#"[{"name":"ada","role":"admin","key":"0011","serial":"40","expires":4102444800000,"revoked":null},
            {"name":"eve","role":"viewer","key":"2233","serial":"41","expires":0,"revoked":"stolen"}]"#;
        Ok(Response::new(View { json: json.into() }))
    }

    async fn revoke(&self, request: Request<RevokeRequest>) -> RpcResult<Revoked> {
        let request = request.into_inner();
        let serials = if request.operator == "eve" { vec![] } else { vec!["40".to_owned()] };
        Ok(Response::new(Revoked { serials }))
    }

    async fn issue_operator(&self, _: Request<IssueOperatorRequest>) -> RpcResult<Issued> {
        Err(Status::unimplemented(""))
    }

    async fn secrets(&self, _: Request<SecretsRequest>) -> RpcResult<View> {
        let json = r#"[{"name":"web/user-app","service":"web","version":2,"changed":0,"stops":false,"refused":false,"rotation":"open sessions stay"}]"#;
        Ok(Response::new(View { json: json.into() }))
    }

    async fn explain(&self, _: Request<ExplainRequest>) -> RpcResult<View> {
        if let Some(explanation) = &self.script().explanation {
            return Ok(Response::new(view(explanation)));
        }
        let json = r#"{"about":"web","sections":[{"title":"Gates","lines":["healthy"]}],"events":[]}"#;
        Ok(Response::new(View { json: json.into() }))
    }

    async fn what_if(&self, _: Request<WhatIfRequest>) -> RpcResult<View> {
        let json = r#"{"host":"h1","services":[],"control_plane":null}"#;
        Ok(Response::new(View { json: json.into() }))
    }

    type SaveSnapshotStream = tokio_stream::Empty<Result<SnapshotData, Status>>;

    async fn save_snapshot(&self, _: Request<SaveSnapshotRequest>) -> RpcResult<Self::SaveSnapshotStream> {
        Err(Status::unimplemented("no test saves one"))
    }

    async fn settle_host(&self, _: Request<SettleHostRequest>) -> RpcResult<Changed> {
        Err(Status::unimplemented("no test settles one"))
    }

    async fn adopt_service(&self, request: Request<AdoptServiceRequest>) -> RpcResult<Adopted> {
        let request = request.into_inner();
        self.record_change(format!("adopt {}", request.service), request.caller);
        Ok(Response::new(Adopted { index: 9, made_anew: vec!["files/user-app".to_owned()] }))
    }

    async fn request_backup(
        &self,
        _: Request<muster_proto::control::RequestBackupRequest>,
    ) -> RpcResult<Changed> {
        Err(Status::unimplemented("no test requests one"))
    }

    async fn release_brake(&self, _: Request<ReleaseBrakeRequest>) -> RpcResult<Changed> {
        Err(Status::unimplemented("no test releases it"))
    }

    async fn coordinators(&self, _: Request<CoordinatorsRequest>) -> RpcResult<View> {
        let coordinators = self.script().group.clone();
        Ok(Response::new(view(&GroupView {
            agreed: self.require_quorum().is_ok(),
            last_log: 9,
            coordinators,
        })))
    }

    async fn ca(&self, _: Request<CaRequest>) -> RpcResult<View> {
        self.script().ca_mark = mark(self.ca.pem());
        let (digest, long_ago) = (self.ca.digest().to_string(), Timestamp(0));
        let cas = vec![CaLine { digest, signs: true, made: long_ago, expires: long_ago }];
        Ok(Response::new(view(&CaView {
            certificates: Vec::new(),
            cas,
            begun: None,
            rotated: None,
            waits: Vec::new(),
        })))
    }

    async fn rotate_ca(&self, _: Request<RotateCaRequest>) -> RpcResult<Changed> {
        Err(Status::unimplemented("no test rotates it"))
    }

    async fn remove_coordinator(&self, request: Request<RemoveCoordinatorRequest>) -> RpcResult<Changed> {
        let request = request.into_inner();
        self.record_change(format!("remove coordinator {}", request.coordinator), request.caller);
        Ok(Response::new(Changed { index: 9 }))
    }

    async fn image_layers(
        &self,
        _: Request<muster_proto::control::ImageLayersRequest>,
    ) -> Result<Response<muster_proto::control::ImageLayersReply>, Status> {
        Err(Status::unimplemented("no test pushes one"))
    }

    async fn begin_image(&self, _: Request<BeginImageRequest>) -> RpcResult<ImageUpload> {
        Err(Status::unimplemented("no test pushes one"))
    }

    async fn send_image(&self, _: Request<SendImageRequest>) -> RpcResult<ImageUpload> {
        Err(Status::unimplemented("no test pushes one"))
    }

    async fn image_push(&self, _: Request<ImagePushRequest>) -> RpcResult<View> {
        Err(Status::unimplemented("no test pushes one"))
    }

    async fn plan_images(&self, _: Request<muster_proto::control::PlanImagesRequest>) -> RpcResult<View> {
        Err(Status::unimplemented("as a coordinator before 0.2.0"))
    }

    async fn apply_pinned(
        &self,
        _: Request<muster_proto::control::ApplyPinnedRequest>,
    ) -> RpcResult<PlanReply> {
        Err(Status::unimplemented("as a coordinator before 0.2.0"))
    }

    async fn report_recovery_drill(
        &self,
        _: Request<muster_proto::control::RecoveryDrillReport>,
    ) -> RpcResult<Changed> {
        Err(Status::unimplemented("as a coordinator before 0.5.0"))
    }

    async fn report_apply(&self, _: Request<muster_proto::control::ApplyReport>) -> RpcResult<Changed> {
        Err(Status::unimplemented("as a coordinator before 0.2.0"))
    }

    async fn update_image(
        &self,
        _: Request<muster_proto::control::UpdateImageRequest>,
    ) -> RpcResult<Started> {
        Err(Status::unimplemented("as a coordinator before 0.2.0"))
    }

    async fn deploy(&self, _: Request<muster_proto::control::DeployRequest>) -> RpcResult<Changed> {
        Err(Status::unimplemented("deploy"))
    }

    async fn history(&self, _: Request<muster_proto::control::HistoryRequest>) -> RpcResult<View> {
        Err(Status::unimplemented("history"))
    }

    async fn plan_rollback(&self, _: Request<muster_proto::control::RollbackRequest>) -> RpcResult<View> {
        Err(Status::unimplemented("plan_rollback"))
    }

    async fn rollback(&self, _: Request<muster_proto::control::RollbackRequest>) -> RpcResult<Started> {
        Err(Status::unimplemented("rollback"))
    }

    async fn live_spec(&self, _: Request<muster_proto::control::LiveSpecRequest>) -> RpcResult<View> {
        Err(Status::unimplemented("live_spec"))
    }

    async fn plan_upgrade(
        &self,
        _: Request<muster_proto::control::UpgradeServiceRequest>,
    ) -> RpcResult<muster_proto::control::View> {
        Err(Status::unimplemented("as a coordinator before 0.2.0"))
    }

    async fn restore(&self, _: Request<muster_proto::control::RestoreRequest>) -> RpcResult<Started> {
        Err(Status::unimplemented("as a coordinator before 0.2.0"))
    }

    async fn kept_data(&self, _: Request<muster_proto::control::KeptDataRequest>) -> RpcResult<View> {
        Err(Status::unimplemented("as a coordinator before 0.2.0"))
    }

    async fn read_data(
        &self,
        _: Request<muster_proto::control::ReadDataRequest>,
    ) -> RpcResult<ResponseStream<ExecOutput>> {
        Err(Status::unimplemented("as a coordinator before 0.4.0"))
    }

    async fn dismiss_data(
        &self,
        _: Request<muster_proto::control::DismissDataRequest>,
    ) -> RpcResult<Changed> {
        Err(Status::unimplemented("as a coordinator before 0.4.0"))
    }

    async fn take_updates(&self, _: Request<muster_proto::control::TakeUpdatesRequest>) -> RpcResult<View> {
        Err(Status::unimplemented("as a coordinator before 0.4.0"))
    }

    async fn activity(&self, _: Request<muster_proto::control::ActivityRequest>) -> RpcResult<View> {
        Err(Status::unimplemented("as a coordinator before 0.4.0"))
    }

    async fn cancel_statement(
        &self,
        _: Request<muster_proto::control::CancelStatementRequest>,
    ) -> RpcResult<Changed> {
        Err(Status::unimplemented("as a coordinator before 0.4.0"))
    }

    async fn rehearse(
        &self,
        _: Request<muster_proto::control::DeployedImage>,
    ) -> RpcResult<ResponseStream<View>> {
        Err(Status::unimplemented("as a coordinator before 0.4.0"))
    }

    async fn own_images(&self, _: Request<muster_proto::control::OwnImagesRequest>) -> RpcResult<View> {
        Err(Status::unimplemented("as a coordinator before 0.4.0"))
    }

    async fn doctor(&self, _: Request<muster_proto::control::DoctorRequest>) -> RpcResult<View> {
        Err(Status::unimplemented("as a coordinator before 0.4.0"))
    }

    async fn bundle(&self, _: Request<muster_proto::control::DoctorRequest>) -> RpcResult<View> {
        Err(Status::unimplemented("as a coordinator before 0.4.0"))
    }

    async fn recall_data(&self, _: Request<muster_proto::control::KeptRequest>) -> RpcResult<Started> {
        Err(Status::unimplemented("as a coordinator before 0.2.0"))
    }

    async fn discard_data(&self, _: Request<muster_proto::control::KeptRequest>) -> RpcResult<Changed> {
        Err(Status::unimplemented("as a coordinator before 0.2.0"))
    }

    async fn upgrade_service(
        &self,
        _: Request<muster_proto::control::UpgradeServiceRequest>,
    ) -> RpcResult<Started> {
        Err(Status::unimplemented("as a coordinator before 0.2.0"))
    }

    async fn set_secret(&self, _: Request<muster_proto::control::SetSecretRequest>) -> RpcResult<Changed> {
        Err(Status::unimplemented("as a coordinator before 0.2.0"))
    }

    async fn remove_secret(&self, _: Request<muster_proto::control::SecretRequest>) -> RpcResult<Changed> {
        Err(Status::unimplemented("as a coordinator before 0.2.0"))
    }

    async fn import_platform(
        &self,
        _: Request<muster_proto::control::ImportPlatformRequest>,
    ) -> RpcResult<muster_proto::control::View> {
        Err(Status::unimplemented("as a coordinator before 0.2.0"))
    }

    async fn read_secret(
        &self,
        _: Request<muster_proto::control::SecretRequest>,
    ) -> RpcResult<muster_proto::control::SecretValue> {
        Err(Status::unimplemented("as a coordinator before 0.2.0"))
    }

    async fn registry_login(
        &self,
        _: Request<muster_proto::control::RegistryLoginRequest>,
    ) -> RpcResult<Changed> {
        Err(Status::unimplemented("as a coordinator before 0.2.0"))
    }

    async fn registry_logout(
        &self,
        _: Request<muster_proto::control::RegistryLogoutRequest>,
    ) -> RpcResult<Changed> {
        Err(Status::unimplemented("as a coordinator before 0.2.0"))
    }

    async fn registries(&self, _: Request<muster_proto::control::RegistriesRequest>) -> RpcResult<View> {
        Err(Status::unimplemented("as a coordinator before 0.2.0"))
    }

    async fn images(&self, _: Request<ImagesRequest>) -> RpcResult<View> {
        let json = r#"[{"host":"h1","images":[{"name":"app:1","id":"sha256:00","bytes":3145728,"needed":true}]},
            {"host":"h2","images":null}]"#;
        Ok(Response::new(View { json: json.into() }))
    }

    async fn test_notify(&self, _: Request<muster_proto::control::TestNotifyRequest>) -> RpcResult<View> {
        Err(Status::unimplemented("tested with real coordinators"))
    }

    async fn net(&self, _: Request<NetRequest>) -> RpcResult<View> {
        Err(Status::unimplemented("no test asks for the mesh"))
    }

    async fn audit(&self, _: Request<EventsRequest>) -> RpcResult<Self::AuditStream> {
        tokio::time::sleep(Duration::ZERO).await;
        Err(Status::unimplemented(""))
    }
}
