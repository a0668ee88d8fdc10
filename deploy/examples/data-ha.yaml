# PostgreSQL, MariaDB, Redis and S3 on three hosts; each service survives the loss of any host.
muster: 1
platform: demo

services:
  pg-main:
    kind: postgres
    survive: host
    users: [{ name: app }]
    databases: [{ name: app, owner: app }]
    resources: { memory: 512MiB }

  pg-facts:
    kind: postgres
    survive: host
    users: [{ name: report }]
    databases: [{ name: facts, owner: report }]
    resources: { memory: 512MiB }

  shop:
    kind: mariadb
    survive: host
    users: [{ name: shop }]
    databases: [{ name: shop, owner: shop }]
    resources: { memory: 512MiB }

  sessions:
    kind: redis             # 3 primaries, each with a replica on another host
    shards: 3
    replicas: 1
    survive: host
    resources: { memory: 128MiB }

  files:
    kind: s3                # 3 hosts x 1 drive: a lost host stops neither reads nor writes
    survive: host
    buckets: [{ name: media }]
