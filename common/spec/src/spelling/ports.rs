//! Compose's short form of a port. The CLI needs it too, to know which ports a spec publishes.

use serde_json::{Map, Value};

/// The long form of `[[ADDRESS:]HOST_PORT:]PORT[/PROTOCOL]`. A port without a host port is not published.
///
/// # Errors
/// The text has no such form, or asks for a range or for any free host port.
pub fn expand_port(entry: &Value) -> Result<Map<String, Value>, String> {
    let mut long = Map::new();
    let mut set = |key: &str, value: Value| drop(long.insert(key.to_owned(), value));
    let Some(text) = entry.as_str() else {
        set("port", entry.clone());
        return Ok(long);
    };
    let (text, protocol) = text.split_once('/').map_or((text, None), |(text, name)| (text, Some(name)));
    if text.contains('-') {
        return Err("port ranges are not supported; list each port".to_owned());
    }
    let (host, port) = text.rsplit_once(':').map_or((None, text), |(host, port)| (Some(host), port));
    set("port", port.parse::<u64>().map_err(|_| "the container's port is not a number")?.into());
    if let Some(protocol) = protocol {
        set("protocol", protocol.to_ascii_lowercase().into());
    }
    if let Some(host) = host {
        if host.is_empty() || host.ends_with(':') {
            return Err("the host port is missing; Muster does not choose one".to_owned());
        }
        set("audience", "public".into());
        set("publish", if host.contains(':') { host.to_owned() } else { format!("0.0.0.0:{host}") }.into());
    }
    Ok(long)
}
