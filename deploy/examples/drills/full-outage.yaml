# Kills all members at once and keeps them down for `hold`. The service must then recover automatically.
drill: 1
name: full-outage
service: pg-main
fault: full-outage
hold: 10s
writes_per_second: 50
warmup: 5s
observe: 180s
thresholds:
  rto: 60s
  lost: 0
