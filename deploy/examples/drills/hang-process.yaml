# Suspends the primary's server process for `hold`. Its agent should kill the container long before that.
drill: 1
name: hang-process
service: pg-main
target: leader
fault: hang-process
hold: 30s
writes_per_second: 50
load: 1MiB
warmup: 10s
observe: 240s
thresholds:
  rto: 20s
  lost: 0
