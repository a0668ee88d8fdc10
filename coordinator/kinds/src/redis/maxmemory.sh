# Raises `maxmemory` of the running server, once its container has the memory for it: maxmemory.sh CLIENT MAXMEMORY LIMIT.
# LIMIT is 0 if the container was created with enough.
set -e
client=$1 wanted=$2 needed=$3
cli() { "$client" --user muster-admin --askpass "$@" </muster/secrets/admin; }

if [ "$needed" -gt 0 ]; then
  limit=$(cat /sys/fs/cgroup/memory.max 2>/dev/null || cat /sys/fs/cgroup/memory/memory.limit_in_bytes)
  # The kernel rounds it down to whole pages.
  [ "$limit" -gt $((needed - 65536)) ]
fi
present=$(cli config get maxmemory | tail -n 1)
[ "$present" -ge "$wanted" ] || [ "$(cli config set maxmemory "$wanted")" = OK ]
