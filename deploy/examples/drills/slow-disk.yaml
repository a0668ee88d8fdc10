# Suspends all writes to the file system of /var/lib/muster on the primary's host for `hold`, also those of other programs.
drill: 1
name: slow-disk
service: pg-main
target: leader
fault: slow-disk
hold: 30s
writes_per_second: 50
load: 1MiB
warmup: 10s
observe: 240s
thresholds:
  rto: 20s
  lost: 0
