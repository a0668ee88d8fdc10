# The host of the member that takes writes is lost under a writer: its agent kills and cuts off everything of ours on it
# and falls silent for as long as `hold` says. For a real power cut add --fault-command (docs/guides/drills.md).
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
