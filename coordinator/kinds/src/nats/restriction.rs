//! Refuses published messages while a disk is running out. NATS takes permissions only from its configuration file.

use muster_model::ids::Name;
use muster_model::plan::{Ask, Rendered};

use super::{Nats, render};
use crate::kind::restriction::{Limit, Restriction};

const ACCOUNT: &str = "\n  APP: { ";
/// Consumers can still fetch and acknowledge messages, and the API can purge and delete streams.
const PERMISSIONS: &str = r#"default_permissions: { publish: ["$JS.>", "_INBOX.>"] }, "#;

impl Restriction for Nats {
    fn ask(&self, _service: &Name, _limit: Option<Limit>) -> Ask {
        Ask::Tcp { port: render::MONITOR_PORT }
    }

    fn edit(&self, rendered: &mut Rendered, is_restricted: bool) {
        let permissions = if is_restricted { PERMISSIONS } else { "" };
        for file in rendered.files.iter_mut().filter(|file| file.path == render::CONFIG) {
            // A state that was rebuilt from the hosts' plans can have the passage in its rendering.
            let original = file.content.replace(PERMISSIONS, "");
            file.content = original.replacen(ACCOUNT, &format!("{ACCOUNT}{permissions}"), 1);
        }
    }

    fn instructions(&self) -> &'static str {
        "publishing fails with a permissions violation; to free space, consume the messages of work queues, or purge or \
         delete streams"
    }

    fn command(&self, service: &Name) -> String {
        format!("muster conn {service}")
    }
}
