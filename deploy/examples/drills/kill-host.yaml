# Simulates the loss of the primary's host: its agent isolates and kills its members, and stops reporting for `hold`.
# For a real power cut, add --fault-command (docs/guides/drills.md).
drill: 1
name: kill-host
service: pg-main
target: leader
fault: kill-host
hold: 40s
writes_per_second: 50
warmup: 5s
observe: 180s
thresholds:
  rto: 30s
  lost: 0
