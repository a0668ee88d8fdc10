//! The reasons of the kind `app`.

muster_model::reasons! {
    "app-scale-per-host" fn scale_per_host() =>
        "it runs one member on every host (`per_host`); to select the hosts, set `place` in the spec";
    "app-scale-down-drops-data" fn scale_down_drops_data() =>
        "each member has the only copy of its volumes; to remove members anyway, lower `replicas` in the spec";
}
