# Stops the agent on the primary's host for `hold`. The host counts as down, but its members keep running and none may fail over.
drill: 1
name: stop-agent
service: pg-main
target: leader
fault: stop-agent
hold: 20s
writes_per_second: 50
warmup: 5s
observe: 120s
thresholds:
  rto: 5s
  lost: 0
