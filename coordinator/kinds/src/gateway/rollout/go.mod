module muster.invalid/rollout

go 1.22
