//! The event that a recovery records.

muster_model::reasons! {
    /// `how` is a past participle, such as `recovered`.
    "control-plane-recovered" fn control_plane_recovered(how: &str, incarnation: u64) =>
        "the control plane was {how}: incarnation {incarnation}";
}
