# Three hosts, one drive each: S3 storage that keeps reads and writes when any of them is lost.
muster: 1
platform: demo

services:
  files:
    kind: s3
    hosts: 3                # members, each on its own host; cannot be changed
    drives: 1               # per host
    survive: host
    buckets:
      - name: photos
        versioning: true
      - name: logs
    users:
      - name: web           # its secret key: `muster conn files --user web`
        buckets: [photos]
      - name: shipper
        buckets: [logs]
        access: writeonly   # readwrite (default), readonly, writeonly; or a policy of your own: docs/services/s3.md
    resources:
      memory: 1GiB
