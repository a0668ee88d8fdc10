  cache:
    kind: redis
    version: "8.0"                # stays for the life of the service
    mode: cluster                 # three primaries, each with a replica on another host
    shards: 3
    replicas: 1
    survive: host
    resources: { memory: 512MiB }
