# Sends the output of `muster import rdb` to the primary. In a cluster every primary gets all of it, and keeps its own keys.
cli() {
  sh /muster/cli.sh "$@"
}

fail() {
  echo "$1" >&2
  exit 1
}

# A line for each primary: its address and, in a cluster, its epoch and hash slots.
primaries() {
  if grep -q '^cluster-enabled yes' /muster/redis.conf; then
    cli cluster nodes | awk '$3 ~ /master/ && NF > 8 { sub(/:.*/, "", $2); $1 = $3 = $4 = $5 = $6 = $8 = ""; print }' | sort
  else
    cli info replication | tr -d '\r' | sed -n 's/^role:master$/@ADDRESS@/p; s/^master_host://p'
  fi </dev/null
}

before=$(primaries)
[ -n "$before" ] || fail "no primary was found; see muster status"
work=$(mktemp -d) || exit 1
trap 'rm -rf "$work"' EXIT
for address in $(echo "$before" | awk '{ print $1 }'); do
  mkfifo "$work/$address.in"
  # Keeps the first errors, and counts the commands that this primary accepted and rejected.
  cli -h "$address" --pipe --pipe-timeout 300 <"$work/$address.in" 2>&1 | awk -v address="$address" '
    /^MOVED / { moved++; next }
    /^(All data transferred|Last reply received)/ { next }
    /^errors: [0-9]+, replies: / { complete = 1; errors = $2 - moved; accepted = $4 - $2 - 1; next }
    shown++ < 5 { print address ": " $0 }
    END {
      if (complete) print address ": " accepted " loaded, " errors " failed"
      else print address ": the connection was lost"
    }' >"$work/$address.out" &
done
{ printf 'CLIENT NO-EVICT ON\r\n' && cat; } | tee "$work"/*.in >/dev/null
wait
cat "$work"/*.out
[ "$(primaries)" = "$before" ] || fail "a primary changed or hash slots moved meanwhile; load the dump again"
! grep -qv ' loaded, 0 failed$' "$work"/*.out || fail "some keys were not loaded"
grep -qv ': 0 loaded, ' "$work"/*.out || fail "the input has no keys"
