//! One connection to each coordinator for telemetry, apart from the session so that it cannot delay heartbeats.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use muster_proto::agents::agents_client::AgentsClient;
use muster_proto::agents::{CollectReply, CollectRequest, MetricsRequest};
use muster_runtime::dial::{self, Endpoints};
use muster_runtime::rpc;
use tonic::Status;
use tonic::transport::Channel;

use crate::state::identity_dir::Link;

const PAGE_WITHIN: Duration = Duration::from_secs(5);
/// Longer than a coordinator waits for a batch.
const BATCH_WITHIN: Duration = Duration::from_secs(30);

/// The connections, opened when first used.
pub struct Coordinators {
    link: Arc<Link>,
    channels: Mutex<BTreeMap<String, Channel>>,
}

impl Coordinators {
    pub fn new(link: Arc<Link>) -> Self {
        Self { link, channels: Mutex::default() }
    }

    /// The addresses of all coordinators. Closes the connections to former ones.
    pub fn addresses(&self) -> Arc<Vec<String>> {
        let addresses = self.link.endpoints.list();
        self.channels().retain(|address, _| addresses.contains(address));
        addresses
    }

    /// The page of coordinator `node`, or for 0 that of the platform. All are asked: only they know who is who.
    pub async fn page(&self, node: u64) -> Option<Bytes> {
        let ask = |address: String| async move {
            let call = async { self.client(&address)?.metrics(MetricsRequest { node }).await };
            let reply = rpc::within(PAGE_WITHIN, call).await.inspect_err(|_| self.forget(&address));
            reply.ok().map(|reply| reply.into_inner().page).filter(|page| !page.is_empty())
        };
        let mut replies: FuturesUnordered<_> = Vec::clone(&self.addresses()).into_iter().map(ask).collect();
        while let Some(page) = replies.next().await {
            if page.is_some() {
                return page;
            }
        }
        None
    }

    /// Waits for the next batch of one coordinator.
    pub async fn collect(&self, address: &str, request: CollectRequest) -> Result<CollectReply, Status> {
        let call = async { self.client(address)?.collect(request).await };
        let reply = rpc::within(BATCH_WITHIN, call).await.inspect_err(|_| self.forget(address))?;
        Ok(reply.into_inner())
    }

    fn client(&self, address: &str) -> Result<AgentsClient<Channel>, Status> {
        let mut channels = self.channels();
        let channel = match channels.get(address) {
            Some(channel) => channel.clone(),
            None => {
                let tls =
                    self.link.tls.client_config().map_err(|error| Status::internal(error.to_string()))?;
                let channel = dial::channel(Endpoints::new([address]), tls);
                channels.insert(address.to_owned(), channel.clone());
                channel
            }
        };
        Ok(AgentsClient::new(channel).max_decoding_message_size(rpc::MESSAGE_MAX))
    }

    /// The next call connects again, with the current certificate.
    fn forget(&self, address: &str) {
        self.channels().remove(address);
    }

    fn channels(&self) -> MutexGuard<'_, BTreeMap<String, Channel>> {
        self.channels.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
