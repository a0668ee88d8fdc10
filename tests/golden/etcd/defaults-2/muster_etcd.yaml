name: orders-etcd-1-1
data-dir: /data/etcd
listen-peer-urls: http://0.0.0.0:2380
listen-client-urls: http://0.0.0.0:2379
initial-advertise-peer-urls: http://172.31.10.17:2380
advertise-client-urls: http://172.31.10.17:2379
# Read at the very first start only; afterwards the data directory knows the members.
initial-cluster: orders-etcd-1-1=http://172.31.10.17:2380,orders-etcd-2-2=http://172.31.10.33:2380,orders-etcd-3-3=http://172.31.10.49:2380
initial-cluster-token: p0123456789abcdef-orders-etcd
initial-cluster-state: new
heartbeat-interval: 100
election-timeout: 1000
auto-compaction-mode: periodic
auto-compaction-retention: 10m
quota-backend-bytes: 33554432
snapshot-count: 1000
snapshot-catchup-entries: 500
