# A PostgreSQL cluster that survives the loss of any one host, and an application that uses it. Needs three hosts.
#   muster plan FILE    shows where members go, and what the loss of a host would stop
#   muster apply FILE   applies it, and waits until all services are healthy
muster: 1   # format of this file
platform: PLATFORM

# Encrypted backups of all data. `muster plan` then lists the three secrets to set.
# backup:
#   repository: https://s3.example.com/BUCKET/PATH
#   schedule: "0 3 * * *"
#   retention: 14d

services:
  pg-main:
    kind: postgres
    version: 17                   # stays for the life of the service
    mode: ha                      # Patroni, with etcd and two proxies of its own
    members: 3                    # on three different hosts
    synchronous: true             # every acknowledged write is on two hosts
    survive: host                 # refuse a placement that does not survive the loss of one host
    users:
      - name: app                 # passwords are generated; `muster conn pg-main` prints them
    databases:
      - { name: app, owner: app }
    parameters:                   # of postgresql.conf
      max_connections: 200
    resources: { memory: 1GiB, cpus: 1 }
    update:                       # rolling: replicas first, the primary last
      on_failure: pause           # or `rollback`
      deadline: 5m                # for one member to be ready again

  web:
    kind: app                     # copies of one container
    image: muster/busybox:1.35    # built by Muster; other images are pulled from their registry
    command: [/bin/busybox, httpd, -f, -p, "8080", -h, /www]
    replicas: 2                   # on different hosts
    files:
      - path: /www/index.html
        content: |
          it works
    networks: [proxy, dbnet]
    uses:
      - service: pg-main          # connection strings, with password: the files /muster/pg-main/write and read
        user: app
    ports:
      - port: 8080
        audience: network         # who may connect: members of the same networks
    probe:                        # health check
      http: { port: 8080, path: /index.html }
    resources: { memory: 64MiB, cpus: 0.25 }
