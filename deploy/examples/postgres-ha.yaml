# Three hosts, one PostgreSQL cluster that survives the loss of any of them, and a small app that uses it.
muster: 1
platform: demo

services:
  pg-main:
    kind: postgres
    mode: ha                # 3 members, 3 etcd, 2 proxies, spread over the hosts
    synchronous: true       # an acknowledged commit is on two hosts
    survive: host
    users:
      - name: app
    databases:
      - name: app
        owner: app
    resources:
      memory: 512MiB

  hello:
    kind: app
    image: muster/busybox:1.35
    command: [/bin/busybox, httpd, -f, -p, "8080", -h, /www]
    networks: [proxy, dbnet]
    replicas: 2
    files:
      - path: /www/index.html
        content: |
          hello from muster
    uses:
      - service: pg-main    # its connection string with password: /muster/pg-main/write and /muster/pg-main/read
        user: app
    ports:
      - port: 8080
        audience: network
    probe:
      http:
        port: 8080
        path: /index.html
