//! Requests each route of the copy at the public port of its gateway, from the container `muster-backup`.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use muster_model::ids::Name;
use muster_model::spec::{BACKUP_SERVICE, GATEWAY_KIND, PlatformSpec};
use muster_model::view::{MemberView, PlatformView};
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::client::{CALL_RETRY, Client};
use crate::commands::{exec, status};
use crate::exit::{Exit, Failure};
use crate::output::clean;

/// How long a route may take to respond after its service has become healthy.
const PATIENCE: Duration = Duration::from_secs(60);
/// Keeps a command's argument far below the kernel's limit.
const BATCH: usize = 50;

#[derive(Debug, Serialize)]
pub struct Route {
    pub service: Name,
    gateway: Name,
    host: String,
    port: u64,
    path: String,
    #[serde(flatten)]
    pub response: Response,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Response {
    pub status: Option<u16>,
    /// Why there is no status.
    pub error: Option<String>,
}

impl Route {
    pub fn url(&self) -> String {
        let port = if self.port == 443 { String::new() } else { format!(":{}", self.port) };
        clean(&format!("https://{}{port}{}", self.host, self.path))
    }

    /// A redirect, a login or a missing front page is a response too.
    pub fn is_served(&self) -> bool {
        self.response.status.is_some_and(|status| status < 500)
    }

    pub fn outcome(&self) -> String {
        let Response { status, error } = &self.response;
        status.map_or_else(|| clean(error.as_deref().unwrap_or_default()), |status| status.to_string())
    }
}

fn routes_of(spec: &PlatformSpec) -> Vec<Route> {
    let all = spec.services.iter().flat_map(|(name, it)| it.routes.iter().map(move |route| (name, route)));
    let routes = all.filter_map(|(service, route)| {
        let (gateway, settings) = spec.services.iter().find(|(name, it)| {
            it.kind.as_str() == GATEWAY_KIND && route.gateway.as_ref().is_none_or(|own| own == *name)
        })?;
        Some(Route {
            service: service.clone(),
            gateway: gateway.clone(),
            host: route.host.replace('*', "drill"),
            port: settings.settings.get("ports").and_then(|ports| ports["https"].as_u64()).unwrap_or(443),
            path: route.path.clone().unwrap_or_else(|| "/".to_owned()),
            response: Response::default(),
        })
    });
    routes.collect()
}

/// Repeats the requests that fail, for a while.
pub async fn request(copy: &App, client: &Client, spec: &PlatformSpec) -> Result<Vec<Route>> {
    let (mut routes, deadline) = (routes_of(spec), Instant::now() + PATIENCE);
    loop {
        let view = client.status(CALL_RETRY).await?;
        let mut pending = Vec::from_iter(routes.iter_mut().filter(|route| !route.is_served()));
        for batch in pending.chunks_mut(BATCH) {
            send(copy, &view, batch).await?;
        }
        if routes.iter().all(Route::is_served) || Instant::now() >= deadline {
            return Ok(routes);
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
}

fn ready_member<'a>(view: &'a PlatformView, service: &Name) -> Result<&'a MemberView> {
    let mut members = status::find(view, service)?.members.iter();
    members.find(|member| member.ready).with_context(|| format!("{service} has no ready member"))
}

async fn send(copy: &App, view: &PlatformView, routes: &mut [&mut Route]) -> Result<()> {
    let mut requests = Vec::new();
    for route in routes.iter() {
        let gateway = ready_member(view, &route.gateway)?;
        let mut request = serde_json::json!(route);
        request["address"] =
            view.hosts.iter().find(|it| it.name == gateway.host).map(|it| it.address.clone()).into();
        requests.push(request);
    }
    let argv = ["python3", "-c", include_str!("request.py"), &serde_json::to_string(&requests)?];
    let slot = &ready_member(view, &Name::new(BACKUP_SERVICE)?)?.slot;
    let (code, output) = exec::capture(copy, slot, argv.map(str::to_owned).to_vec()).await?;
    ensure!(code == 0, "cannot request the routes from {slot}: exit code {code}");
    for (route, response) in routes.iter_mut().zip(serde_json::from_slice::<Vec<Response>>(&output)?) {
        route.response = response;
    }
    Ok(())
}

pub fn require_served(routes: &[Route]) -> Result<()> {
    let Some(route) = routes.iter().find(|route| !route.is_served()) else { return Ok(()) };
    let hint = format!(
        "read `muster logs {}` on the copy, which a drill without --clean-up keeps; the copy cannot reach the internet",
        route.service
    );
    let message = format!("the request for {} failed: {}", route.url(), route.outcome());
    Err(Failure::new(Exit::Error, message).code("route-failed").hint(hint).into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_route_is_requested_at_its_gateway_and_only_a_server_error_fails() {
        let routes = json!([
            { "host": "*.example.com", "gateway": "edge" },
            { "host": "example.com", "path": "/api", "gateway": "inner" },
        ]);
        let services = json!({
            "edge": { "kind": "gateway" },
            "inner": { "kind": "gateway", "ports": { "http": 8000, "https": 8443 } },
            "web": { "kind": "app", "routes": routes },
        });
        let spec = json!({ "muster": 1, "platform": "shop", "services": services });
        let mut routes = routes_of(&serde_json::from_value(spec).unwrap());
        let urls = Vec::from_iter(routes.iter().map(Route::url));
        assert_eq!(urls, ["https://drill.example.com/", "https://example.com:8443/api"]);
        routes[0].response.status = Some(302);
        let passes = [None, Some(404), Some(502)].map(|status| {
            routes[1].response.status = status;
            require_served(&routes).is_ok()
        });
        assert_eq!(passes, [false, true, false]);
    }
}
