//! Commands about a rotation of the platform's CA.

use muster_model::ids::HostId;

use super::{Refusal, event, reason, refusals, unfit, unknown};
use crate::state::command::{LogMeta, NewCa};
use crate::state::{CA_KEY, CaFollower, CaRotation, CaRow, SecretRow, State};

/// Longest certificate of a CA, in bytes of PEM.
const PEM_LEN_MAX: usize = 8 * 1024;

/// Starts a rotation: the new CA signs, and both CAs are trusted.
pub fn begin(state: &mut State, new: &NewCa, meta: LogMeta) -> Result<(), Refusal> {
    let present = state.ca.as_ref();
    if present.is_some_and(|ca| ca.rotation.is_some()) {
        return Err(unfit(&refusals::ca_rotation_already_running()));
    }
    if present.is_some_and(|ca| ca.pem != new.former) {
        return Err(unfit(&refusals::ca_changed_concurrently()));
    }
    if [&new.pem, &new.vouched, &new.former, &new.sealed].iter().any(|text| text.len() > PEM_LEN_MAX) {
        return Err(unfit(&refusals::ca_too_large(PEM_LEN_MAX)));
    }
    let rotation = CaRotation { former: new.former.clone(), followed: [].into(), without: [].into() };
    let version = present.map_or(1, |ca| ca.version) + 1;
    let key = state.secrets.get(CA_KEY).map_or(0, |row| row.version) + 1;
    let row = SecretRow { sealed: new.sealed.clone(), version: key, changed: meta.at, certificate: None };
    state.secrets.insert(CA_KEY.to_owned(), row);
    state.ca = Some(Box::new(CaRow {
        version,
        pem: new.pem.clone(),
        vouched: new.vouched.clone(),
        since: meta.at,
        rotation: Some(rotation),
    }));
    event(state, meta, "platform", &reason::ca_rotation_started());
    Ok(())
}

/// Records that `follower` trusts the CAs with the fingerprint `mark`, and has a certificate from the new CA.
pub fn follow(state: &mut State, follower: &CaFollower, mark: &str, meta: LogMeta) -> Result<(), Refusal> {
    let Some(ca) = &mut state.ca else { return Err(unfit(&refusals::ca_never_rotated())) };
    let present = muster_model::ca::mark(&ca.bundle());
    let rotation = ca.rotation.as_mut().filter(|_| present == mark);
    let rotation = rotation.ok_or_else(|| unfit(&refusals::ca_rotation_mismatch()))?;
    if !rotation.followed.insert(follower.clone()) {
        return Err(unfit(&refusals::ca_progress_already_recorded()));
    }
    let who = match follower {
        CaFollower::Host(host) => state.host_name(host),
        CaFollower::Coordinator(node) => match state.coordinators.get(node) {
            Some(name) => format!("coordinator {name}"),
            None => format!("coordinator {node}"),
        },
    };
    event(state, meta, &who, &reason::ca_certificate_reissued());
    Ok(())
}

/// Lets the rotation finish without a host, which must then rejoin.
pub fn without(state: &mut State, host: &HostId, meta: LogMeta) -> Result<(), Refusal> {
    let name = state.hosts.get(host).ok_or_else(|| unknown("host", host))?.name.to_string();
    let rotation = state.ca.as_mut().and_then(|ca| ca.rotation.as_mut());
    let rotation = rotation.ok_or_else(|| unfit(&refusals::ca_rotation_not_running()))?;
    if rotation.followed.contains(&CaFollower::Host(host.clone())) {
        return Err(unfit(&refusals::ca_host_already_rotated(&name)));
    }
    rotation.without.insert(host.clone());
    event(state, meta, &name, &reason::ca_rotation_skips_host());
    Ok(())
}

/// Ends the rotation: the previous CA is no longer trusted.
pub fn finish(state: &mut State, version: u64, meta: LogMeta) -> Result<(), Refusal> {
    if !state.ca_waits_for().is_empty() {
        return Err(unfit(&refusals::ca_rotation_incomplete()));
    }
    let ca = state.ca.as_mut().filter(|ca| ca.version == version && ca.rotation.is_some());
    let ca = ca.ok_or_else(|| unfit(&refusals::ca_rotation_mismatch()))?;
    ca.rotation = None;
    ca.version += 1;
    event(state, meta, "platform", &reason::ca_rotated());
    Ok(())
}
