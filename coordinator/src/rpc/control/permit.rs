//! Limits a deployer to the apps of its grant, within the methods that the access table allows.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use muster_core::state::State;
use muster_model::ids::Name;
use muster_model::spec::deployed_app;
use muster_model::view::PlatformView;
use muster_runtime::access;
use muster_runtime::audit::{Audit, Refusal};
use muster_runtime::identity::{Identity, Role};
use muster_runtime::server::Peer;
use tonic::{Request, Status};

use super::{Controls, audited};

/// What the sender of a request may touch.
pub(super) struct Permit {
    pub identity: Identity,
    /// The apps of a deployer, and the state that has their child services.
    limit: Option<(BTreeSet<Name>, Arc<State>)>,
    address: Option<SocketAddr>,
    audit: Arc<dyn Audit>,
}

impl Controls {
    pub(super) async fn permit<T: Sync>(&self, request: &Request<T>) -> Result<Permit, Status> {
        let address = request.extensions().get::<Peer>().map(|peer| peer.address);
        let permit = Permit {
            identity: access::identity(request)?.clone(),
            limit: None,
            address,
            audit: Arc::clone(&self.audit),
        };
        if permit.identity.role != Role::Deployer {
            return Ok(permit);
        }
        let state = self.read().await?;
        let grant = state.grants.get(access::certificate(request)?.key.as_str());
        match grant.filter(|grant| self.now(&state) < grant.expires).map(|grant| grant.services.clone()) {
            Some(apps) => Ok(Permit { limit: Some((apps, state)), ..permit }),
            None => Err(permit
                .refuse("use this key, whose access has ended: create another with `muster operator add`")),
        }
    }
}

impl Permit {
    /// The error for an action, which is also written to the audit log.
    pub fn refuse(&self, action: &str) -> Status {
        let reason = format!("{} may not {}", self.identity, audited(action));
        if let Some(address) = self.address {
            self.audit.refused(&Refusal {
                address,
                identity: Some(self.identity.clone()),
                method: None,
                reason: reason.clone(),
            });
        }
        Status::permission_denied(reason)
    }

    pub const fn is_limited(&self) -> bool {
        self.limit.is_some()
    }

    /// A deployer's apps; empty for any other role.
    pub fn apps(&self) -> Vec<String> {
        self.limit.iter().flat_map(|(apps, _)| apps).map(Name::to_string).collect()
    }

    pub fn covers(&self, service: &Name) -> bool {
        self.limit.as_ref().is_none_or(|(apps, state)| {
            let root = state.root(service);
            apps.contains(root) && state.services.get(root).is_none_or(|row| row.spec.kind.as_str() == "app")
        })
    }

    /// Requires access to a service, or to the service of a slot.
    pub fn require(&self, target: &str) -> Result<(), Status> {
        let service = target.split('/').next().unwrap_or_default();
        let is_allowed =
            Name::new(service).map_or_else(|_| !self.is_limited(), |service| self.covers(&service));
        if is_allowed { Ok(()) } else { Err(self.refuse(&format!("access the service `{service}`"))) }
    }

    /// Only an admin may push other images than those of a deploy.
    pub fn require_image(&self, image: &str) -> Result<(), Status> {
        let is_allowed =
            self.identity.role == Role::Admin || deployed_app(image).is_some_and(|app| self.covers(&app));
        if is_allowed { Ok(()) } else { Err(self.refuse(&format!("push the image {image}"))) }
    }

    /// Removes what concerns other services.
    pub fn narrow(&self, view: &mut PlatformView) {
        if self.is_limited() {
            view.services.retain(|service| self.covers(&service.name));
            view.operations.retain(|operation| self.covers(&operation.service));
            for disk in view.hosts.iter_mut().filter_map(|host| host.disk.as_mut()) {
                disk.consumers
                    .retain(|consumer| consumer.service.as_ref().is_none_or(|name| self.covers(name)));
            }
            view.updates.clear();
            view.advice = Some(Vec::new());
            (view.backup, view.drills, view.notices, view.problems, view.entry_points) = Default::default();
        }
    }
}
