# Every field that a spec file may have, once. Judged clean by the tests, and the tree that they mutate.
muster: 1
platform: shop
detection: vps
mesh:
  subnet: 10.220.0.0/16
  port: 51821
  mtu: 1380
networks:
  backnet:
    subnet: 10.77.0.0/24
    egress: allow
services:
  orders:
    kind: postgres
    mode: ha
    members: 3
    network: dbnet
    image: muster/postgres:15
    etcd_image: muster/etcd:3.6.16
    proxy_image: muster/haproxy:2.6
    synchronous: true
    synchronous_strict: false
    parameters:
      max_connections: 200
      work_mem: 8MB
      random_page_cost: 1.1
      jit: false
      log_min_duration_statement: 250ms
    users:
      - name: app
      - name: reports
    databases:
      - name: orders
        owner: app
      - name: reports
        owner: reports
    place:
      labels:
        disk: ssd
      hosts: [h1, h2, h3, h4]
      spread: host
    survive: host
    resources:
      memory: 1GiB
      cpus: 1.5
      pids: 600
    update:
      on_failure: pause
      deadline: 5m
      soak: 2s
    replace_after: 15m
    renamed_from: old-orders
  web:
    kind: app
    image: muster/busybox:1.35
    command: [/bin/httpd, -f, -p, "8080"]
    env:
      LEVEL: info
      DATABASE_URL_FILE: /muster/orders/write
    files:
      - path: /www/index.html
        content: |
          it works
        mode: "0644"
    ports:
      - port: 8080
        protocol: tcp
        audience: network
      - port: 8443
        audience: public
        publish: 0.0.0.0:8443
    networks: [proxy, dbnet, backnet]
    volumes:
      - name: data
        path: /data
    replicas: 2
    user: 10002
    probe:
      http:
        port: 8080
        path: /index.html
      every: 2s
      timeout: 1s
    uses:
      - service: orders
        user: app
    stop:
      signal: SIGTERM
      timeout: 10s
  worker:
    kind: app
    image: muster/busybox:1.35
    probe:
      exec:
        argv: [/bin/true]
  cache:
    kind: app
    image: muster/busybox:1.35
    probe:
      tcp:
        port: 7000
