//! Examples of the messages between the CLI and coordinators.

use muster_proto::control::*;

use super::example::Example;

pub fn first() -> Vec<Example> {
    let groups = [platform(), members(), services(), hosts(), operators(), coordinators(), images()];
    groups.into_iter().flatten().collect()
}

fn caller() -> Option<Caller> {
    Some(Caller { client: "5f3c".into(), serial: 8 })
}

fn platform() -> Vec<Example> {
    vec![
        Example::of(StatusRequest { service: "pg-main".into(), allow_stale: false }),
        Example::of(View { json: "{\"name\":\"demo\"}".into() }),
        Example::of(SpecRequest {
            caller: caller(),
            yaml: "platform: demo\n".into(),
            at: 1_233,
            ..Default::default()
        }),
        Example::of(PlanReply { diagnostics: "[]".into(), plan: "{}".into(), index: 1_234 }),
        Example::of(EventsRequest { from: 1_000, tail: 50, follow: true, allow_stale: false }),
        Example::of(ExplainRequest { about: "pg-main".into() }),
        Example::of(WhatIfRequest {
            host: "host-1".into(),
            hosts: vec!["host-2".into(), "host-3".into()],
            zone: "a".into(),
            coordinators: vec!["2".into()],
        }),
        Example::of(NetRequest {}),
    ]
}

fn members() -> Vec<Example> {
    let begin = ExecBegin {
        slot: "pg-main/1".into(),
        argv: vec!["psql".into(), "-l".into()],
        terminal: Some(TerminalSize { rows: 50, columns: 132 }),
        input: true,
        run: None,
    };
    vec![
        Example::of(LogsRequest { slot: "pg-main/1".into(), tail: 100, follow: true, selection: None }),
        Example::of(LogData { data: "ready\n".into(), ..LogData::default() }),
        Example::of(ExecInput {
            begin: Some(begin),
            data: "select 1;\n".into(),
            end: true,
            terminal: Some(TerminalSize { rows: 24, columns: 80 }),
        }),
        Example::of(ExecOutput {
            data: "postgres\n".into(),
            errors: "no such table\n".into(),
            end: Some(ExecEnd { code: 137 }),
        }),
    ]
}

fn services() -> Vec<Example> {
    vec![
        Example::of(StartOperationRequest {
            caller: caller(),
            kind: "replace".into(),
            service: "pg-main".into(),
            slot: "pg-main/1".into(),
            argument: "confirm-lost".into(),
            parameter: None,
        }),
        Example::of(Started { operation: 12, advice: "members: 3".into() }),
        Example::of(SteerOperationRequest {
            caller: caller(),
            operation: 12,
            verb: "continue".into(),
            argument: "yes".into(),
            question: "lost".into(),
        }),
        Example::of(OperationRequest { operation: 12 }),
        Example::of(OperationsRequest { ended_too: true }),
        Example::of(RemoveServiceRequest { caller: caller(), service: "pg-main".into(), destroy_data: true }),
        Example::of(AdoptServiceRequest { caller: caller(), service: "pg-main".into() }),
        Example::of(Adopted { index: 1_234, made_anew: vec!["pg-main/app".into()] }),
        Example::of(ConnRequest {
            service: "pg-main".into(),
            user: "app".into(),
            ca: "ca.pem".into(),
            ..Default::default()
        }),
        Example::of(SecretsRequest { service: "pg-main".into(), declared: false }),
    ]
}

fn hosts() -> Vec<Example> {
    vec![
        Example::of(SetSchedulingRequest {
            caller: caller(),
            host: "host-1".into(),
            scheduling: "maintenance".into(),
            accept_outage: true,
        }),
        Example::of(Changed { index: 1_234 }),
        Example::of(RemoveHostRequest { caller: caller(), host: "host-1".into(), give_up: false }),
        Example::of(SettleHostRequest { caller: caller(), host: "host-1".into() }),
        Example::of(ReleaseBrakeRequest { caller: caller() }),
    ]
}

fn operators() -> Vec<Example> {
    vec![
        Example::of(CreateTokenRequest { caller: caller(), role: "host".into(), life_seconds: 3_600 }),
        Example::of(Token {
            token: "token".into(),
            expires_at_ms: 1_790_000_000_000,
            coordinators: vec!["10.0.0.1:7400".into(), "10.0.0.2:7400".into()],
        }),
        Example::of(IssueOperatorRequest {
            life_seconds: Default::default(),
            services: Default::default(),
            caller: caller(),
            csr_pem: "request".into(),
            role: "viewer".into(),
            name: "anna".into(),
        }),
        Example::of(Issued { certificate_pem: "certificate".into(), ca_pem: "authority".into() }),
        Example::of(OperatorsRequest {}),
        Example::of(RevokeRequest { host: "host-1".into(), operator: "anna".into(), why: "lost".into() }),
        Example::of(Revoked { serials: vec!["01".into(), "02".into()] }),
    ]
}

fn coordinators() -> Vec<Example> {
    vec![
        Example::of(CoordinatorsRequest {}),
        Example::of(RemoveCoordinatorRequest { caller: caller(), coordinator: "2".into() }),
        Example::of(CaRequest {}),
        Example::of(RotateCaRequest { caller: caller(), without: vec!["host-2".into()] }),
        Example::of(SaveSnapshotRequest {}),
        Example::of(SnapshotData { data: "state".into() }),
    ]
}

fn images() -> Vec<Example> {
    vec![
        Example::of(BeginImageRequest {
            sha256: "89ab".into(),
            size: 400 << 20,
            names: vec!["shop:1.4".into()],
            ids: vec!["sha256:4567".into(), "sha256:cdef".into()],
            hosts: vec!["host-1".into()],
            deadline_s: 600,
            ..BeginImageRequest::default()
        }),
        Example::of(ImageUpload { have: 256 << 10 }),
        Example::of(SendImageRequest { sha256: "89ab".into(), offset: 256 << 10, data: "part".into() }),
        Example::of(ImagePushRequest { sha256: "89ab".into() }),
        Example::of(ImagesRequest {}),
    ]
}

/// Image pins, builds and registry logins.
pub fn second() -> Vec<Example> {
    let caller = || Some(Caller { client: "c1".into(), serial: 2 });
    let registry = || "registry.example:5000".to_owned();
    let build = ImageBuild {
        arguments: [("GOPROXY".into(), "off".into())].into(),
        no_cache: true,
        ..ImageBuild::default()
    };
    let spec = SpecRequest { caller: caller(), yaml: "muster: 1\n".into(), at: 9, catalog: "{}".into() };
    vec![
        Example::of(BeginImageRequest {
            architectures: vec!["arm64".into()],
            build: Some(build),
            ..BeginImageRequest::default()
        }),
        Example::of(PlanImagesRequest {
            yaml: "muster: 1\n".into(),
            images: vec!["muster/writer:0.1.0".into()],
            catalog: "{}".into(),
        }),
        Example::of(ApplyPinnedRequest { spec: Some(spec), pins: "{}".into() }),
        Example::of(UpdateImageRequest { caller: caller(), service: "web".into(), image: "shop:1.4".into() }),
        Example::of(RegistryLoginRequest {
            caller: caller(),
            registry: registry(),
            username: "ci".into(),
            password: "password".into(),
        }),
        Example::of(RegistryLogoutRequest { caller: caller(), registry: registry() }),
        Example::of(RegistriesRequest {}),
    ]
}

pub fn third() -> Vec<Example> {
    use start_operation_request::Parameter;
    let parameters = [
        Parameter::Image("shop:1.4".into()),
        Parameter::Members(3),
        Parameter::DrillYaml("service: pg\n".into()),
        Parameter::Secret("app".into()),
        Parameter::ConfirmLost(true),
    ];
    let request = |parameter| StartOperationRequest { parameter: Some(parameter), ..Default::default() };
    parameters
        .into_iter()
        .map(request)
        .map(Example::of)
        .chain(secrets())
        .chain(connections())
        .chain(stored_logs())
        .chain([apply_report()])
        .chain(backups())
        .collect()
}

fn secrets() -> Vec<Example> {
    let name = || "smtp".to_owned();
    vec![
        Example::of(SecretsRequest { service: "web".into(), declared: true }),
        Example::of(SetSecretRequest {
            caller: caller(),
            name: name(),
            value: "value".into(),
            generate: true,
        }),
        Example::of(SecretRequest { caller: caller(), name: name() }),
        Example::of(SecretValue { value: "value".into() }),
    ]
}

fn connections() -> Vec<Example> {
    let (service, user, ca) = ("pg-main".into(), "app".into(), "ca.pem".into());
    let begin = TunnelBegin { service, port: 5432, read: true, user, ca, local_port: 15_432 };
    vec![
        Example::of(ConnRequest { details: true, read: true, ..Default::default() }),
        Example::of(TunnelInput { begin: Some(begin), frame: "frame".into() }),
        Example::of(TunnelOutput { opened: "{}".into(), frame: "frame".into() }),
    ]
}

fn apply_report() -> Example {
    let steps = vec![ApplyStep { name: "plan".into(), start_ms: 2, end_ms: 40 }];
    Example::of(ApplyReport { index: 9, elapsed_ms: 3_000, steps, error: "timeout".into() })
}

fn stored_logs() -> [Example; 2] {
    let selection = Some(LogSelection {
        since_ms: 60_000,
        stored: true,
        fall_back: true,
        member: 17,
        ..LogSelection::default()
    });
    [
        Example::of(LogsRequest { selection, ..LogsRequest::default() }),
        Example::of(LogData { header: true, notice: "from the log store".into(), ..LogData::default() }),
    ]
}

fn backups() -> [Example; 6] {
    use muster_proto::control::{
        ImportPlatformRequest, KeptDataRequest, KeptRequest, RequestBackupRequest, RestoreRequest,
        UpgradeServiceRequest,
    };
    [
        Example::of(UpgradeServiceRequest {
            caller: caller(),
            service: "db".into(),
            to: "17".into(),
            rehearse: true,
        }),
        Example::of(RequestBackupRequest {
            caller: caller(),
            service: "db".into(),
            full: true,
            verify: true,
            backup: "20260301-030002F".into(),
            lineage: "20260301T030000Z".into(),
        }),
        Example::of(RestoreRequest {
            caller: caller(),
            service: "db".into(),
            as_name: "copy".into(),
            source_json: b"{}".to_vec().into(),
            confirm_lost: true,
            empty: true,
        }),
        Example::of(KeptDataRequest {}),
        Example::of(KeptRequest { caller: caller(), id: "3".into(), ..KeptRequest::default() }),
        Example::of(ImportPlatformRequest { caller: caller(), step: b"{}".to_vec().into() }),
    ]
}
