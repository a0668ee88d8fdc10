//! The agent's HTTP endpoints: its own metrics and health on a local address, and the same with the relayed pages in the
//! monitoring network.

mod page;
mod relay;
mod usage;

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use http::{Request, StatusCode};
use muster_model::plan::{COORDINATOR_METRICS_PATH, MetricsPlan, PLATFORM_METRICS_PATH};
use muster_runtime::metrics::{ListenAddress, Reply, serve};
use muster_runtime::net::Listener;
use tokio::sync::watch;

pub use self::usage::Cgroups;
use super::Context;
use super::coordinators::Coordinators;

/// The address in the monitoring network exists only once its bridge does.
const BIND_AGAIN: Duration = Duration::from_secs(1);
/// Failures to listen there are logged once, after this many.
const QUIET_FAILURES: u32 = 30;

struct Endpoints {
    context: Context,
    plan: watch::Receiver<Option<MetricsPlan>>,
    coordinators: Arc<Coordinators>,
    cgroups: Cgroups,
}

pub(super) async fn run(
    context: Context,
    plan: watch::Receiver<Option<MetricsPlan>>,
    coordinators: Arc<Coordinators>,
    listen: ListenAddress,
) -> Result<(), Infallible> {
    let endpoints = Endpoints { context, plan, coordinators, cgroups: Cgroups::default() };
    let local = endpoints.bind_local(listen).await;
    // A wildcard listener on the same port receives the scrapers' connections too, and the second bind would fail.
    let wildcard = listen.0.filter(|address| local.is_some() && address.ip().is_unspecified());
    tokio::join!(
        endpoints.serve_local(local),
        endpoints.serve_scrapers(wildcard.map(|address| address.port()))
    );
    Ok(())
}

impl Endpoints {
    async fn bind_local(&self, listen: ListenAddress) -> Option<Listener> {
        let bound = Listener::bind(listen.0?).await;
        bound
            .inspect_err(
                |error| tracing::warn!(%error, "metrics and health endpoints are off; see --metrics-listen"),
            )
            .ok()
    }

    async fn serve_local(&self, listener: Option<Listener>) {
        let Some(listener) = listener else { return };
        match serve(listener, |_| true, |request| self.handle(request)).await {}
    }

    async fn serve_scrapers(&self, covered_port: Option<u16>) {
        let mut plan = self.plan.clone();
        let address_in = |plan: &Option<MetricsPlan>| plan.as_ref().map(|plan| plan.listen);
        loop {
            let address = address_in(&plan.borrow_and_update());
            let serving = async {
                match address.filter(|address| Some(address.port()) != covered_port) {
                    Some(address) => {
                        let listener = bind_when_possible(address.into()).await;
                        serve(listener, |client| self.is_scraper(client), |request| self.handle(request))
                            .await
                    }
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                never = serving => match never {},
                moved = async { plan.wait_for(|plan| address_in(plan) != address).await.is_ok() } => if !moved { return },
            }
        }
    }

    fn is_scraper(&self, client: IpAddr) -> bool {
        self.plan.borrow().iter().flat_map(|plan| &plan.scrapers).any(|scraper| *scraper == client)
    }

    async fn handle(&self, request: Request<IpAddr>) -> Reply {
        match request.uri().path() {
            "/metrics" => Reply::metrics(page::of(&self.context, &self.cgroups).await),
            "/healthz" => Reply::check(None),
            "/readyz" => Reply::check(page::not_ready(&self.context.shared)),
            _ if self.is_scraper(*request.body()) => self.relayed(&request).await,
            _ => Reply::not_found(),
        }
    }

    async fn relayed(&self, request: &Request<IpAddr>) -> Reply {
        let path = request.uri().path();
        if let Some(node) = coordinator_in(path) {
            return self.coordinators.page(node).await.map_or_else(
                || {
                    let why =
                        if node == 0 { "no coordinator leads" } else { "the coordinator does not respond" };
                    Reply::text(StatusCode::SERVICE_UNAVAILABLE, why)
                },
                Reply::metrics,
            );
        }
        let page =
            self.plan.borrow().iter().flat_map(|plan| &plan.pages).find(|page| page.at == path).cloned();
        let member = page.as_ref().and_then(|page| self.context.shared.target(page.member).address);
        match page.zip(member) {
            Some((page, address)) => {
                relay::get((address, page.port).into(), &page.path, request.headers()).await
            }
            None => Reply::not_found(),
        }
    }
}

/// The number of the coordinator whose page has this path; 0 for the platform's.
fn coordinator_in(path: &str) -> Option<u64> {
    match path {
        PLATFORM_METRICS_PATH => Some(0),
        _ => path.strip_prefix(COORDINATOR_METRICS_PATH)?.parse().ok().filter(|node| *node > 0),
    }
}

async fn bind_when_possible(address: SocketAddr) -> Listener {
    let mut failures = 0_u32;
    loop {
        match Listener::bind(address).await {
            Ok(listener) => return listener,
            Err(error) if failures == QUIET_FAILURES => {
                tracing::warn!(%error, "Prometheus cannot scrape this host; retrying");
            }
            Err(_) => {}
        }
        failures = failures.saturating_add(1);
        tokio::time::sleep(BIND_AGAIN).await;
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use muster_model::ids::MemberId;
    use muster_model::plan::RelayedPage;
    use muster_runtime::tasks::TaskGroup;

    use super::*;
    use crate::fixtures;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn only_scrapers_get_relayed_pages_and_only_those_of_the_plan() {
        let dir = tempfile::tempdir().unwrap();
        let context = Context {
            shared: fixtures::agent(dir.path()),
            group: TaskGroup::new(),
            platform: "shop".to_owned(),
            host: "h1".to_owned(),
            state: dir.path().to_owned(),
            counters: Default::default(),
        };
        let (scraper, other) = (Ipv4Addr::new(127, 0, 0, 2), Ipv4Addr::new(127, 0, 0, 3));
        let gone =
            RelayedPage { at: "/members/9".to_owned(), member: MemberId(9), port: 1, path: "/".to_owned() };
        let plan = MetricsPlan {
            listen: "127.0.0.1:0".parse().unwrap(),
            scrapers: vec![scraper],
            pages: vec![gone],
        };
        let link = fixtures::link(dir.path());
        link.endpoints.replace([""; 0]);
        let endpoints = Endpoints {
            context,
            plan: watch::channel(Some(plan)).1,
            coordinators: Arc::new(Coordinators::new(link.into())),
            cgroups: Cgroups::default(),
        };
        for (client, path, status) in [
            (other, "/metrics", 200),
            (other, "/healthz", 200),
            (other, "/readyz", 503),
            (other, "/platform", 404),
            (scraper, "/platform", 503),
            (scraper, "/coordinators/2", 503),
            (scraper, "/coordinators/0", 404),
            (scraper, "/members/9", 404),
            (scraper, "/members/9/../admin", 404),
        ] {
            let request = Request::get(path).body(IpAddr::from(client)).unwrap();
            assert_eq!(endpoints.handle(request).await.0.status(), status, "{client} {path}");
        }
    }
}
