# Freezes the primary's container for `hold`, then resumes it. Refused for PostgreSQL: Patroni must never be frozen.
drill: 1
name: freeze
service: cache
target: leader
fault: freeze
hold: 15s
writes_per_second: 50
warmup: 5s
observe: 120s
thresholds:
  rto: 30s
  lost: 0
