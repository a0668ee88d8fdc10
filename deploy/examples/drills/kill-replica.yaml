# Kills a replica's container while a client writes. Clients should hardly be affected.
drill: 1
name: kill-replica
service: pg-main
target: replica
fault: kill-container
writes_per_second: 50
warmup: 5s
observe: 90s
thresholds:
  rto: 5s
  lost: 0
