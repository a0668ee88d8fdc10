//! Rejects connections to a member that is confirmed to have stopped, so that clients fail without a timeout. Otherwise
//! Patroni's failover candidate would wait two seconds for the old primary.
//!
//! It uses a separate table, which survives a reload of the main ruleset. Its entries expire automatically.

use std::net::Ipv4Addr;

use super::command::{CommandError, run};

/// Lifetime of an entry in seconds, long enough for an election.
const EXPIRES_S: u32 = 15;

/// The rules precede the main ruleset, so that they also reject established connections.
const TABLE: &str = "table inet muster_gone {
	set gone { type ipv4_addr; flags timeout; }
	chain forward { type filter hook forward priority -20; policy accept; }
}
flush chain inet muster_gone forward
add rule inet muster_gone forward ip daddr @gone meta l4proto tcp reject with tcp reset
";

/// The same for a client on the member's own bridge, whose frames reach family `inet` only with `br_netfilter`.
const BRIDGE_TABLE: &str = r#"table bridge muster_gone {
	set gone { type ipv4_addr; flags timeout; }
	chain prerouting { type filter hook prerouting priority -20; policy accept; }
}
flush chain bridge muster_gone prerouting
add rule bridge muster_gone prerouting meta ibrname "mu-*" ip daddr @gone ip protocol tcp reject with tcp reset
"#;

/// Refuses connections to these addresses from now on.
///
/// # Errors
/// nft failed; nothing is refused then, and peers wait for their own timeouts.
pub async fn refuse(addresses: &[Ipv4Addr]) -> Result<(), CommandError> {
    update(addresses, false).await
}

/// Lets connections through again, before the member starts.
///
/// # Errors
/// nft failed; the entries still expire.
pub async fn lift(addresses: &[Ipv4Addr]) -> Result<(), CommandError> {
    update(addresses, true).await
}

/// Updates both tables, or only `inet` where the kernel cannot reject in family `bridge`.
async fn update(addresses: &[Ipv4Addr], delete: bool) -> Result<(), CommandError> {
    let script = |family: &str, table: &str| {
        let mut script = table.to_owned();
        for address in addresses {
            let set = format!("element {family} muster_gone gone");
            script.push_str(&format!("add {set} {{ {address} timeout {EXPIRES_S}s }}\n"));
            // Deleting a missing element is an error, so it is added first.
            if delete {
                script.push_str(&format!("delete {set} {{ {address} }}\n"));
            }
        }
        script
    };
    let (inet, bridge) = (script("inet", TABLE), script("bridge", BRIDGE_TABLE));
    match run("nft", &["-f", "-"], &format!("{inet}{bridge}")).await {
        Err(CommandError::Failed { .. }) => run("nft", &["-f", "-"], &inet).await.map(drop),
        result => result.map(drop),
    }
}
