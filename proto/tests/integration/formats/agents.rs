//! Examples of the messages between agents and coordinators.

use std::collections::HashMap;

use muster_proto::agents::*;

use super::example::Example;

pub fn first() -> Vec<Example> {
    let sent = agent_messages().map(|message| Example::of(FromAgent { message: Some(message) }));
    let received = coordinator_messages().map(|message| Example::of(ToAgent { message: Some(message) }));
    sent.into_iter().chain(received).chain(programs()).chain(images()).collect()
}

/// The session messages that an agent sends.
fn agent_messages() -> [from_agent::Message; 4] {
    [
        from_agent::Message::Hello(AgentHello {
            protocol_min: 1,
            protocol_max: 2,
            features: vec!["images".into()],
            boot: "b1".into(),
            incarnation: 3,
            plan_counter: 7,
            adopted: true,
        }),
        from_agent::Message::Beat(Beat {
            sequence: 5,
            incarnation: 3,
            plan_counter: 7,
            ca: "0123".into(),
            ..Beat::default()
        }),
        from_agent::Message::Report("{\"boot\":\"b1\"}".into()),
        from_agent::Message::Log(LogChunk {
            request: 9,
            data: "ready\n".into(),
            end: true,
            error: "the member is gone".into(),
        }),
    ]
}

/// The session messages that an agent receives.
fn coordinator_messages() -> [to_agent::Message; 8] {
    let down = DownHost {
        impaired: false,
        host: "0123456789abcdef".into(),
        name: "host-2".into(),
        addresses: vec!["10.210.2.2".into(), "10.210.2.3".into()],
    };
    [
        to_agent::Message::Welcome(Welcome { protocol: 1, beat_every_ms: 1_000 }),
        to_agent::Message::Ack(Ack {
            sequence: 5,
            coordinators: vec!["10.0.0.1:7400".into(), "10.0.0.2:7400".into()],
            down: vec![down],
            quiet: true,
            ca: "0123".into(),
            images: vec!["muster/postgres:17".into()],
            ..Ack::default()
        }),
        // Only one secret, because a map has no stable encoding order.
        to_agent::Message::Plan(PlanUpdate {
            plan: "{\"members\":[]}".into(),
            secrets: HashMap::from([("pg-main/app".into(), "password".into())]),
        }),
        to_agent::Message::Log(LogRequest {
            request: 9,
            member: 4,
            tail: 100,
            follow: true,
            cancel: true,
            bundle: true,
            ..LogRequest::default()
        }),
        to_agent::Message::NotLeader(NotLeader { leader: "10.0.0.2:7400".into() }),
        to_agent::Message::Image(ImageOffer {
            sha256: "89ab".into(),
            size: 400 << 20,
            names: vec!["shop:1.4".into()],
            ids: vec!["sha256:4567".into(), "sha256:cdef".into()],
            ready: true,
            ..ImageOffer::default()
        }),
        to_agent::Message::Keepsake(Keepsake { incarnation: 3, index: 1_234, body: "eJyr".into() }),
        to_agent::Message::Program(ProgramRequest {
            request: 10,
            member: 4,
            argv: vec!["psql".into(), "-l".into()],
            terminal: Some(TerminalSize { rows: 50, columns: 132 }),
            input: true,
            main: false,
            kept: None,
        }),
    ]
}

fn programs() -> Vec<Example> {
    vec![
        Example::of(ProgramOutput {
            request: 10,
            data: "postgres\n".into(),
            errors: "no such table\n".into(),
            end: Some(ProgramEnd { code: 137, error: "killed".into() }),
        }),
        Example::of(ProgramInput {
            data: "select 1;\n".into(),
            end: true,
            terminal: Some(TerminalSize { rows: 24, columns: 80 }),
        }),
    ]
}

fn images() -> Vec<Example> {
    vec![
        Example::of(ImagePartRequest { sha256: "89ab".into(), offset: 256 << 10 }),
        Example::of(ImagePartReply { data: "part".into() }),
        Example::of(ImageStateRequest {
            sha256: "89ab".into(),
            state: "failed".into(),
            text: "no space".into(),
        }),
        Example::of(ImageStateReply {}),
    ]
}

/// Image pins, copies between hosts and builds.
pub fn second() -> Vec<Example> {
    let build = ImageBuild {
        arguments: HashMap::from([("GOPROXY".into(), "off".into())]),
        no_cache: true,
        ..ImageBuild::default()
    };
    let offer = ImageOffer { fingerprint: "sha256:0123".into(), build: Some(build), ..ImageOffer::default() };
    let request = ImageRequest { request: 11, query: "{\"upload\":{\"sha256\":\"89ab\"}}".into() };
    vec![
        Example::of(ToAgent { message: Some(to_agent::Message::Image(offer)) }),
        Example::of(ToAgent { message: Some(to_agent::Message::ImageRequest(request)) }),
        Example::of(UploadImageRequest { sha256: "89ab".into(), offset: 256 << 10, data: "part".into() }),
        Example::of(UploadImageReply { have: 512 << 10 }),
        Example::of(ToAgent {
            message: Some(to_agent::Message::Tunnel(TunnelRequest { request: 3, member: 7, port: 5000 })),
        }),
        Example::of(TunnelFrame { request: 3, frame: "frame".into() }),
        Example::of(LogRequest { since_ms: 60_000, stored_slot: "web/1".into(), ..LogRequest::default() }),
        Example::of(Beat {
            silent_ms: HashMap::from([("0123456789abcdef".into(), 2_500)]),
            ..Beat::default()
        }),
        Example::of(MetricsRequest { node: 2 }),
        Example::of(MetricsReply { page: "# EOF\n".into() }),
        Example::of(CollectRequest { signal: "logs".into(), received: 6 }),
        Example::of(CollectReply {
            sequence: 7,
            data: "batch".into(),
            node: 2,
            name: "second".into(),
            host: "host-2".into(),
        }),
        Example::of(ToAgent {
            message: Some(to_agent::Message::Traces(TraceParents {
                parents: vec![TraceParent {
                    member: 7,
                    trace_id: vec![1; 16].into(),
                    span_id: vec![2; 8].into(),
                }],
            })),
        }),
    ]
}

/// Impaired hosts.
pub fn third() -> Vec<Example> {
    vec![
        Example::of(Beat {
            loss_percent: HashMap::from([("0123456789abcdef".into(), 30)]),
            disk_fault_ms: 8_000,
            disk_failing: true,
            ..Beat::default()
        }),
        Example::of(Ack { fenced: vec!["172.31.10.3".into()], ..Ack::default() }),
        Example::of(DownHost { impaired: true, ..DownHost::default() }),
    ]
}
