# Kills the leading coordinator and keeps it down for `hold`. Another one takes over, and clients should not be affected.
drill: 1
name: kill-coordinator
service: pg-main
fault: kill-coordinator
hold: 20s
writes_per_second: 50
warmup: 5s
observe: 120s
thresholds:
  rto: 5s
  lost: 0
