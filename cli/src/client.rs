//! The client of the coordinators. It retries calls, follows leader hints, and renews the operator's certificate.

mod group;
mod last_known;
mod tunnel;

use std::any::Any;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use muster_model::compat::view::{read_explanation, read_operation};
use muster_model::ids::OperationId;
use muster_model::time::Timestamp;
use muster_model::view::{ExplainView, OperationView, PlatformView};
use muster_proto::control::control_client::ControlClient;
use muster_proto::control::{Caller, OperationRequest, StatusRequest, View};
use muster_proto::identity::identity_client::IdentityClient;
use muster_proto::identity::{HelloRequest, RenewRequest};
use muster_proto::{PROTOCOL_MAX, PROTOCOL_MIN};
use muster_runtime::clock::{SharedClock, SystemClock};
use muster_runtime::context::Context;
use muster_runtime::dial::{self, Endpoints};
use muster_runtime::identity::Identity;
use muster_runtime::keys::NodeKey;
use muster_runtime::rpc;
use muster_runtime::secret::Secret;
use muster_runtime::state_dir::{PRIVATE, write_atomic};
use muster_runtime::tls::{Credentials, Tls};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use self::tunnel::Tunnels;
use crate::age::utc;
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::output::clean;
use crate::setup::record::Record;

/// How long a call is retried while no coordinator can serve it.
pub const CALL_RETRY: Duration = Duration::from_secs(10);
/// The retry period of a command that follows progress. It outlasts an election after the loss of a host.
pub const WATCH_RETRY: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(250);
/// The timeout for renewing a certificate that is still valid. Without it, a partitioned coordinator would use up the call's
/// retry period.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(3);
const LEADER_HINT: &str = "muster-leader";

/// The RPC client that a call is given.
pub type Control = ControlClient<InterceptedService<Channel, Announce>>;

/// Announces on every request that this client reads codes and signals.
#[derive(Debug, Clone, Copy)]
pub struct Announce;

impl Interceptor for Announce {
    fn call(&mut self, mut request: tonic::Request<()>) -> Result<tonic::Request<()>, Status> {
        rpc::announce(request.metadata_mut());
        Ok(request)
    }
}

fn control(channel: Channel) -> Control {
    ControlClient::with_interceptor(channel, Announce)
        .max_decoding_message_size(rpc::MESSAGE_MAX)
        .max_encoding_message_size(rpc::MESSAGE_MAX)
}

fn identity(channel: Channel) -> IdentityClient<InterceptedService<Channel, Announce>> {
    IdentityClient::with_interceptor(channel, Announce)
}

/// A connection to a platform, opened on first use and reopened after a failure.
pub struct Client {
    path: PathBuf,
    clock: SharedClock,
    tls: Tls,
    endpoints: Arc<Endpoints>,
    tunnels: Tunnels,
    context: Mutex<Context>,
    channel: Mutex<Option<Channel>>,
    id: String,
    serial: AtomicU64,
    console: Console,
    /// Whether the warning about an unwritable context file has been printed.
    warned_unwritable: AtomicBool,
    /// The same for the warning about a stale status.
    warned_stale: AtomicBool,
}

impl Client {
    /// Loads a context file and starts its SSH tunnels. Does not connect to a coordinator yet.
    ///
    /// # Errors
    /// The context cannot be used.
    pub fn open(path: &Path, console: &Console) -> Result<Self> {
        let context = Context::load(path).with_context(|| format!("context {}", path.display()))?;
        let clock = SystemClock::shared();
        let tls = context.tls(Arc::clone(&clock)).with_context(|| format!("context {}", path.display()))?;
        let random = Secret::random().context("cannot generate random bytes")?;
        let tunnels = Tunnels::open(&Record::load(path)?)?;
        Ok(Self {
            path: path.to_owned(),
            clock,
            tls,
            endpoints: Endpoints::new(context.endpoints.iter().map(|endpoint| tunnels.route(endpoint))),
            tunnels,
            context: Mutex::new(context),
            channel: Mutex::new(None),
            id: hex::encode(&random.expose()[..16]),
            serial: AtomicU64::new(0),
            console: console.clone(),
            warned_unwritable: AtomicBool::new(false),
            warned_stale: AtomicBool::new(false),
        })
    }

    /// A new idempotency key. Retries of a call with the same key take effect only once.
    #[must_use]
    pub fn caller(&self) -> Option<Caller> {
        Some(Caller { client: self.id.clone(), serial: self.serial.fetch_add(1, Ordering::Relaxed) + 1 })
    }

    /// The path of the CA certificate beside the context. The file is written if it is missing or outdated.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn ca_file(&self) -> Result<PathBuf> {
        let path = std::path::absolute(self.path.with_extension("ca.pem"))?;
        let pem = self.context().ca_pem;
        if std::fs::read(&path).ok().as_deref() != Some(pem.as_bytes()) {
            let failed =
                || "cannot write the CA certificate; save it with `muster ca > FILE` and pass `--ca FILE`";
            write_atomic(&path, pem.as_bytes(), 0o644).with_context(failed)?;
        }
        Ok(path)
    }

    /// The current context, including any renewal.
    #[must_use]
    pub fn context(&self) -> Context {
        lock(&self.context).clone()
    }

    /// Milliseconds since 1970, by this machine's clock.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    /// Makes a call, and retries transient failures on other coordinators for `retry_for`.
    ///
    /// # Errors
    /// The status of the last attempt.
    pub async fn call<T>(
        &self,
        retry_for: Duration,
        call: impl AsyncFn(Control) -> Result<tonic::Response<T>, Status>,
    ) -> Result<T, Status> {
        let deadline = Instant::now() + retry_for;
        loop {
            let status = match self.attempt(&call).await {
                Ok(answer) => return Ok(answer),
                Err(status) => status,
            };
            if !is_transient(&status) || Instant::now() >= deadline {
                return Err(status);
            }
            self.switch_endpoint(&status).await;
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn attempt<T>(
        &self,
        call: &impl AsyncFn(Control) -> Result<tonic::Response<T>, Status>,
    ) -> Result<T, Status> {
        let client = control(self.connected().await?);
        rpc::within(rpc::CALL, call(client)).await.map(tonic::Response::into_inner)
    }

    /// A channel that has completed the `Hello` exchange.
    async fn connected(&self) -> Result<Channel, Status> {
        if let Some(channel) = lock(&self.channel).clone() {
            return Ok(channel);
        }
        let channel = self.dial()?;
        let response = rpc::within(rpc::CALL, identity(channel.clone()).hello(hello())).await;
        let hello = response.map_err(|status| match status.code() {
            // Here this code means incompatible versions, and must not be reported as a safety refusal.
            Code::FailedPrecondition => Status::failed_hello(&status),
            _ => status,
        })?;
        *lock(&self.channel) = Some(channel.clone());
        self.renew_if_due(&channel, &hello.into_inner().ca).await?;
        Ok(lock(&self.channel).clone().unwrap_or(channel))
    }

    /// The platform's random id, which tells it from others of the same name.
    ///
    /// # Errors
    /// No coordinator responded.
    pub async fn platform_id(&self) -> Result<String, Status> {
        let mut client = identity(self.connected().await?);
        Ok(rpc::within(rpc::CALL, client.hello(hello())).await?.into_inner().platform_id)
    }

    /// Whom the context's certificate names.
    #[must_use]
    pub fn operator(&self) -> Option<Identity> {
        self.tls.credentials().map(|own| own.certificate().identity.clone())
    }

    /// An authenticated connection for another gRPC client: to the leader, or without a quorum to any coordinator.
    ///
    /// # Errors
    /// No coordinator responded.
    pub async fn raw_connection(&self) -> Result<impl AsyncRead + AsyncWrite + Unpin> {
        if let Some(leader) =
            self.status_or_last_known(CALL_RETRY).await?.coordinators.iter().find(|one| one.leader)
        {
            self.endpoints.try_first(self.tunnels.route(&leader.endpoint));
        }
        Ok(Box::pin(dial::connect_any(&self.endpoints, &self.tls.client_config()?)).await?.0)
    }

    /// Drops the connection, so that the next call opens a new one.
    pub fn disconnect(&self) {
        *lock(&self.channel) = None;
    }

    fn dial(&self) -> Result<Channel, Status> {
        let config = self.tls.client_config().map_err(|error| Status::internal(error.to_string()))?;
        Ok(dial::channel(Arc::clone(&self.endpoints), config))
    }

    /// Selects the endpoint for the next attempt: the leader, if the status names it.
    async fn switch_endpoint(&self, status: &Status) {
        if dial::unreachable(status).is_none() {
            // The coordinator was reachable, but is not the leader or may be partitioned.
            let mut list = self.endpoints.list().to_vec();
            if !list.is_empty() {
                list.rotate_left(1);
            }
            self.endpoints.replace(list);
        }
        if let Some(leader) = status.metadata().get(LEADER_HINT).and_then(|hint| hint.to_str().ok()) {
            let (leader, channel) = (self.tunnels.route(leader), lock(&self.channel).clone());
            let known = self.endpoints.list().iter().any(|known| known == leader);
            // Store the current coordinators: those in the context may all be removed before the next run.
            if let Some(channel) = channel.filter(|_| !known && self.can_store()) {
                self.renew(&channel).await.ok();
            }
            // Behind a tunnel this address may be unreachable. The next endpoint is then tried.
            self.endpoints.try_first(leader);
        }
        *lock(&self.channel) = None;
    }

    /// Renews the certificate if it is due or the CA has changed. `ca` is the fingerprint of the CAs that the coordinator
    /// trusts, or empty if the CA was never rotated.
    ///
    /// # Errors
    /// The certificate has expired, so that every call would be refused, and this coordinator did not renew it.
    async fn renew_if_due(&self, channel: &Channel, ca: &str) -> Result<(), Status> {
        let Some(own) = self.tls.credentials() else { return Ok(()) };
        let expired = own.certificate().expired(self.now_ms());
        let other_ca = !ca.is_empty() && own.ca() != ca;
        let due = own.certificate().renew_at_ms() <= self.now_ms() || other_ca;
        if !due || !(self.can_store() || expired) {
            return Ok(());
        }
        let renewing = self.renew(channel);
        let renewed = if expired || other_ca {
            renewing.await
        } else {
            tokio::time::timeout(RENEWAL_TIMEOUT, renewing).await.unwrap_or(Ok(()))
        };
        match renewed {
            Err(error) if expired => error.downcast::<Status>().map_or(Ok(()), Err),
            // The current certificate is still valid.
            _ => Ok(()),
        }
    }

    /// Whether the context's directory is writable; warns once if not. Renewal is then skipped until the certificate
    /// expires, because every run would obtain a certificate and lose it.
    fn can_store(&self) -> bool {
        let beside = self.path.with_extension(format!("{}.try", std::process::id()));
        let Err(error) = write_atomic(&beside, b"", PRIVATE) else {
            std::fs::remove_file(&beside).ok();
            return true;
        };
        if !self.warned_unwritable.swap(true, Ordering::Relaxed) {
            let own = self.tls.credentials();
            let until = own.map_or(0, |own| own.certificate().not_after.saturating_mul(1000));
            self.console.note(format!(
                "warning: the context file cannot be written ({error}), so its coordinator list and its \
                 certificate, which expires at {} UTC, are not updated; store a writable copy with `muster \
                 context import FILE`",
                utc(Timestamp(until))
            ));
        }
        false
    }

    /// Fetches a new certificate for the same key, and the coordinators' endpoints and key pins. Stores them in the context.
    async fn renew(&self, channel: &Channel) -> Result<()> {
        let own = self.tls.credentials().context("the context has no certificate")?;
        let mut context = lock(&self.context).clone();
        let key = NodeKey::from_pem(context.key_pem.expose())?;
        let request = RenewRequest { csr_pem: key.csr(&own.certificate().identity.name)? };
        let mut client = identity(channel.clone());
        let reply = rpc::within(rpc::CALL, client.renew(request)).await?.into_inner();
        let credentials = Credentials::new(&key, &reply.certificate_pem, &reply.ca_pem)?;
        context.certificate_pem = reply.certificate_pem;
        context.ca_pem = reply.ca_pem;
        if !reply.coordinators.is_empty() {
            context.pins = reply.coordinators.iter().filter_map(|one| one.key_digest.parse().ok()).collect();
            let named: Vec<String> = reply.coordinators.into_iter().map(|one| one.address).collect();
            context.endpoints = merged(&context.endpoints, &named);
        }
        self.tls.trust().replace(&[&context.ca_pem])?;
        self.tls.pins().replace(context.pins.iter().cloned());
        self.tls.rotate(credentials);
        self.endpoints.replace(context.endpoints.iter().map(|endpoint| self.tunnels.route(endpoint)));
        *lock(&self.context) = context;
        // The open connection is authenticated with the old certificate.
        *lock(&self.channel) = None;
        *lock(&self.channel) = Some(self.dial()?);
        // Stored last, so that this run uses the new certificate even if the write fails.
        Ok(self.context().store(&self.path)?)
    }

    /// The status of the platform. Warns once if the coordinators cannot commit, and its health is therefore unknown.
    ///
    /// # Errors
    /// No coordinator responded, or the response cannot be decoded.
    pub async fn status(&self, retry_for: Duration) -> Result<PlatformView> {
        let view = self.unchecked_status(retry_for).await?;
        if let Some(stale) = &view.stale
            && !self.warned_stale.swap(true, Ordering::Relaxed)
        {
            let (age, hint) = (stale.age_ms, clean(&stale.hint(&view.coordinators)));
            self.console.note(format!(
                "warning: the coordinators cannot commit, and their state is {age} old: {hint}"
            ));
        }
        Ok(view)
    }

    async fn unchecked_status(&self, retry_for: Duration) -> Result<PlatformView> {
        let view =
            self.call(retry_for, async |mut client| client.status(StatusRequest::default()).await).await?;
        let view: PlatformView = decode(&view)?;
        self.discover_coordinators(&view).await;
        Ok(view)
    }

    fn lacks_coordinators(&self, view: &PlatformView) -> bool {
        let context = lock(&self.context);
        view.coordinators.iter().any(|one| one.voter && !context.endpoints.contains(&one.endpoint))
    }

    /// Adds missing voters to the context. The first context lists only one coordinator, and would be useless after its
    /// loss.
    async fn discover_coordinators(&self, view: &PlatformView) {
        let unknown = self.lacks_coordinators(view);
        let channel = lock(&self.channel).clone();
        if let Some(channel) = channel.filter(|_| unknown && self.can_store()) {
            // Best effort: the next status call tries again.
            self.renew(&channel).await.ok();
        }
    }

    /// An operation, whether running or finished.
    ///
    /// # Errors
    /// The operation does not exist, or no coordinator responded.
    pub async fn operation(&self, id: OperationId, retry_for: Duration) -> Result<OperationView> {
        let request = OperationRequest { operation: id.0 };
        let view = self.call(retry_for, async |mut client| client.operation(request).await).await?;
        decode(&view)
    }
}

fn hello() -> HelloRequest {
    HelloRequest {
        protocol_min: PROTOCOL_MIN,
        protocol_max: PROTOCOL_MAX,
        features: Vec::new(),
        checks: None,
        program: concat!("muster ", env!("CARGO_PKG_VERSION")).to_owned(),
    }
}

/// The advertised endpoints (`named`), preceded by the known loopback endpoints. Those are the operator's own tunnels, which
/// the coordinators cannot know.
fn merged(known: &[String], named: &[String]) -> Vec<String> {
    let own = known.iter().filter(|known| is_local(known) && !named.contains(known));
    own.chain(named).cloned().collect()
}

fn is_local(endpoint: &str) -> bool {
    let host = endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host);
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

trait FailedHello {
    fn failed_hello(answer: &Self) -> Self;
}

impl FailedHello for Status {
    fn failed_hello(answer: &Self) -> Self {
        Self::unimplemented(format!(
            "this `muster` and the coordinator have incompatible versions: {}",
            answer.message()
        ))
    }
}

/// Whether a retry may succeed, later or on another coordinator.
#[must_use]
pub fn is_transient(status: &Status) -> bool {
    // Only the local transport sets a source, so the connection was lost.
    let broke = std::error::Error::source(status).is_some() && status.code() != Code::DeadlineExceeded;
    status.code() == Code::Unavailable || broke
}

/// Decodes a view.
///
/// # Errors
/// The JSON does not match the type, usually because the coordinator has another version.
pub fn decode<T: DeserializeOwned + Any>(view: &View) -> Result<T> {
    decode_json(&view.json)
}

/// Reads the JSON of a view.
///
/// # Errors
/// As [`decode`].
pub fn decode_json<T: DeserializeOwned + Any>(json: &[u8]) -> Result<T> {
    let mut view: T = serde_json::from_slice(json).map_err(|error| {
        let message =
            format!("cannot read the coordinator's response: {}", muster_spec::plain(&error.to_string()));
        Failure::new(Exit::Error, message)
            .code("invalid-response")
            .hint("use the same version of `muster` as the coordinators")
    })?;
    translate(&mut view);
    Ok(view)
}

/// Fills in the typed fields that a coordinator of 0.1 sends only as text.
fn translate(view: &mut dyn Any) {
    if let Some(operation) = view.downcast_mut::<OperationView>() {
        read_operation(operation);
    } else if let Some(operations) = view.downcast_mut::<Vec<OperationView>>() {
        operations.iter_mut().for_each(read_operation);
    } else if let Some(platform) = view.downcast_mut::<PlatformView>() {
        platform.operations.iter_mut().for_each(read_operation);
    } else if let Some(explanation) = view.downcast_mut::<ExplainView>() {
        read_explanation(explanation);
    }
}

/// Collects all messages of a finite stream.
///
/// # Errors
/// The stream failed, or a message timed out.
pub async fn collect<T>(stream: &mut Streaming<T>) -> Result<Vec<T>, Status> {
    let mut all = Vec::new();
    while let Some(message) = rpc::within(rpc::CALL, stream.message()).await? {
        all.push(message);
    }
    Ok(all)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn views_of_0_1_get_their_typed_fields_wherever_they_are_decoded() {
        use muster_model::reason::Signal;
        fn sent<T: serde::Serialize + DeserializeOwned + Any>(view: &T) -> T {
            decode_json(&serde_json::to_vec(view).unwrap()).unwrap()
        }
        let remedy = Some("`muster op continue 9` is that word".to_owned());
        let old = OperationView { code: String::new(), remedy, ..crate::pages::sample::operation() };
        let platform = PlatformView { operations: vec![old.clone()], ..crate::pages::sample::platform() };
        for read in [sent(&old), sent(&vec![old]).remove(0), sent(&platform).operations.remove(0)] {
            assert!(read.has(Signal::NeedsConfirmation));
        }
        let host =
            br#"{"about":"h1","sections":[{"title":"Members","lines":["pg/1 stays: pinned"]}],"events":[]}"#;
        assert!(decode_json::<ExplainView>(host).unwrap().members[0].stays);
    }

    #[test]
    fn merging_keeps_loopback_endpoints_and_drops_removed_coordinators() {
        let list = |text: &str| -> Vec<String> { text.split(' ').map(str::to_owned).collect() };
        let known = list("127.0.0.1:7401 localhost:7402 [::1]:7403 10.0.0.1:7400 10.0.0.9:7400");
        let merged = merged(&known, &list("10.0.0.1:7400 10.0.0.2:7400"));
        assert_eq!(merged, list("127.0.0.1:7401 localhost:7402 [::1]:7403 10.0.0.1:7400 10.0.0.2:7400"));
    }
}
