//! Deploys, rollbacks and deployers.

use muster_proto::control::{
    Caller, DeployRequest, DeployedImage, HistoryRequest, IssueOperatorRequest, LiveSpecRequest,
    RollbackRequest,
};

use super::example::Example;

pub fn first() -> Vec<Example> {
    let caller = Some(Caller { client: "ci".into(), serial: 1 });
    let image = DeployedImage {
        name: "deploy.invalid/web:1".into(),
        fingerprint: "sha256:0123".into(),
        commit: "abc".into(),
    };
    vec![
        Example::of(DeployRequest {
            caller: caller.clone(),
            images: vec![image],
            ..DeployRequest::default()
        }),
        Example::of(HistoryRequest { service: "web".into() }),
        Example::of(RollbackRequest {
            caller,
            service: "web".into(),
            to: 1,
            from: 2,
            image_only: true,
            remove_restrictions: true,
        }),
        Example::of(LiveSpecRequest {}),
        Example::of(IssueOperatorRequest {
            services: vec!["web".into()],
            life_seconds: 60,
            ..Default::default()
        }),
    ]
}

pub fn second() -> Vec<Example> {
    vec![Example::of(DeployRequest { began: 1_000, queue: true, ..DeployRequest::default() })]
}
