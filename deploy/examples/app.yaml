# Your own container, published on every host that runs it.
muster: 1
platform: demo

services:
  hello:
    kind: app
    image: muster/busybox:1.35
    command: [/bin/busybox, httpd, -f, -p, "8080", -h, /www]
    networks: [proxy]
    replicas: 2
    files:
      - path: /www/index.html
        content: |
          hello from muster
    ports:
      - port: 8080
        audience: public
        publish: 0.0.0.0:8080
    probe:
      http:
        port: 8080
        path: /index.html
      every: 2s
      timeout: 1s
    resources:
      memory: 64MiB
