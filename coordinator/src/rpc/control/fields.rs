//! Reads the fields that many requests have.

use muster_core::apply::CLIENT_LEN_MAX;
use muster_core::state::command::Caller;
use muster_model::ids::Name;
use muster_proto::control as pb;
use muster_runtime::access;
use muster_runtime::rpc::SPEC_MAX;
use muster_spec::catalog::{SUPPLIED_LEN_MAX, Supplied};
use tonic::{Request, Status};

pub fn name(field: &str, text: &str) -> Result<Name, Status> {
    Name::new(text).map_err(|error| Status::invalid_argument(format!("{field}: {error}")))
}

/// Truncates an operator's input for the audit log.
pub fn audited(words: &str) -> String {
    words.chars().take(200).collect()
}

/// The request ID that makes retries idempotent, if the client sent one.
pub fn caller(caller: Option<pb::Caller>) -> Result<Option<Caller>, Status> {
    let Some(pb::Caller { client, serial }) = caller.filter(|one| !one.client.is_empty()) else {
        return Ok(None);
    };
    if client.len() > CLIENT_LEN_MAX {
        let long = format!("caller.client: {} bytes, the limit is {CLIENT_LEN_MAX}", client.len());
        return Err(Status::invalid_argument(long));
    }
    Ok(Some(Caller { client, serial }))
}

pub fn actor<T>(request: &Request<T>) -> Result<String, Status> {
    Ok(access::identity(request)?.to_string())
}

pub fn limited(yaml: &str) -> Result<(), Status> {
    if yaml.len() > SPEC_MAX {
        return Err(Status::invalid_argument(format!(
            "the file has {} bytes, the limit is {SPEC_MAX}",
            yaml.len()
        )));
    }
    Ok(())
}

/// The field `catalog` of a request.
///
/// # Errors
/// It is too large or malformed.
pub fn supplied(json: &[u8]) -> Result<Supplied, Status> {
    match json.len() {
        0 => Ok(Supplied::default()),
        1..=SUPPLIED_LEN_MAX => serde_json::from_slice(json).map_err(|error| {
            Status::invalid_argument(format!("catalog: {}", muster_spec::plain(&error.to_string())))
        }),
        length => {
            Err(Status::invalid_argument(format!("catalog: {length} bytes, the limit is {SUPPLIED_LEN_MAX}")))
        }
    }
}
