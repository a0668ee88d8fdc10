//! Rewrites the spellings of Compose and Kubernetes into Muster's own, before a document is given its types.
//!
//! The JSON schema of a field's canonical form decides which other spellings it accepts (`by_schema`), so a new
//! field needs no code here. A few fields have spellings of their own (`by_name`). `widen` adds both to the schema
//! that editors read. A value that already has a canonical form is never changed.

mod by_name;
mod by_schema;
mod ports;
mod schema;
mod widen;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use muster_model::spec::{PlatformSpec, ServiceSpec};
use serde_json::Value;

pub(crate) use self::by_schema::respell;
pub use self::ports::expand_port;
pub use self::schema::schema_of;
pub use self::widen::{widen, widen_service};
use crate::tree::{Node, Tree};

/// The schema of each kind's settings, by the kind's name.
pub type KindSchemas = BTreeMap<&'static str, Value>;

/// Services are left out, because their fields depend on their kind.
static PLATFORM: LazyLock<Value> = LazyLock::new(|| {
    let mut schema = schema_of::<PlatformSpec>();
    schema["properties"]["services"] = serde_json::json!({ "type": "object" });
    schema
});
static SERVICE: LazyLock<Value> = LazyLock::new(schema_of::<ServiceSpec>);

/// Respells a whole spec.
pub(crate) fn platform(root: &mut Tree, kinds: &KindSchemas) {
    respell(root, &PLATFORM);
    let services = root.get_mut("services").map(Tree::children).unwrap_or_default();
    for service in services.into_iter().filter(|service| matches!(service.node, Node::Entries(_))) {
        by_name::service(service);
        respell(service, &SERVICE);
        match service.get("kind").and_then(|kind| kinds.get(kind.node.typed()?)) {
            Some(settings) => respell(service, settings),
            None => drop_empty_fields(service),
        }
    }
}

/// Whether an empty setting is an error is for its kind to say.
fn drop_empty_fields(service: &mut Tree) {
    fn drop_below(tree: &mut Tree) {
        if let Node::Entries(entries) = &mut tree.node {
            entries.retain(|(_, value)| !matches!(value.node, Node::Blank | Node::Null));
        }
        tree.children().into_iter().for_each(drop_below);
    }
    let Node::Entries(entries) = &mut service.node else { return };
    entries.retain_mut(|(key, value)| {
        if SERVICE["properties"].get(key.as_str()).is_some() {
            return true;
        }
        drop_below(value);
        !matches!(value.node, Node::Blank | Node::Null)
    });
}
