# A first application on a Muster platform.
#   muster plan FILE    shows what would change
#   muster apply FILE   applies it, and waits until all services are healthy
muster: 1   # format of this file
platform: PLATFORM

services:
  web:
    kind: app                     # copies of one container
    image: muster/busybox:1.35    # built by Muster; other images are pulled from their registry
    command: [/bin/busybox, httpd, -f, -p, "8080", -h, /www]
    replicas: 1                   # more copies go to different hosts
    files:
      - path: /www/index.html
        content: |
          it works
    networks: [proxy]             # private networks to join; see also dbnet, cachenet, stornet
    ports:
      - port: 8080
        audience: network         # who may connect: members of the same networks
        # To open it to the world instead:
        # audience: public
        # publish: 0.0.0.0:8080
    probe:                        # health check
      http: { port: 8080, path: /index.html }
    resources: { memory: 64MiB, cpus: 0.25 }
