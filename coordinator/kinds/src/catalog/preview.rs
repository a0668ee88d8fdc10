//! Renders a catalog service on made-up hosts, so that a template that fails is found before the spec is applied.

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, Name};
use muster_model::plan::Rendered;
use muster_model::spec::{PlatformSpec, ServiceSpec};

use crate::kind;
use crate::kind::discovery::TargetGroup;
use crate::kind::routing::Routing;
use crate::kind::{Kind, Peer, Problem, RenderContext, Used, parts};

/// Most members that are made up for one service.
const MEMBERS_MAX: u32 = 5;

fn members(name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Peer> {
    let Some(layout) = kind(spec.kind.as_str()).map(|kind| kind.layout(name, spec)) else {
        return Vec::new();
    };
    let position = platform.services.keys().position(|other| other == name).unwrap_or(0) % 10;
    let member = |slot: u32| {
        let address = |network: &Name| {
            let address = platform
                .network(network)?
                .subnet
                .hosts()
                .nth(position * MEMBERS_MAX as usize + slot as usize)?;
            Some((network.clone(), address))
        };
        let (host, addresses) =
            (parts::known_name(&format!("h{slot}")), layout.networks.iter().filter_map(address).collect());
        Peer { slot, member: MemberId(slot.into()), host, addresses, tls: false }
    };
    (1..=layout.slots.clamp(1, MEMBERS_MAX)).map(member).collect()
}

/// The renderings of its first members.
///
/// # Errors
/// A template fails.
pub fn preview(name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Result<Vec<Rendered>, Problem> {
    let used = |name: Name| {
        let spec = platform.services.get(&name)?;
        Some((name.clone(), Used { spec, peers: members(&name, spec, platform), children: BTreeMap::new() }))
    };
    let uses = super::Catalog.uses(spec).into_iter().filter_map(used).collect();
    let peers = members(name, spec, platform);
    let labels = BTreeMap::from([("job".to_owned(), "example".to_owned())]);
    let targets = [TargetGroup { targets: vec!["192.0.2.1:9100".to_owned()], labels }];
    let render = |me| {
        super::render::render(&RenderContext {
            platform_id: "preview",
            platform,
            service: name,
            spec,
            me,
            peers: &peers,
            children: &BTreeMap::new(),
            owner: None,
            uses: &uses,
            joins_existing: false,
            newcomer: false,
            secret_versions: &BTreeMap::new(),
            routing: &Routing::default(),
            targets: &targets,
            assignment: &Default::default(),
            backup_keys: &[],
            forwarders: None,
        })
    };
    peers.iter().map(render).collect()
}
