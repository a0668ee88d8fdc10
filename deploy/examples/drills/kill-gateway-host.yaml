# Simulates the loss of a host of the gateway that serves an app's route. Clients must move to another gateway host.
drill: 1
name: kill-gateway-host
service: web
fault: kill-gateway-host
hold: 30s
writes_per_second: 50
warmup: 5s
observe: 180s
thresholds:
  rto: 30s
  lost: 0
