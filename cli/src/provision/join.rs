//! Joins prepared hosts to a running platform, and waits until coordinators vote, agents report and the mesh works.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::join_all;
use muster_model::ids::Name;
use muster_model::link::NetView;
use muster_model::spec::Detection;
use muster_model::view::Liveness;
use muster_proto::control::{CreateTokenRequest, NetRequest};

use super::board::Board;
use super::checks::require_none;
use super::install::{self, LOCK};
use super::payload::Payload;
use super::ports::{self, how_to_open};
use super::problem::Problem;
use super::server::Server;
use super::{AGENT, BIN_DIR, COORDINATOR, all};
use crate::client::{CALL_RETRY, Client, WATCH_RETRY, decode};
use crate::exit::{self, Exit, Failure};
use crate::setup::settings::{Settings, preset_name};
use crate::ssh::remote::quote;

/// How long a started service may take to report.
pub const STARTUP: Duration = Duration::from_secs(90);
/// Agents measure the mesh every 5 s, and WireGuard repeats a handshake after 5 s.
const MESH: Duration = Duration::from_secs(45);
const POLL: Duration = Duration::from_millis(500);
const TOKEN_LIFE_S: u32 = 300;
const UNFINISHED: &str = "the setup is not finished";

/// Repeats `attempt` until it succeeds or `timeout` has passed.
///
/// # Errors
/// That of the last attempt.
pub async fn retry<T>(timeout: Duration, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + timeout;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(POLL).await,
            result => return result,
        }
    }
}

/// The error for a service that did not come up on a host.
#[must_use]
pub fn not_started(host: &str, unit: &str, cause: &anyhow::Error) -> anyhow::Error {
    Failure::new(Exit::Error, format!("{host}: {unit} is not ready: {}", exit::describe(cause)))
        .hint(format!("read `journalctl -u {unit}` on {host}, then run the same command again to continue"))
        .into()
}

/// One run of `platform create` or `host add`, after its checks have passed.
pub struct Setup<'a> {
    pub servers: &'a [Server],
    /// The platform's settings, if they are known.
    pub settings: Option<&'a Settings>,
    /// The platform will have more than one host.
    pub needs_mesh: bool,
    /// Checks that the operator skips.
    pub skipped: &'a [String],
    /// Where progress goes.
    pub board: &'a Board,
}

impl Setup<'_> {
    /// Installs what the hosts lack, all at once, and runs the doctor on them. Returns its warnings.
    ///
    /// # Errors
    /// An installation or a check fails.
    pub async fn prepare(&self, payload: &Payload) -> Result<Vec<Problem>> {
        let prepare = async |server: &Server| {
            install::prepare(server, payload, self.board).await?;
            self.board.working(&server.name, "running muster-agent doctor");
            let diagnosis = install::diagnose(server, self.settings, self.needs_mesh).await?;
            self.board.done(&server.name, "installed");
            Ok(diagnosis)
        };
        let diagnoses = all(join_all(self.servers.iter().map(prepare)).await)?;
        let failures = diagnoses.iter().flat_map(|diagnosis| diagnosis.failures.clone()).collect();
        require_none(failures, self.skipped, UNFINISHED)?;
        Ok(diagnoses.into_iter().flat_map(|diagnosis| diagnosis.warnings).collect())
    }

    /// Starts the coordinator of a host, and checks that every host reaches it; with `from_here`, this machine too.
    ///
    /// # Errors
    /// It does not start, or its port is closed.
    pub async fn start_coordinator(&self, server: &Server, from_here: bool) -> Result<()> {
        self.board.working(&server.name, "starting the coordinator");
        server.remote.run("start the coordinator", &format!("systemctl enable --now {COORDINATOR}")).await?;
        let endpoint = [server.endpoint()];
        let own = [format!("127.0.0.1:{}", endpoint[0].rsplit(':').next().unwrap_or_default())];
        let listens = async || {
            let paths = ports::from_hosts(std::slice::from_ref(server), &own).await?;
            ensure!(paths.iter().all(|path| path.state == ports::State::Open), "it is not listening");
            Ok(())
        };
        retry(STARTUP, listens)
            .await
            .map_err(|error| not_started(server.name.as_str(), COORDINATOR, &error))?;
        let mut paths = ports::from_hosts(self.servers, &endpoint).await?;
        if from_here {
            paths.extend(ports::from_here(&endpoint).await);
        }
        require_none(ports::closed(self.servers, &paths, true), self.skipped, UNFINISHED)?;
        self.board.done(&server.name, "coordinator is running");
        Ok(())
    }

    /// Joins and starts the coordinators other than the `running` one, one at a time, and waits for their votes.
    ///
    /// # Errors
    /// One cannot join or does not catch up.
    pub async fn join_coordinators(
        &self,
        client: &Client,
        timings: Detection,
        running: Option<&Name>,
    ) -> Result<()> {
        let coordinators = || self.servers.iter().filter(|server| server.is_coordinator);
        for server in coordinators().filter(|server| Some(&server.name) != running) {
            self.board.working(&server.name, "joining as a coordinator");
            let (endpoint, timings) = (server.endpoint(), preset_name(timings));
            let options = format!("--advertise {endpoint} --name {} --timings {timings}", server.name);
            if server.facts.coordinator.is_none() {
                join(client, server, "coordinator", "coordinator/identity/node.json", &options).await?;
            }
            self.start_coordinator(server, false).await?;
        }
        for server in coordinators() {
            let votes = async || {
                let group = client.group().await?;
                let own = group.coordinators.iter().find(|one| one.endpoint == server.endpoint());
                ensure!(own.is_some_and(|own| own.reachable), "the leader cannot reach it");
                // Votes are given in pairs, so one of an even number goes without.
                let waiting = group.coordinators.iter().filter(|one| !one.voter).count();
                ensure!(waiting < 2, "it is not a voter yet");
                Ok(())
            };
            retry(STARTUP, votes)
                .await
                .map_err(|error| not_started(server.name.as_str(), COORDINATOR, &error))?;
        }
        Ok(())
    }

    /// Joins and starts the agents, and waits until they are ready and reach each other.
    ///
    /// # Errors
    /// One cannot join or does not report, or the mesh is blocked.
    pub async fn join_agents(&self, client: &Client) -> Result<()> {
        // In order, so that mesh addresses follow the command line.
        for server in self.servers {
            self.board.working(&server.name, "joining as a host");
            if server.facts.agent.is_none() {
                let zone =
                    server.zone.as_ref().map(|zone| format!("--zone={}", quote(zone))).unwrap_or_default();
                let mut options = format!("--advertise {} --name {} {zone}", server.address, server.name);
                for (key, value) in &server.labels {
                    options.push_str(&format!(" --label={}", quote(&format!("{key}={value}"))));
                }
                join(client, server, "host", "agent/identity/host.json", &options).await?;
            }
            server
                .remote
                .run("start the agent", &format!("systemctl enable --now muster-mesh {AGENT}"))
                .await?;
        }
        for server in self.servers {
            let reports = async || {
                let hosts = client.status(CALL_RETRY).await?.hosts;
                let own = hosts.iter().find(|host| host.name == server.name);
                // The scheduler places nothing on a host before it knows its size.
                let is_ready =
                    own.is_some_and(|own| own.liveness == Liveness::Ready && own.facts.memory_bytes > 0);
                ensure!(is_ready, "it has not connected to the coordinators");
                Ok(())
            };
            retry(STARTUP, reports)
                .await
                .map_err(|error| not_started(server.name.as_str(), AGENT, &error))?;
            self.board.done(&server.name, "agent is ready");
        }
        if self.needs_mesh && !self.skipped.iter().any(|check| check == "ports") {
            self.board.working("mesh", "testing every pair of hosts");
            retry(MESH, async || require_none(self.mesh_problems(client).await?, &[], UNFINISHED)).await?;
            self.board.done("mesh", "every pair of hosts is connected");
        }
        Ok(())
    }

    async fn mesh_problems(&self, client: &Client) -> Result<Vec<Problem>> {
        let hosts = client.status(CALL_RETRY).await?.hosts;
        let net: NetView =
            decode(&client.call(CALL_RETRY, async |mut control| control.net(NetRequest {}).await).await?)?;
        let server = |name: &Name| self.servers.iter().find(|server| server.name == *name);
        let is_up =
            |name: &Name| hosts.iter().any(|host| host.name == *name && host.liveness != Liveness::Down);
        let mut sources = BTreeMap::<_, Vec<&str>>::new();
        for cell in net.cells.iter().filter(|cell| cell.round_trip_us.is_none() && is_up(&cell.from)) {
            if server(&cell.to).is_some() {
                sources.entry(&cell.to).or_default().push(cell.from.as_str());
            }
        }
        let port = self.settings.map_or_else(|| Settings::default().mesh.port, |settings| settings.mesh.port);
        let problem = |(host, sources): (&Name, Vec<&str>)| {
            let firewall = server(host).and_then(|server| server.facts.firewall.as_ref());
            let mut fix = how_to_open(host.as_str(), firewall, &[(port, "udp")]);
            for reported in net.hosts.iter().filter(|reported| reported.host == *host) {
                fix.push_str(&format!("\n{host} reports: {}", crate::output::clean(&reported.wrong)));
            }
            let message =
                format!("port {port}/udp (WireGuard) cannot be reached from {}", sources.join(", "));
            Problem::new(host, "ports", message, fix)
        };
        Ok(sources.into_iter().map(problem).collect())
    }
}

/// Runs `join` of the agent or the coordinator with a new token, unless `identity` shows that it is done.
async fn join(client: &Client, server: &Server, role: &str, identity: &str, options: &str) -> Result<()> {
    let request =
        CreateTokenRequest { caller: client.caller(), role: role.to_owned(), life_seconds: TOKEN_LIFE_S };
    let token =
        client.call(WATCH_RETRY, async |mut control| control.create_token(request.clone()).await).await?;
    let binary = if role == "host" { AGENT } else { COORDINATOR };
    let coordinators: String =
        token.coordinators.iter().map(|one| format!(" --coordinator {}", quote(one))).collect();
    let script = format!(
        "{LOCK}\n[ -e /var/lib/muster/{identity} ] || MUSTER_TOKEN={} {BIN_DIR}/{binary} join{coordinators} {options}",
        quote(&token.token)
    );
    server.remote.run(&format!("join as a {role}"), &script).await.map(drop)
}
