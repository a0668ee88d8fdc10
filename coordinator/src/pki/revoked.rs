//! Checks certificates against the revocations in the replicated state.

use std::sync::Arc;

use muster_core::state::State;
use muster_model::reason::Signal;
use muster_model::time::Millis;
use muster_runtime::access::Revocations;
use muster_runtime::certificate::PeerCertificate;
use muster_runtime::identity::Role;
use muster_runtime::tls::PinnedKeys;

use crate::cluster::replica::Replica;

/// The time after a rotation for all coordinators to drop the previous CA and close its connections.
const CUT_OFF: Millis = Millis(60_000);

/// The revocation check, based on this node's replica.
#[derive(Debug)]
pub struct Revoked {
    pub replica: Replica,
    /// The Raft members' keys, which always count as known: the state prunes old certificates, and a joining node lags.
    pub members: Arc<PinnedKeys>,
}

impl Revocations for Revoked {
    fn is_revoked(&self, certificate: &PeerCertificate) -> bool {
        let state = self.replica.state();
        let key = certificate.key.as_str();
        let member =
            || certificate.identity.role == Role::Coordinator && self.members.contains(&certificate.key);
        // Revocation applies to the key, because a thief may have renewed the certificate.
        let mut of_key = state.certificates.values().filter(|row| row.key_digest == key);
        of_key.any(|row| row.revoked.is_some())
            || (state.ca.is_some() && !known(&state, certificate) && !member() && rotates(&state))
    }
}

/// Whether the platform issued a certificate for this key and this identity.
fn known(state: &State, certificate: &PeerCertificate) -> bool {
    let (who, key) = (&certificate.identity, certificate.key.as_str());
    let subject = who.uri();
    let is_host = |id: &str| who.role == Role::Agent && id == who.id.as_str();
    state.certificates.values().any(|row| row.key_digest == key && row.subject == subject)
        || state.hosts.iter().any(|(id, host)| host.key_digest == key && is_host(id.as_str()))
}

/// Whether a rotation is in progress or has just ended. The previous CA's key may be stolen, so during that time only known
/// keys are accepted, on open connections too. Afterwards a signature must suffice again, or a coordinator that was offline
/// could not follow a leader that joined in its absence.
fn rotates(state: &State) -> bool {
    let ended = || state.events.iter().rev().find(|event| event.has(Signal::CaRotated));
    state.ca.as_ref().is_some_and(|ca| ca.rotation.is_some())
        || ended().is_some_and(|event| state.at < event.at.after(CUT_OFF))
}

#[cfg(test)]
mod tests {
    use muster_consensus::StateMachine as _;
    use muster_core::apply::apply;
    use muster_core::state::Certificate;
    use muster_core::state::command::{Command, CommandKind, LogMeta, NewCa};
    use muster_core::state::format::encode_state;
    use muster_model::ids::{LogIndex, Name};
    use muster_model::time::Timestamp;
    use muster_runtime::certificate::Usage;
    use muster_runtime::identity::Identity;
    use muster_runtime::keys::Sha256Hex;

    use super::*;

    fn shown(serial: &str, key: &[u8]) -> PeerCertificate {
        let (platform, name) = (Name::new("p").unwrap(), Name::new("eve").unwrap());
        PeerCertificate {
            identity: Identity { platform, role: Role::Admin, id: name.clone(), name },
            serial: serial.to_owned(),
            key: Sha256Hex::of(key),
            not_before: 0,
            not_after: u64::MAX,
            usage: Usage { server: false, client: true },
            issuer: String::new(),
        }
    }

    fn reading(state: &State, members: &[&[u8]]) -> Revoked {
        let mut replica = Replica::default();
        replica.restore(&encode_state(state)).unwrap();
        let members = members.iter().map(|key| Sha256Hex::of(key));
        Revoked { replica, members: Arc::new(PinnedKeys::new(members)) }
    }

    #[test]
    fn a_renewed_certificate_of_a_revoked_key_is_revoked_too() {
        let row = |key: &[u8], revoked: Option<&str>| Certificate {
            subject: "muster://p/admin/eve".to_owned(),
            key_digest: Sha256Hex::of(key).to_string(),
            expires: Timestamp(0),
            revoked: revoked.map(str::to_owned),
        };
        let mut state = State::default();
        state.certificates.insert("01".to_owned(), row(b"lost", Some("stolen")));
        state.certificates.insert("02".to_owned(), row(b"lost", None));
        state.certificates.insert("03".to_owned(), row(b"kept", None));
        let revoked = reading(&state, &[b"lost"]);
        assert!(revoked.is_revoked(&shown("01", b"lost")));
        assert!(revoked.is_revoked(&shown("02", b"lost")));
        assert!(!revoked.is_revoked(&shown("03", b"kept")));
        assert!(!revoked.is_revoked(&shown("04", b"forged")), "the CA was never rotated: its word is enough");
    }

    #[test]
    fn only_known_keys_are_accepted_during_a_rotation() {
        let change = |state: &mut State, what: CommandKind, at: u64| {
            let meta = LogMeta { index: LogIndex(at), at: Timestamp(at) };
            apply(state, &Command::internal(what), meta).unwrap();
        };
        let revoked = |state: &State, certificate: &PeerCertificate| {
            reading(state, &[b"member"]).is_revoked(certificate)
        };
        let (kept, forged) = (shown("03", b"kept"), shown("04", b"forged"));
        let mut promoted = kept.clone();
        promoted.identity.id = Name::new("ada").unwrap();
        let posing = shown("05", b"member");
        let mut member = posing.clone();
        member.identity.role = Role::Coordinator;

        let mut state = State::default();
        change(&mut state, CommandKind::Init { id: "x".to_owned(), name: Name::new("p").unwrap() }, 1);
        let (subject, key_digest, expires) = (kept.identity.uri(), kept.key.to_string(), Timestamp(9));
        change(
            &mut state,
            CommandKind::RecordCertificate { serial: "03".to_owned(), subject, key_digest, expires },
            2,
        );
        let [pem, vouched, former, sealed] = ["new", "", "old", ""].map(str::to_owned);
        change(&mut state, CommandKind::BeginCaRotation(Box::new(NewCa { pem, vouched, former, sealed })), 3);
        assert!(!revoked(&state, &kept));
        assert!(revoked(&state, &forged));
        assert!(revoked(&state, &promoted), "a known key does not make its holder somebody else");
        assert!(!revoked(&state, &member), "a coordinator whose certificates the state forgot");
        assert!(revoked(&state, &posing), "its key is no administrator's");
        change(&mut state, CommandKind::FinishCaRotation { version: 2 }, 4);
        assert!(revoked(&state, &forged), "a connection of before may be open yet");
        change(&mut state, CommandKind::Audit { action: String::new() }, 4 + CUT_OFF.0);
        assert!(!revoked(&state, &forged), "only the new CA is trusted, so its word is enough");
    }
}
