# Kills the primary's container while a client writes. Its agent restarts it, or a replica takes over.
drill: 1
name: kill-primary
service: pg-main
target: leader
fault: kill-container
writes_per_second: 50
warmup: 5s
observe: 90s
thresholds:
  rto: 5s
  lost: 0
