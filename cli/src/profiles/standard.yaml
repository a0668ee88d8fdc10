# One PostgreSQL server and an application that uses it. One host is enough.
#   muster plan FILE    shows what would change, and what the loss of a host would stop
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
    mode: single                  # `ha` later adds members; the data stays
    users:
      - name: app                 # passwords are generated; `muster conn pg-main` prints them
    databases:
      - { name: app, owner: app }
    parameters:                   # of postgresql.conf
      max_connections: 100
    resources: { memory: 512MiB, cpus: 1 }

  web:
    kind: app                     # copies of one container
    image: muster/busybox:1.35    # built by Muster; other images are pulled from their registry
    command: [/bin/busybox, httpd, -f, -p, "8080", -h, /www]
    replicas: 1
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
