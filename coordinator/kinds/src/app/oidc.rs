//! The setting `oidc`, which declares an OpenID Connect client, and the parts of `${oidc:PART}`.

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_state::model::identity::{self, CLIENT_ID, KEY, PROVIDER};
use muster_state::model::roles;

use super::references::placeholder;
use crate::kind::settings::Fields;
use crate::kind::{Problem, tls};

const URI_FIELDS: [&str; 2] = ["redirect_uris", "logout_uris"];
const URIS_MAX: usize = 16;
const URI_LEN_MAX: usize = 255;
const URI_HELP: &str =
    "write a list of paths below the service's routes, such as /callback, or of absolute URIs";

/// An application's client.
#[derive(Debug, Clone, Default)]
pub struct Oidc {
    /// Both are absent only in a spec without a provider, which is refused.
    client_id: Option<Name>,
    pub provider: Option<Name>,
}

/// What `${oidc:PART}` can name.
pub struct Parts {
    /// The service that owns the secret among them.
    pub provider: Name,
    pub values: Vec<(String, String)>,
}

pub fn read(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>) -> Option<Oidc> {
    let holder = platform.map(|platform| roles::holder(platform, roles::OIDC));
    if fields.has(KEY) && holder.is_some_and(|holder| holder.is_none()) {
        let help = "add a service such as `auth: { kind: keycloak, host: auth.example.com }`";
        fields.problem(KEY, "the spec has no identity provider", help);
    }
    fields.section(
        KEY,
        "write {redirect_uris, logout_uris}, or {} for a client without browser logins",
        |oidc| {
            for key in URI_FIELDS {
                let uris: Vec<String> = oidc.get(key, URI_HELP).unwrap_or_default();
                if uris.len() > URIS_MAX {
                    oidc.problem(
                        key,
                        format!("more than {URIS_MAX} URIs"),
                        "end a URI with `*` to match any suffix",
                    );
                } else if let Some(index) = uris.iter().position(|uri| !is_uri(uri)) {
                    oidc.problem(&format!("{key}.{index}"), "invalid URI", URI_HELP);
                }
            }
            let help = "omit it: Muster sets it to the platform's identity provider";
            let provider: Option<Name> = oidc.get(PROVIDER, help);
            if provider.as_ref().zip(holder.flatten()).is_some_and(|(written, holder)| written != holder.name)
            {
                oidc.problem(PROVIDER, "this service is not the identity provider", help);
            }
            Some(Oidc {
                client_id: oidc.get(CLIENT_ID, "omit it: Muster sets it to the name of the service"),
                provider,
            })
        },
    )
}

/// A path or an absolute URI without a fragment. A final `*` is allowed only where it cannot extend the host name.
fn is_uri(uri: &str) -> bool {
    let fixed = uri.strip_suffix('*').unwrap_or(uri);
    let is_plain = fixed.chars().all(|c| c.is_ascii_alphanumeric() || "-._~:/?[]@!&()+,;=%".contains(c));
    let is_scheme = |scheme: &str| {
        scheme.starts_with(|c: char| c.is_ascii_lowercase())
            && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
    };
    let has_form = match fixed.split_once(":/") {
        _ if fixed.starts_with('/') => !fixed.starts_with("//"),
        Some((scheme, rest)) => {
            let rest = rest.trim_start_matches('/');
            is_scheme(scheme) && !rest.is_empty() && (fixed == uri || rest.contains('/'))
        }
        None => false,
    };
    is_plain && has_form && uri.len() <= URI_LEN_MAX
}

/// The errors that depend on the service's name and routes.
pub fn validate(name: &Name, spec: &ServiceSpec) -> Vec<Problem> {
    let Some(client) = spec.settings.get(KEY) else { return Vec::new() };
    let mut problems = Vec::new();
    if client[CLIENT_ID].as_str().is_some_and(|id| id != name.as_str()) {
        let message = "the client id is always the name of the service";
        problems.push(Problem::new(&format!("{KEY}.{CLIENT_ID}"), message, "remove this field"));
    }
    if spec.routes.iter().all(|route| route.host.starts_with('*')) {
        for key in URI_FIELDS {
            let mut uris = client[key].as_array().into_iter().flatten();
            if let Some(index) = uris.position(|uri| uri.as_str().is_some_and(|uri| uri.starts_with('/'))) {
                let message = "a path needs a route whose host is not a wildcard";
                let help = "add such a route, or write an absolute URI";
                problems.push(Problem::new(&format!("{KEY}.{key}.{index}"), message, help));
            }
        }
    }
    problems
}

impl Oidc {
    /// Its parts; absent if the platform has no provider.
    pub fn parts(&self, platform: &PlatformSpec) -> Option<Parts> {
        let provider = roles::holder(platform, roles::OIDC)?;
        let client = identity::client(platform, self.client_id.as_ref()?)?;
        let own = [
            ("client-id", client.id),
            ("client-secret", placeholder(&client.secret)),
            ("issuer", client.issuer),
            ("ca", tls::CA.to_owned()),
        ];
        let endpoints = provider.exports["endpoints"].as_object().into_iter().flatten();
        let endpoints = endpoints.filter_map(|(part, url)| Some((part.clone(), url.as_str()?.to_owned())));
        let values = own.into_iter().map(|(part, value)| (part.to_owned(), value)).chain(endpoints).collect();
        Some(Parts { provider: provider.name.clone(), values })
    }
}
