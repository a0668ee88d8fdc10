# The platform of the virtual machine tier. All services run the image that tests/vm/run builds from app.sh.
muster: 1
platform: vmtest
detection: wan
services:
  # When it is stopped, it requests a page from `peer` across the mesh.
  web:
    kind: app
    image: vmtest/app:1
    command: [/app.sh, web, peer]
    place: { hosts: [v1] }
    uses: [{ service: peer }]
    stop: { signal: SIGUSR1, timeout: 90s }
    ports: [{ port: 8080 }]
    probe: { http: { port: 8080, path: /index.html }, every: 5s, timeout: 20s }
    resources: { memory: 64MiB }
  # Named like a child service of `web`, so a shutdown stops it after `web`.
  web-store:
    kind: app
    image: vmtest/app:1
    command: [/app.sh, web-store]
    place: { hosts: [v1] }
    stop: { signal: SIGUSR1, timeout: 90s }
  peer:
    kind: app
    image: vmtest/app:1
    command: [/app.sh, peer]
    place: { hosts: [v2] }
    stop: { signal: SIGUSR1, timeout: 90s }
    ports: [{ port: 8080, audience: public, publish: "0.0.0.0:8080" }]
    probe: { http: { port: 8080, path: /index.html }, every: 5s, timeout: 20s }
