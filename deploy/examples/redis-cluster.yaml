# Three hosts, a Redis Cluster of three shards that survives the loss of any of them.
muster: 1
platform: demo

services:
  cache:
    kind: redis
    mode: cluster
    shards: 3               # primaries, each on its own host
    replicas: 1             # per primary, never on the same host
    node_timeout: 5s        # time without a response before a failover
    survive: host
    users:
      - name: app           # `muster conn cache` prints its connection string
    resources:
      memory: 256MiB        # 60 % of it for data
