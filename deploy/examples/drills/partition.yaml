# Drops the mesh and control plane traffic of the primary's host for `hold`. Its members keep running, and SSH still works.
drill: 1
name: partition
service: pg-main
target: leader
fault: partition
hold: 30s
writes_per_second: 50
warmup: 5s
observe: 180s
thresholds:
  rto: 30s
  lost: 0
