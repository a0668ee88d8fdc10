name: @NAME@
data-dir: /data/etcd
listen-peer-urls: http://0.0.0.0:2380
listen-client-urls: http://0.0.0.0:2379
initial-advertise-peer-urls: http://@ADDRESS@:2380
advertise-client-urls: http://@ADDRESS@:2379
# Read at the very first start only; afterwards the data directory knows the members.
initial-cluster: @CLUSTER@
initial-cluster-token: @TOKEN@
initial-cluster-state: @STATE@
@TIMERS@
auto-compaction-mode: periodic
@SIZES@
