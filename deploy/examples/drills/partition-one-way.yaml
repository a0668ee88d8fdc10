# Like `partition`, but only incoming packets are dropped: the primary's host can still send.
drill: 1
name: partition-one-way
service: pg-main
target: leader
fault: partition-one-way
hold: 30s
writes_per_second: 50
warmup: 5s
observe: 180s
thresholds:
  rto: 30s
  lost: 0
