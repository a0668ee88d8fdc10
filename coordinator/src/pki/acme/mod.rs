//! Registers ACME accounts and orders certificates. Gateways answer the HTTP-01 challenges without knowing of the order.

mod https;

use std::time::Duration;

use futures::future::BoxFuture;
use instant_acme::{
    Account, AccountCredentials, AuthorizationStatus, ChallengeType, Error, Identifier, NewAccount, NewOrder,
    Order, OrderStatus, RetryPolicy,
};
use muster_core::kinds::gateway::Acme;
use muster_model::time::Millis;
use muster_runtime::secret::Secret;

use self::https::Https;

const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(90));
const ERROR_PREFIX: &str = "urn:ietf:params:acme:error:";

/// Why a request failed.
#[derive(Debug, Default)]
pub struct Failure {
    /// For the operator.
    pub error: String,
    /// The wait that the server demanded.
    pub retry_after: Option<Millis>,
    /// The server does not know the account, so another must be registered.
    pub account_unknown: bool,
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self { error: format!("{error:#}"), ..Self::default() }
    }
}

fn failure(error: &Error, client: &Https) -> Failure {
    let Error::Api(problem) = error else {
        return Failure {
            error: error.to_string(),
            retry_after: client.retry_after(),
            account_unknown: false,
        };
    };
    let kind = problem.r#type.as_deref().map_or("error", |kind| kind.trim_start_matches(ERROR_PREFIX));
    let detail =
        problem.subproblems.first().and_then(|first| first.detail.as_ref()).or(problem.detail.as_ref());
    Failure {
        error: format!("{kind}: {}", detail.map_or("no details", String::as_str)),
        retry_after: client.retry_after(),
        account_unknown: kind == "accountDoesNotExist",
    }
}

/// A new account.
pub struct Registered {
    /// Its URL and private key.
    pub credentials: Secret<Vec<u8>>,
    /// The thumbprint of its key.
    pub thumbprint: String,
}

/// Registers an account with a new key, which accepts the server's terms of service.
///
/// # Errors
/// The server cannot be reached, or refuses.
pub async fn register(acme: &Acme) -> Result<Registered, Failure> {
    let client = Https::new(acme.ca.as_deref())?;
    let contact = acme.contact().map(|email| format!("mailto:{email}"));
    let contact: Vec<&str> = contact.as_deref().into_iter().collect();
    let request =
        NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
    let builder = Account::builder_with_http(Box::new(client.clone()));
    let created = builder.create(&request, acme.directory.clone(), None).await;
    let (account, credentials) = created.map_err(|error| failure(&error, &client))?;
    let credentials = Secret::new(serde_json::to_vec(&credentials).map_err(anyhow::Error::from)?);
    Ok(Registered { credentials, thumbprint: account.key_thumbprint().to_owned() })
}

/// Publishes the TXT value of a DNS-01 challenge.
pub type Present<'a> = dyn Fn(String) -> BoxFuture<'a, anyhow::Result<()>> + Sync + 'a;

/// Orders a certificate for one name, by HTTP-01 unless `dns` is given. Returns a new private key and the chain, as PEM.
///
/// # Errors
/// The server cannot be reached, refuses, or cannot validate the name.
pub async fn order(
    acme: &Acme,
    credentials: &[u8],
    host: &str,
    dns: Option<&Present<'_>>,
) -> Result<Secret<String>, Failure> {
    let client = Https::new(acme.ca.as_deref())?;
    let unreadable = |_| Failure {
        error: "the stored account is unreadable".to_owned(),
        retry_after: None,
        account_unknown: true,
    };
    let credentials: AccountCredentials = serde_json::from_slice(credentials).map_err(unreadable)?;
    let (key, request) = signing_request(host).map_err(anyhow::Error::from)?;
    let issue = async {
        let account =
            Account::builder_with_http(Box::new(client.clone())).from_credentials(credentials).await?;
        let mut order = account.new_order(&NewOrder::new(&[Identifier::Dns(host.to_owned())])).await?;
        validate(&mut order, dns).await?;
        order.finalize_csr(&request).await?;
        order.poll_certificate(&POLLING).await
    };
    let chain = Box::pin(issue).await.map_err(|error| failure(&error, &client))?;
    Ok(Secret::new([key.expose().as_str(), &chain].concat()))
}

fn signing_request(host: &str) -> Result<(Secret<String>, Vec<u8>), rcgen::Error> {
    let key = rcgen::KeyPair::generate()?;
    let mut params = rcgen::CertificateParams::new([host.to_owned()])?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    Ok((Secret::new(key.serialize_pem()), params.serialize_request(&key)?.der().to_vec()))
}

async fn validate(order: &mut Order, dns: Option<&Present<'_>>) -> Result<(), Error> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status == AuthorizationStatus::Pending {
            let kind = if dns.is_some() { ChallengeType::Dns01 } else { ChallengeType::Http01 };
            let mut challenge =
                authorization.challenge(kind).ok_or(Error::Unsupported("this type of challenge"))?;
            if let Some(present) = dns {
                present(challenge.key_authorization().dns_value())
                    .await
                    .map_err(|error| Error::Other(format!("{error:#}").into()))?;
            }
            challenge.set_ready().await?;
        }
    }
    let error = match order.poll_ready(&POLLING).await {
        Ok(OrderStatus::Ready) => return Ok(()),
        Ok(_) => Error::Other("the server could not validate the name".into()),
        Err(error) => error,
    };
    // The challenge says what the server saw; the order may not.
    let mut authorizations = order.authorizations();
    while let Some(Ok(mut authorization)) = authorizations.next().await {
        let Ok(state) = authorization.refresh().await else { break };
        if let Some(problem) = state.challenges.iter().find_map(|challenge| challenge.error.clone()) {
            return Err(problem.into());
        }
    }
    Err(error)
}
