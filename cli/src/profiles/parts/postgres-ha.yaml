  pg-main:
    kind: postgres
    version: 17                   # stays for the life of the service
    mode: ha                      # Patroni, with etcd and two proxies of its own
    synchronous: true             # every acknowledged write is on two hosts
    survive: host                 # refuse a placement that does not survive the loss of one host
    users: [app]                  # passwords are generated; `muster conn pg-main` prints them
    databases: [{ name: app, owner: app }]
    resources: { memory: 2GiB }
