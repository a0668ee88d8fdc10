# Drops 30 % of the mesh packets to the primary's host for `hold`. SSH and heartbeats are not affected.
drill: 1
name: lossy-network
service: pg-main
target: leader
fault: lossy-network
hold: 60s
writes_per_second: 50
load: 1MiB
warmup: 10s
observe: 240s
thresholds:
  rto: 30s
  lost: 0
