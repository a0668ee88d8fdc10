# Stops Docker on the primary's host for `hold`. With live-restore the members keep running, so clients should not be affected.
drill: 1
name: stop-docker
service: pg-main
target: leader
fault: stop-docker
hold: 20s
writes_per_second: 50
warmup: 5s
observe: 120s
thresholds:
  rto: 5s
  lost: 0
